//! Processor time and memory of processes on this machine, as the kernel counts them.

use std::time::Duration;

use crate::go::json::Object;
use crate::go::size;

/// Clock ticks per second in `/proc/PID/stat`. The kernel converts its own units to these, which are 100 per second on
/// every architecture that Rust's standard library supports.
const TICKS_PER_SECOND: u64 = 100;

/// Measures the resource usage of processes during a run.
pub struct Meter {
    pids: Vec<u32>,
    /// Processor time of this process at the start.
    own_before: Duration,
    /// Processor time of each measured process at the start.
    before: Vec<Duration>,
}

/// Resource usage between start and stop.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage {
    /// Processor time of the load generator itself.
    pub own: Duration,
    /// Usage of each measured process.
    pub servers: Vec<ServerUsage>,
}

/// Resource usage of one process.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerUsage {
    pub pid: u32,
    /// User and system time of all its threads, including those that have ended. `None` if the process has ended.
    pub cpu: Option<Duration>,
    /// Resident memory at the end; 0 if the process has ended.
    pub resident_bytes: u64,
    /// Highest resident memory since the process started.
    pub resident_bytes_max: u64,
}

impl Meter {
    /// Starts to measure these processes. Fails if one of them does not exist.
    pub fn of(pids: &[u32]) -> Result<Meter, String> {
        let mut meter =
            Meter { pids: pids.to_vec(), own_before: Duration::ZERO, before: Vec::new() };
        meter.start()?;
        Ok(meter)
    }

    /// Starts the measurement again from now.
    pub fn start(&mut self) -> Result<(), String> {
        self.own_before = cpu("self").unwrap_or_default();
        self.before = self
            .pids
            .iter()
            .map(|pid| {
                cpu(&pid.to_string()).ok_or_else(|| format!("--pids: there is no process {pid}"))
            })
            .collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Returns the usage since the start.
    pub fn stop(&self) -> Usage {
        let servers = self.pids.iter().zip(&self.before).map(|(pid, before)| {
            let name = pid.to_string();
            let status = read(&name, "status").unwrap_or_default();
            ServerUsage {
                pid: *pid,
                cpu: cpu(&name).map(|after| after.saturating_sub(*before)),
                resident_bytes: kilobytes(&status, "VmRSS:") * 1024,
                resident_bytes_max: kilobytes(&status, "VmHWM:") * 1024,
            }
        });
        let own = cpu("self").unwrap_or_default().saturating_sub(self.own_before);
        Usage { own, servers: servers.collect() }
    }
}

impl Usage {
    /// A line of text for each server, each after a line break. `cost` formats its processor time.
    pub fn server_lines(&self, cost: impl Fn(Duration) -> String) -> String {
        let line = |server: &ServerUsage| {
            let cpu = server.cpu.map_or("ended".into(), &cost);
            let resident = size::format(server.resident_bytes);
            format!("\n{:9}pid {}: {cpu}, {resident}", "", server.pid)
        };
        self.servers.iter().map(line).collect()
    }

    /// The usage of all servers and of each, if any was measured. `cost` gives the fields for a processor time.
    pub fn servers_json(
        &self,
        resident_bytes_before: Option<u64>,
        cost: impl Fn(Duration) -> Object,
    ) -> Option<Object> {
        let processes = self.servers.iter().map(|server| {
            cost(server.cpu.unwrap_or_default())
                .always("pid", server.pid)
                .always("ended", server.cpu.is_none())
                .always("resident_bytes", server.resident_bytes)
                .always("resident_bytes_max", server.resident_bytes_max)
                .finish()
        });
        let all = cost(self.server_cpu())
            .always("resident_bytes", self.server_resident_bytes())
            .optional("resident_bytes_before", resident_bytes_before)
            .list("processes", processes);
        (!self.servers.is_empty()).then_some(all)
    }

    /// Processor time of all measured processes.
    pub fn server_cpu(&self) -> Duration {
        self.servers.iter().filter_map(|server| server.cpu).sum()
    }

    /// Resident memory of all measured processes.
    pub fn server_resident_bytes(&self) -> u64 {
        self.servers.iter().map(|server| server.resident_bytes).sum()
    }
}

fn read(pid: &str, file: &str) -> Option<String> {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok()
}

/// Returns the user and system time of a process so far.
fn cpu(pid: &str) -> Option<Duration> {
    cpu_of_stat(&read(pid, "stat")?)
}

/// Adds the 14th and 15th field of `/proc/PID/stat`. The second field is the program's name in brackets and may contain
/// anything, so the fields are counted from its closing bracket.
fn cpu_of_stat(stat: &str) -> Option<Duration> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    let total = ticks()?.checked_add(ticks()?)?;
    Some(Duration::from_millis(total * 1000 / TICKS_PER_SECOND))
}

/// Reads a line such as `VmRSS:     1234 kB` of `/proc/PID/status`.
fn kilobytes(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Meter, ServerUsage, Usage, cpu_of_stat, kilobytes};

    #[test]
    fn reads_what_the_kernel_writes() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194560 100 0 0 0 250 125 0 0 20 0 9 0 100 1 2";
        assert_eq!(cpu_of_stat(stat), Some(Duration::from_millis(3750)));
        assert_eq!(cpu_of_stat("42 (short) S 1"), None);
        let status = "Name:\tetcd\nVmHWM:\t    2048 kB\nVmRSS:\t    1024 kB\n";
        assert_eq!((kilobytes(status, "VmRSS:"), kilobytes(status, "VmHWM:")), (1024, 2048));
        assert_eq!(kilobytes(status, "VmSwap:"), 0);
    }

    #[test]
    fn this_process_can_be_watched() {
        let meter = Meter::of(&[std::process::id()]).unwrap();
        let usage = meter.stop();
        assert!(usage.server_resident_bytes() > 0);
        assert!(usage.servers[0].cpu.is_some());
    }

    #[test]
    fn a_missing_process_is_named() {
        let error = Meter::of(&[u32::MAX]).err();
        assert_eq!(error, Some(format!("--pids: there is no process {}", u32::MAX)));
    }

    #[test]
    fn usage_is_summed_over_processes() {
        let server =
            |cpu, resident_bytes| ServerUsage { cpu, resident_bytes, ..Default::default() };
        let servers = vec![
            server(Some(Duration::from_secs(1)), 10),
            server(None, 0),
            server(Some(Duration::from_secs(2)), 5),
        ];
        let usage = Usage { own: Duration::ZERO, servers };
        assert_eq!(usage.server_cpu(), Duration::from_secs(3));
        assert_eq!(usage.server_resident_bytes(), 15);
    }
}
