//! The clock and calls for macOS and other Unix systems.

use std::fs::File;
use std::io;
use std::process::Command;
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::time::{ClockId, clock_gettime};

use super::ProcessUsage;

/// On macOS this clock also runs while the machine sleeps, unlike that of `Instant`. Elsewhere it may stop.
pub(crate) const LEASE_CLOCK: ClockId = ClockId::Monotonic;

/// True if this process can change the arguments that the process list shows.
pub const CAN_OVERWRITE_ARGUMENTS: bool = cfg!(target_vendor = "apple");

/// The errors by which a file system says that it lacks a call, as network file systems do.
const UNSUPPORTED: [Errno; 5] =
    [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY, Errno::INVAL, Errno::NOSYS];

/// Replaces the arguments of this process, as the process list shows them. Each of `new` has the length of its `old`.
#[cfg(target_vendor = "apple")]
#[expect(unsafe_code, reason = "the standard library gives only copies of the arguments")]
pub(crate) fn overwrite_arguments(old: &[Vec<u8>], new: &[Vec<u8>]) -> io::Result<()> {
    unsafe extern "C" {
        fn _NSGetArgv() -> *mut *mut *mut std::ffi::c_char;
    }
    for (index, (old, new)) in old.iter().zip(new).enumerate() {
        assert_eq!(old.len(), new.len(), "an argument keeps its length");
        // SAFETY: `old` was read from this array, so it has a writable string of that length at `index`. The programs call this
        // before they start a thread that reads it.
        unsafe { (*(*_NSGetArgv()).add(index)).cast::<u8>().copy_from(new.as_ptr(), new.len()) };
    }
    Ok(())
}

/// Fails: other systems keep a copy of the arguments, or have no call that finds them.
#[cfg(not(target_vendor = "apple"))]
pub(crate) fn overwrite_arguments(_: &[Vec<u8>], _: &[Vec<u8>]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes the bytes and the length of a file durable.
pub fn sync_data(file: &File) -> io::Result<()> {
    sync_all(file)
}

/// Makes a file or a directory durable: by `F_FULLFSYNC` where there is one, which also empties the drive's cache.
pub fn sync_all(file: &File) -> io::Result<()> {
    let synced = cfg_select! {
        target_vendor = "apple" => retry_on_intr(|| rustix::fs::fcntl_fullfsync(file)),
        _ => Err(Errno::NOTSUP),
    };
    match synced {
        // After any other error, a second sync that succeeds would hide a loss.
        Err(error) if UNSUPPORTED.contains(&error) => {
            Ok(retry_on_intr(|| rustix::fs::fsync(file))?)
        }
        synced => Ok(synced?),
    }
}

/// Does nothing: the system writes changed pages when it chooses.
pub fn start_writing(_: &File) {}

/// The user and system time of this process.
pub fn own_cpu() -> Option<Duration> {
    clock_gettime(ClockId::ProcessCPUTime).try_into().ok()
}

/// The usage of a process, from `ps`; `None` if there is no such process, or no `ps`.
pub fn process_usage(pid: u32) -> Option<ProcessUsage> {
    let mut ps = Command::new("ps");
    ps.env("LC_ALL", "C").args(["-o", "time=", "-o", "rss=", "-p", &pid.to_string()]);
    parse_usage(str::from_utf8(&ps.output().ok()?.stdout).ok()?)
}

/// Parses a CPU time and KiB of memory. The time is `[DAYS-]HH:MM:SS` by POSIX, and `MINUTES:SS.hh` on macOS.
fn parse_usage(line: &str) -> Option<ProcessUsage> {
    let mut fields = line.split_whitespace();
    let parts = fields.next()?.rsplit([':', '-']).zip([1.0, 60.0, 3600.0, 86_400.0]);
    let seconds = parts.map(|(count, unit)| Some(count.parse::<f64>().ok()? * unit));
    Some(ProcessUsage {
        cpu: Duration::try_from_secs_f64(seconds.sum::<Option<f64>>()?).ok()?,
        resident_bytes: fields.next()?.parse::<u64>().ok()?.checked_mul(1024)?,
        resident_bytes_max: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_time_formats_of_ps_are_parsed() {
        let parse = |line| parse_usage(line).map(|it| (it.cpu.as_millis(), it.resident_bytes));
        assert_eq!(parse(" 123:04.25   2048\n"), Some((7_384_250, 2 << 20)));
        assert_eq!(parse("1-02:03:04 1\n"), Some((93_784_000, 1024)));
        assert_eq!([parse(""), parse("0:01"), parse("a:01 1")], [None; 3]);
    }
}
