//! Prints the members' own logs, to investigate a seed.

use std::fmt;
use std::time::Duration;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::runtime::scheduler;

/// Prefixes a log line with the simulated time and the group of tasks that logs. Each run of a member has its own
/// group.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let Some((now, group)) = scheduler::now_and_here() else { return Ok(()) };
        write!(writer, "{:>12.6} group {}", Duration::from_nanos(now).as_secs_f64(), group.0)
    }
}

/// Prints log lines that pass `filter`, as in `kvorum_consensus=debug,openraft=info`, from now on.
pub fn print(filter: &str) -> Result<(), ParseError> {
    let filter = EnvFilter::try_new(filter)?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_timer(SimulatedTime)
        .with_ansi(false)
        .init();
    Ok(())
}
