//! Durations in the syntax of Go, as etcd's flags have them, and with `d` for days of 24 hours.

use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The decimals that matter: those of a nanosecond in hours, and one more.
const DECIMALS_MAX: usize = 13;

/// The reason why a text is no duration.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum BadDuration<'a> {
    /// The text is empty, or has no number where there must be one.
    #[error("invalid duration")]
    Invalid,
    /// The duration exceeds 292 years.
    #[error("duration is too long")]
    TooLong,
    /// A number has no unit.
    #[error("missing unit in duration")]
    MissingUnit,
    /// A unit does not exist.
    #[error("unknown unit {0:?} in duration")]
    UnknownUnit(&'a str),
}

/// Parses a duration such as `300ms`, `1.5h` or `7d12h`. Negative ones are refused, since no flag has a use for them.
pub fn parse_duration(text: &str) -> Result<Duration, BadDuration<'_>> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    if rest.is_empty() {
        return Err(BadDuration::Invalid);
    }
    let mut nanos = 0_u128;
    while !rest.is_empty() {
        let number_end = rest.find(|c: char| c != '.' && !c.is_ascii_digit()).unwrap_or(rest.len());
        let (number, after) = rest.split_at(number_end);
        let unit_end = after.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_end);
        if number.is_empty() {
            return Err(BadDuration::Invalid);
        }
        if unit.is_empty() {
            return Err(BadDuration::MissingUnit);
        }
        let unit_nanos = nanos_per(unit).ok_or(BadDuration::UnknownUnit(unit))?;
        let part = scaled(number, unit_nanos).ok_or(BadDuration::Invalid)?;
        nanos = nanos.saturating_add(part);
        rest = after;
    }
    // Go's durations end at 2^63 nanoseconds, which is 292 years.
    let nanos = i64::try_from(nanos).map_err(|_| BadDuration::TooLong)?;
    Ok(Duration::from_nanos(nanos.unsigned_abs()))
}

fn nanos_per(unit: &str) -> Option<u128> {
    Some(match unit {
        "ns" => 1,
        "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
        "ms" => 1_000_000,
        "s" => NANOS_PER_SECOND,
        "m" => 60 * NANOS_PER_SECOND,
        "h" => 60 * 60 * NANOS_PER_SECOND,
        "d" => 24 * 60 * 60 * NANOS_PER_SECOND,
        _ => return None,
    })
}

/// Multiplies `number`, which has digits and at most one decimal point, by `unit_nanos`, and rounds down.
fn scaled(number: &str, unit_nanos: u128) -> Option<u128> {
    let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
    if (whole.is_empty() && decimals.is_empty()) || decimals.contains('.') {
        return None;
    }
    let read = |digits: &str| if digits.is_empty() { Some(0) } else { digits.parse::<u128>().ok() };
    let decimals = decimals.get(..decimals.len().min(DECIMALS_MAX))?;
    let scale = 10_u128.pow(u32::try_from(decimals.len()).ok()?);
    read(whole)?.checked_mul(unit_nanos)?.checked_add(read(decimals)? * unit_nanos / scale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_the_units_of_go_and_days() {
        let cases = [
            ("0", 0),
            ("0s", 0),
            ("100ms", 100_000_000),
            ("10m", 600_000_000_000),
            ("1.5h", 5_400_000_000_000),
            ("2h45m", 9_900_000_000_000),
            ("1h30m0.5s", 5_400_500_000_000),
            ("1d12h", 129_600_000_000_000),
            (".5s", 500_000_000),
            ("5.s", 5_000_000_000),
            ("+3ns", 3),
            ("1us", 1_000),
            ("1\u{b5}s", 1_000),
            ("1\u{3bc}s", 1_000),
            ("0.00000000000001h", 0),
            ("9223372036854775807ns", i64::MAX.unsigned_abs()),
        ];
        for (text, nanos) in cases {
            assert_eq!(parse_duration(text), Ok(Duration::from_nanos(nanos)), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused_with_the_reason() {
        use BadDuration::{Invalid, MissingUnit, TooLong, UnknownUnit};
        let cases = [
            ("", Invalid),
            ("+", Invalid),
            ("abc", Invalid),
            ("m", Invalid),
            ("-1s", Invalid),
            (".s", Invalid),
            ("1.2.3s", Invalid),
            ("3000000h", TooLong),
            ("9223372036854775808ns", TooLong),
            ("10", MissingUnit),
            ("1s2", MissingUnit),
            ("1w", UnknownUnit("w")),
            ("1 s", UnknownUnit(" s")),
        ];
        for (text, reason) in cases {
            assert_eq!(parse_duration(text), Err(reason), "{text}");
        }
    }
}
