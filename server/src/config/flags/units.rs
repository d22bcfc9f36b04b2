//! Numbers, sizes and durations of flags and variables.

use std::time::Duration;

use kvorum_types::{parse_duration, parse_size};

use crate::config::error::BadValue;

/// Parses `300ms`, `1.5h` or `7d`.
pub(crate) fn parse_time(text: &str) -> Result<Duration, BadValue> {
    parse_duration(text).map_err(|_| BadValue::Time)
}

/// Parses a number that may have Go's prefixes for other bases, and underscores.
pub(crate) fn parse_number(text: &str) -> Result<u64, BadValue> {
    let text = text.replace('_', "").to_ascii_lowercase();
    let mut bases = [("0x", 16), ("0o", 8), ("0b", 2)].into_iter();
    let prefixed = bases.find_map(|(prefix, base)| Some((text.strip_prefix(prefix)?, base)));
    let (digits, base) = prefixed.unwrap_or((&text, 10));
    u64::from_str_radix(digits, base).map_err(|_| BadValue::Number)
}

/// Parses a whole number of bytes, or a size with a unit.
pub(crate) fn parse_bytes(text: &str) -> Result<u64, BadValue> {
    let has_unit = text.ends_with(char::is_alphabetic);
    parse_number(text).or_else(|_| parse_size(text).ok().filter(|_| has_unit).ok_or(BadValue::Size))
}

/// Parses a number of `unit`s, or a duration that is a whole number of them.
pub(crate) fn parse_time_in(unit: Duration, text: &str) -> Result<u64, BadValue> {
    let Ok(time) = parse_duration(text) else { return parse_number(text) };
    let count = u64::try_from(time.as_nanos() / unit.as_nanos()).ok();
    count
        .filter(|_| time.as_nanos().is_multiple_of(unit.as_nanos()))
        .ok_or(BadValue::TimeStep(unit))
}

/// True if a value is empty or turns something off, in the spelling of a flag or of a configuration file.
pub(crate) fn is_off(value: &str) -> bool {
    matches!(&*value.to_ascii_lowercase(), "" | "0" | "f" | "false" | "n" | "no" | "off")
}
