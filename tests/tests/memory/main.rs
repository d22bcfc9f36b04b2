//! Scenarios over whole members: memory statistics, settings that survive a restart, and the memory limits.

mod commands;
mod embedded;
mod flood;
mod hostile;
mod limit;
mod loads;
mod metrics;
mod raw;
mod settings;
mod shares;
mod small;

use kvorum_client::{Client, Config};
use kvorum_tests::Cluster;

const MIB: u64 = 1 << 20;

/// A client of one member.
fn client_of(cluster: &Cluster, member: usize) -> Client {
    Client::new(Config::new([cluster.client_urls()[member].clone()])).expect("a URL is an endpoint")
}

/// The resident memory of a process.
fn resident_bytes(process: u32) -> u64 {
    status_bytes(process, "VmRSS:")
}

/// The most resident memory that a process has had.
fn peak_bytes(process: u32) -> u64 {
    status_bytes(process, "VmHWM:")
}

/// Panics once the process has ended. A figure of 0 would be within every limit.
fn status_bytes(process: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = kib.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.expect("the process runs") * 1024
}

/// The value of an environment variable of a process.
fn variable(process: u32, name: &str) -> Option<String> {
    let variables = std::fs::read(format!("/proc/{process}/environ")).ok()?;
    let variables = String::from_utf8_lossy(&variables).into_owned();
    variables.split('\0').find_map(|variable| {
        variable.strip_prefix(name).and_then(|rest| rest.strip_prefix('=')).map(str::to_owned)
    })
}
