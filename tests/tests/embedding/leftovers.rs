//! Traces of members in this process.

use std::time::{Duration, Instant};
use std::{fs, thread};

/// Sockets that the async runtime keeps for signals, one pair for each process.
const RUNTIME_SOCKETS: usize = 2;

/// Waits until nothing of any member is left. To be called when no runtime is left either.
///
/// A thread that was joined is listed until the system has removed it.
pub fn assert_none() {
    if !cfg!(target_os = "linux") {
        return eprintln!("leftovers are not checked: that needs /proc");
    }
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        let found = find();
        if found.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "{found:?}");
        thread::sleep(Duration::from_millis(10));
    }
}

/// The threads, sockets and pollers of members that exist.
fn find() -> Vec<String> {
    let threads = fs::read_dir("/proc/self/task").unwrap().filter_map(|task| {
        let name = fs::read_to_string(task.ok()?.path().join("comm")).ok()?;
        name.starts_with("kvorum-").then(|| name.trim_end().to_owned())
    });
    let files = fs::read_dir("/proc/self/fd").unwrap().filter_map(|file| {
        let target = fs::read_link(file.ok()?.path()).ok()?.display().to_string();
        (target.starts_with("socket:") || target.contains("eventpoll")).then_some(target)
    });
    let (mut found, files) = (threads.collect::<Vec<_>>(), files.collect::<Vec<_>>());
    if files.len() > RUNTIME_SOCKETS {
        found.extend(files);
    }
    found
}
