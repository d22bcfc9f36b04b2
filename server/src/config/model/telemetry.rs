//! Settings for what a member reports: its log, slow requests and traces.

use std::time::Duration;

use super::logs::{self, LogConfig};
use super::traces::{self, TraceOptions};
use crate::config::error::ConfigError;
use crate::config::flags::settings::Settings;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct TelemetryConfig {
    pub(crate) log: LogConfig,
    pub(crate) slow_requests: SlowRequests,
    /// `None`: nothing is traced.
    pub(crate) traces: Option<TraceOptions>,
}

/// Durations from which on a request is logged as slow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct SlowRequests {
    /// The time to apply a command, or to read keys.
    pub apply: Duration,
    /// The time of a call, from its request to its response.
    pub call: Duration,
}

impl Default for SlowRequests {
    /// etcd's defaults.
    fn default() -> SlowRequests {
        SlowRequests { apply: Duration::from_millis(100), call: Duration::from_millis(300) }
    }
}

/// Reads all but the outputs of the log.
pub(crate) fn read(settings: &Settings) -> Result<TelemetryConfig, ConfigError> {
    let unset = SlowRequests::default();
    // As in etcd, zero means the default here.
    let call = settings.time("warning-unary-request-duration")?.filter(|time| !time.is_zero());
    let slow_requests = SlowRequests {
        apply: settings.time("warning-apply-duration")?.unwrap_or(unset.apply),
        call: call.unwrap_or(unset.call),
    };
    let log = LogConfig::of(logs::options(settings, LogConfig::default().options)?);
    Ok(TelemetryConfig { log, slow_requests, traces: traces::read(settings)? })
}
