//! The clock, calls and files that only Linux has.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use rustix::fs::{Advice, fadvise};
use rustix::time::ClockId;

use super::ProcessUsage;

/// A clock that also runs while the machine is suspended, as the TTL of a lease does.
pub(crate) const LEASE_CLOCK: ClockId = ClockId::Boottime;

/// Clock ticks per second in `/proc/PID/stat`. The kernel converts its own units to these, which are 100 per second on
/// every architecture that Rust's standard library supports.
const TICKS_PER_SECOND: u64 = 100;

/// True if this process can change the arguments that the process list shows.
pub const CAN_OVERWRITE_ARGUMENTS: bool = true;

/// The number of the field of `/proc/PID/stat` with the address of the arguments, which is called `arg_start`.
const ARGUMENTS_FIELD: usize = 48;

/// Replaces the arguments of this process, as the process list shows them. Each of `new` has the length of its `old`.
pub(crate) fn overwrite_arguments(old: &[Vec<u8>], new: &[Vec<u8>]) -> io::Result<()> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let address = field_of_stat(&stat, ARGUMENTS_FIELD).ok_or(io::ErrorKind::Unsupported)?;
    let memory = File::options().read(true).write(true).open("/proc/self/mem")?;
    let [old, new] = [old, new].map(|arguments| arguments.join(&0));
    assert_eq!(old.len(), new.len(), "the arguments keep their length");
    // Under an emulator or an explicit loader, the kernel knows other arguments than this program.
    let mut found = vec![0; old.len()];
    memory.read_exact_at(&mut found, address)?;
    if found != old {
        return Err(io::ErrorKind::Unsupported.into());
    }
    memory.write_all_at(&new, address)
}

/// Makes the bytes and the length of a file durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

/// Makes a file or a directory durable.
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Starts to write the changed pages of a file, and drops those that are written from the cache.
pub fn start_writing(file: &File) {
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

/// The user and system time of this process.
pub fn own_cpu() -> Option<Duration> {
    cpu_of_stat(&fs::read_to_string("/proc/self/stat").ok()?)
}

/// The usage of a process; `None` if there is no such process.
pub fn process_usage(pid: u32) -> Option<ProcessUsage> {
    let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let status = read("status").unwrap_or_default();
    Some(ProcessUsage {
        cpu: cpu_of_stat(&read("stat")?)?,
        resident_bytes: kilobytes(&status, "VmRSS:") * 1024,
        resident_bytes_max: Some(kilobytes(&status, "VmHWM:") * 1024),
    })
}

/// Adds the user time and the system time in `/proc/PID/stat`.
fn cpu_of_stat(stat: &str) -> Option<Duration> {
    let ticks = field_of_stat(stat, 14)?.checked_add(field_of_stat(stat, 15)?)?;
    Some(Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND))
}

/// A field of `/proc/PID/stat`, counted from 1. The second field is the program's name in brackets and may contain
/// anything, so the fields are counted from its closing bracket.
fn field_of_stat(stat: &str, number: usize) -> Option<u64> {
    let (_, from_third) = stat.rsplit_once(')')?;
    from_third.split_ascii_whitespace().nth(number - 3)?.parse().ok()
}

/// Reads a line such as `VmRSS:     1234 kB` of `/proc/PID/status`.
fn kilobytes(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_the_kernel_writes() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194560 100 0 0 0 250 125 0 0 20 0 9 0 100 1 2";
        assert_eq!(cpu_of_stat(stat), Some(Duration::from_millis(3750)));
        assert_eq!(cpu_of_stat("42 (short) S 1"), None);
        let status = "Name:\tetcd\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!((kilobytes(status, "VmRSS:"), kilobytes(status, "VmHWM:")), (1024, 2048));
        assert_eq!(kilobytes(status, "VmSwap:"), 0);
    }
}
