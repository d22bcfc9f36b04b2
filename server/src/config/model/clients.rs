//! Settings for the requests of clients.

use std::time::Duration;

use crate::config::error::ConfigError;
use crate::config::flags::settings::{Diagnostics, Settings};

/// Default interval between progress notifications, as in etcd.
const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Minimum interval between progress notifications.
pub(crate) const WATCH_PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;

/// Half of a log segment, and of a message between members, so that a request always fits into one.
const MAX_REQUEST_BYTES_MAX: u64 = 32 * 1024 * 1024;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct ClientConfig {
    pub(crate) limits: Limits,
    /// At least [`WATCH_PROGRESS_INTERVAL_MIN`].
    pub(crate) watch_progress_notify_interval: Duration,
}

impl Default for ClientConfig {
    fn default() -> ClientConfig {
        ClientConfig {
            limits: Limits::default(),
            watch_progress_notify_interval: WATCH_PROGRESS_INTERVAL,
        }
    }
}

/// Limits on client requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Maximum size in bytes of a request that becomes a log entry.
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction. Transactions can be nested as deep, up to 512 levels.
    pub max_txn_ops: usize,
    /// Maximum number of concurrent calls on one connection.
    pub max_concurrent_streams: u32,
    /// Maximum number of open watch streams, over all clients. By default only memory limits them. There is no flag for
    /// it.
    pub max_watch_streams: usize,
}

impl Limits {
    /// Maximum size of a message from a client. It is larger than a request may be, so that a client hits the limit on
    /// requests first. A watch response longer than this is split, if the client allows it.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.max_request_bytes.saturating_add(MESSAGE_OVERHEAD_BYTES)
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            max_request_bytes: 1536 * 1024,
            max_txn_ops: 128,
            max_concurrent_streams: u32::MAX,
            max_watch_streams: usize::MAX,
        }
    }
}

pub(crate) fn read(
    settings: &Settings,
    diagnostics: &mut Diagnostics,
) -> Result<ClientConfig, ConfigError> {
    // Zero means the default, as in etcd.
    let progress =
        settings.time("watch-progress-notify-interval")?.filter(|interval| !interval.is_zero());
    let progress = progress.unwrap_or(WATCH_PROGRESS_INTERVAL);
    let progress = diagnostics.at_least(
        "watch-progress-notify-interval",
        progress,
        WATCH_PROGRESS_INTERVAL_MIN,
    );
    if let Some(bytes) = settings.number("max-request-bytes")?
        && bytes > MAX_REQUEST_BYTES_MAX
    {
        diagnostics.warnings.push(format!(
            "--max-request-bytes[{bytes}] is capped at {MAX_REQUEST_BYTES_MAX}: larger requests are refused"
        ));
    }
    Ok(ClientConfig { limits: limits(settings)?, watch_progress_notify_interval: progress })
}

fn limits(settings: &Settings) -> Result<Limits, ConfigError> {
    let unset = Limits::default();
    let capped = |flag: &str, most: u64| -> Result<Option<usize>, ConfigError> {
        Ok(settings.number(flag)?.and_then(|value| usize::try_from(value.min(most)).ok()))
    };
    let flag = "max-concurrent-streams";
    let most = u64::from(u32::MAX);
    // Zero means no limit, as in etcd.
    let streams = settings
        .number(flag)?
        .filter(|value| *value > 0)
        .map(|value| u32::try_from(value).map_err(|_| ConfigError::TooLarge { flag, value, most }));
    Ok(Limits {
        max_request_bytes: capped("max-request-bytes", MAX_REQUEST_BYTES_MAX)?
            .unwrap_or(unset.max_request_bytes),
        max_txn_ops: capped("max-txn-ops", most)?.unwrap_or(unset.max_txn_ops),
        max_concurrent_streams: streams.transpose()?.unwrap_or(unset.max_concurrent_streams),
        ..unset
    })
}
