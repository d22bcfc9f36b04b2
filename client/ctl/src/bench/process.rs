//! Processor time and memory of processes on this machine, as the kernel counts them.

use std::time::Duration;

use kvorum_client::platform::{own_cpu, process_usage};
use kvorum_types::format_size;

use crate::go::json::Object;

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
    /// Highest resident memory since the process started; `None` if the system does not report it.
    pub resident_bytes_max: Option<u64>,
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
        self.own_before = own_cpu().unwrap_or_default();
        self.before = self
            .pids
            .iter()
            .map(|pid| {
                process_usage(*pid)
                    .map(|usage| usage.cpu)
                    .ok_or_else(|| format!("--pids: there is no process {pid}"))
            })
            .collect::<Result<_, _>>()?;
        Ok(())
    }

    /// Returns the usage since the start.
    pub fn stop(&self) -> Usage {
        let servers = self.pids.iter().zip(&self.before).map(|(pid, before)| {
            let usage = process_usage(*pid);
            ServerUsage {
                pid: *pid,
                cpu: usage.map(|after| after.cpu.saturating_sub(*before)),
                resident_bytes: usage.map_or(0, |usage| usage.resident_bytes),
                resident_bytes_max: usage.map_or(Some(0), |usage| usage.resident_bytes_max),
            }
        });
        let own = own_cpu().unwrap_or_default().saturating_sub(self.own_before);
        Usage { own, servers: servers.collect() }
    }
}

impl Usage {
    /// A line of text for each server, each after a line break. `cost` formats its processor time.
    pub fn server_lines(&self, cost: impl Fn(Duration) -> String) -> String {
        let line = |server: &ServerUsage| {
            let cpu = server.cpu.map_or("ended".into(), &cost);
            let resident = format_size(server.resident_bytes);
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
                .optional("resident_bytes_max", server.resident_bytes_max)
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Meter, ServerUsage, Usage};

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
