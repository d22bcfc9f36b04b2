//! The threads of this process with their states, from the system.

use std::fmt::Write;
use std::time::Duration;

use kvorum_profile::{Frame, Kind, Profile};

use crate::platform::{self, Thread};

const THREADS: Kind = Kind { name: "threads", unit: "count" };

/// A pprof file with one sample for each thread.
pub(super) fn profile(unix_nanos: i64) -> Vec<u8> {
    let mut profile = Profile::new(&[THREADS], (THREADS, 1));
    for Thread { name, state, .. } in platform::threads().unwrap_or_default() {
        let frame = |name| Frame::Function { name, file: String::new(), line: 0 };
        profile.add_sample([frame(state.to_owned()), frame(name)], &[1]);
    }
    profile.into_file(unix_nanos, Duration::ZERO)
}

/// The threads as text, a line each.
pub(super) fn text() -> String {
    let Some(threads) = platform::threads() else {
        return "unknown: this system does not list the threads of a process\n".to_owned();
    };
    let mut text = format!("{:>8}  {:<16}{:<10}{:>10}\n", "ID", "THREAD", "STATE", "CPU");
    for Thread { id, name, state, cpu_seconds } in threads {
        // Writing to a string does not fail.
        _ = writeln!(text, "{id:>8}  {name:<16}{state:<10}{cpu_seconds:>8.2} s");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(feature = "portable", ignore = "needs a system that lists threads")]
    fn this_thread_runs() {
        let worker = std::thread::Builder::new().name("busy-bee".to_owned());
        let listed = worker.spawn(text).unwrap().join().unwrap();
        let line = listed.lines().find(|line| line.contains("busy-bee")).unwrap();
        assert!(line.contains("running"), "{line}");
    }
}
