//! Statistics of this process, from the system.

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::platform::{self, ProcessUsage};

/// Statistics of this process. A field that cannot be read is `None`, and its metric keeps its value.
#[derive(Debug, Default)]
pub(super) struct ProcessStats {
    pub(super) cpu_seconds: f64,
    /// `None`: no limit.
    pub(super) virtual_bytes_max: Option<u64>,
    pub(super) max_fds: Option<u64>,
    pub(super) usage: ProcessUsage,
}

impl ProcessStats {
    pub(super) fn take() -> ProcessStats {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        ProcessStats {
            cpu_seconds: cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9,
            virtual_bytes_max: getrlimit(Resource::As).current,
            max_fds: getrlimit(Resource::Nofile).current,
            usage: platform::process_usage(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_can_be_read() {
        let found = ProcessStats::take();
        assert!(found.cpu_seconds > 0.0 && found.max_fds >= found.usage.open_fds, "{found:?}");
    }
}
