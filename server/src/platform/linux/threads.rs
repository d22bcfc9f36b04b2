//! The threads of this process, from `/proc`, and their priority.

use std::fs;

use crate::platform::Thread;

/// Linux reports CPU times in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// The niceness of background work. It gets a tenth of the CPU time that a busy thread of normal priority gets.
const BACKGROUND_NICENESS: i32 = 10;

/// Lets other threads run before the calling one, for the rest of its life.
pub(crate) fn lower_thread_priority() {
    // On Linux this changes one thread, not the process. If a sandbox forbids the call, the thread keeps its priority.
    let _ = rustix::process::nice(BACKGROUND_NICENESS);
}

/// All threads by id. One that ends meanwhile is left out.
pub(crate) fn threads() -> Option<Vec<Thread>> {
    let entries = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let stats = entries.filter_map(|entry| fs::read_to_string(entry.path().join("stat")).ok());
    let mut threads: Vec<Thread> = stats.filter_map(|stat| parse(&stat)).collect();
    threads.sort_unstable_by_key(|thread| thread.id);
    Some(threads)
}

/// Parses `ID (NAME) STATE ...`. The name may contain anything.
fn parse(stat: &str) -> Option<Thread> {
    let (before, rest) = stat.rsplit_once(") ")?;
    let (id, name) = before.split_once(" (")?;
    let mut fields = rest.split_whitespace();
    let state = match fields.next()? {
        "R" => "running",
        "S" => "waiting",
        "D" => "disk",
        "T" | "t" => "stopped",
        _ => "other",
    };
    // User and system time are fields 14 and 15; the state is field 3.
    let mut ticks = fields.skip(14 - 4).map_while(|field| field.parse::<u64>().ok());
    let ticks = ticks.next()? + ticks.next()?;
    let cpu_seconds = ticks as f64 / TICKS_PER_SECOND;
    Some(Thread { id: id.parse().ok()?, name: name.to_owned(), state, cpu_seconds })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_system_is_parsed() {
        let stat = "17 (a) (b c) S 1 17 17 0 -1 4194304 9 0 0 0 250 50 0 0 20 0 5 0 9 0 0";
        let name = "a) (b c".to_owned();
        let wanted = Thread { id: 17, name, state: "waiting", cpu_seconds: 3.0 };
        assert_eq!(parse(stat), Some(wanted));
        assert_eq!(parse("17 (a) S 1"), None);
    }
}
