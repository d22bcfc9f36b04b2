//! Durations of flags and variables.

use std::time::Duration;

use kvorum_types::parse_go_duration;

use crate::config::error::BadValue;

/// Parses `300ms`, `1.5h` or `2h45m`.
pub(crate) fn parse_time(text: &str) -> Result<Duration, BadValue> {
    parse_go_duration(text).map_err(|_| BadValue::Time)
}
