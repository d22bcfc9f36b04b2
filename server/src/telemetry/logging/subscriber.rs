//! Starts the log: filter, format and outputs.

use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{env, panic};

use kvorum_peer::clock;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::JsonFields;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

use super::lines::{BothFields, EtcdLines};
use super::outputs::{OutputError, Outputs};
use super::recent;
use super::writer::LineWriter;
use crate::config::{LogConfig, LogFormat};

/// Libraries that log at `info` and `warn` what is of no interest to an operator, such as every failed attempt to reach
/// a peer that is down. The code that handles such a failure logs it where it matters.
const TALKATIVE: [&str; 9] = [
    "h2",
    "hickory_net",
    "hickory_proto",
    "hickory_resolver",
    "hyper",
    "hyper_util",
    "openraft",
    "sled",
    "tower",
];

/// Logs an error for each call to Raft that is open when it stops, even in order. The caller gets that error too.
const RAFT_CALLS: &str = "openraft::raft";

/// Time limit for writing the last lines when the process ends.
const FINISH_TIME_MAX: Duration = Duration::from_millis(500);

/// The outputs of this process.
static OUTPUTS: OnceLock<Outputs> = OnceLock::new();

/// Sends log lines, including panics, to the outputs from now on. To be called once in a process.
pub(crate) fn start(config: &LogConfig) -> Result<(), OutputError> {
    let log = config.options;
    let outputs = Outputs::open(config)?;
    let filter = filter(log.level.filter());
    let is_terminal = outputs.is_only_terminal;
    let has_colours = is_terminal && !refuses_colours();
    let text = || fmt::layer().with_ansi(has_colours).with_writer(outputs.clone()).compact();
    let json = || fmt::layer().with_writer(outputs.clone()).fmt_fields(JsonFields::new());
    let lines = match log.format {
        // The module that logs a line means nothing to a user, and pushes the message to the right.
        LogFormat::Console => {
            text().with_target(!is_terminal).with_thread_names(config.names_threads).boxed()
        }
        LogFormat::Json if config.is_as_etcd => json().event_format(EtcdLines).boxed(),
        LogFormat::Json => json().event_format(BothFields).boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(lines.with_filter(filter));
    // An embedding program may have installed its own subscriber, which stays.
    if subscriber.with(recent::layer()).try_init().is_ok() {
        OUTPUTS.get_or_init(|| outputs);
        let panics = clock::repeat_limit();
        panic::set_hook(Box::new(move |panic| {
            let location = panic.location().map(ToString::to_string).unwrap_or_default();
            let message = panic.payload_as_str().unwrap_or("no message");
            if let Some(suppressed) = panics.pass(&location) {
                tracing::error!(
                    location,
                    panic = message,
                    suppressed,
                    "panic: this is a bug, please report it"
                );
            }
        }));
    }
    Ok(())
}

/// True if the user has turned colours off, or the terminal cannot show them.
fn refuses_colours() -> bool {
    env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
        || env::var_os("TERM").is_some_and(|name| name == "dumb")
}

/// The lines that are logged at this level. At `debug` no library is held back.
fn filter(level: LevelFilter) -> Targets {
    let filter = Targets::new().with_default(level);
    if level == LevelFilter::DEBUG {
        return filter;
    }
    let talkative = TALKATIVE.map(|library| (library, LevelFilter::ERROR));
    filter.with_targets(talkative).with_target(RAFT_CALLS, LevelFilter::OFF)
}

/// True if the log has been started, and goes to the terminal of standard error.
pub(crate) fn is_on_terminal() -> bool {
    OUTPUTS.get().is_some_and(|outputs| outputs.is_only_terminal)
}

/// Number of lines that the outputs have dropped since the start.
pub(crate) fn dropped_lines() -> u64 {
    OUTPUTS.get().into_iter().flat_map(Outputs::writers).map(LineWriter::dropped).sum()
}

/// Writes the lines that still wait. To be called before the process ends.
pub(crate) fn finish() {
    let deadline = Instant::now() + FINISH_TIME_MAX;
    OUTPUTS.get().into_iter().flat_map(Outputs::writers).for_each(|writer| writer.flush(deadline));
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn a_call_that_outlives_raft_is_logged_at_debug_only() {
        let is_logged = |level, target| filter(level).would_enable(target, &Level::ERROR);
        assert!(!is_logged(LevelFilter::INFO, "openraft::raft::raft_inner"));
        assert!(is_logged(LevelFilter::DEBUG, "openraft::raft::raft_inner"));
        assert!(is_logged(LevelFilter::INFO, "openraft::core::raft_core"));
    }
}
