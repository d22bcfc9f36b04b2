//! Statistics of this process, from `/proc`.

use std::fs;

use crate::platform::ProcessUsage;

/// Unit of process start times in `/proc`: Linux always reports 100 ticks a second there, whatever its own timer
/// frequency.
const TICKS_PER_SECOND: f64 = 100.0;

pub(crate) fn process_usage() -> ProcessUsage {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let network = fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    let kilobytes = |name| status_field(&status, name).map(|kilobytes| kilobytes << 10);
    ProcessUsage {
        start_seconds: start_seconds(),
        resident_bytes: kilobytes("VmRSS:"),
        virtual_bytes: kilobytes("VmSize:"),
        received_bytes: network_field(&network, "InOctets"),
        sent_bytes: network_field(&network, "OutOctets"),
        threads: status_field(&status, "Threads:"),
        open_fds: open_fds(),
    }
}

/// The number in one line of `/proc/self/status`.
fn status_field(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

/// A number of the IP layer in `/proc/self/net/netstat`, which has a line of names and then a line of numbers.
fn network_field(netstat: &str, name: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let index = lines.next()?.split(' ').position(|found| found == name)?;
    lines.next()?.split(' ').nth(index)?.parse().ok()
}

fn start_seconds() -> Option<f64> {
    let ticks = start_ticks(&fs::read_to_string("/proc/self/stat").ok()?)?;
    Some(boot_seconds()? as f64 + ticks as f64 / TICKS_PER_SECOND)
}

/// Start of the process, in ticks since boot.
fn start_ticks(stat: &str) -> Option<u64> {
    // The process name is in brackets and may contain anything; the third field follows it.
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(22 - 3)?.parse().ok()
}

/// Boot time of the machine, in seconds since 1970.
fn boot_seconds() -> Option<u64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

/// Number of open file descriptors. Newer kernels report it as the size of the directory; on older ones the entries are
/// counted.
fn open_fds() -> Option<u64> {
    let reported = fs::metadata("/proc/self/fd").ok()?.len();
    if reported > 0 {
        return Some(reported);
    }
    let listed = fs::read_dir("/proc/self/fd").ok()?.count() as u64;
    // The open directory itself is one of them.
    Some(listed.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_behind_any_name() {
        let stat = "7 (a ) b) S 1 2 3 4 5 6 7 8 9 10 400 200 13 14 20 0 12 18 999 1048576 77 x\n";
        assert_eq!(start_ticks(stat), Some(999));
        assert_eq!((start_ticks("7 (a"), start_ticks("7 (a) S 1")), (None, None));
        let status = "Name:\ta\nVmRSS:\t  2048 kB\nThreads:\t12\n";
        assert_eq!(status_field(status, "VmRSS:"), Some(2048));
        assert_eq!(status_field(status, "Threads:"), Some(12));
        assert_eq!(status_field(status, "VmSize:"), None);
        let netstat = "TcpExt: A InOctets\nTcpExt: 1 2\nIpExt: A InOctets B\nIpExt: 3 4 5\n";
        assert_eq!(network_field(netstat, "InOctets"), Some(4));
        assert_eq!((network_field(netstat, "C"), network_field("", "A")), (None, None));
    }
}
