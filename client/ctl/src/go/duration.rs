//! Durations in the format of Go's `time.Duration`.

use std::time::Duration;

use kvorum_types::{BadDuration, parse_duration};

use super::quote::quoted;

const NANOS_PER_MICRO: u128 = 1_000;
const NANOS_PER_MILLI: u128 = 1_000_000;
const NANOS_PER_SECOND: u128 = 1_000_000_000;
const SECONDS_PER_MINUTE: u128 = 60;

/// Parses a duration such as `300ms`, `1.5h` or `2h45m`, with Go's error messages.
pub fn parse(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|error| {
        let name = quoted(text.as_bytes());
        match error {
            BadDuration::Invalid | BadDuration::TooLong => format!("time: invalid duration {name}"),
            BadDuration::MissingUnit => format!("time: missing unit in duration {name}"),
            BadDuration::UnknownUnit(unit) => {
                format!("time: unknown unit {} in duration {name}", quoted(unit.as_bytes()))
            }
        }
    })
}

/// Formats a duration like Go: `1h2m3.5s`, `3.319653ms`, `12ns`, `0s`.
pub fn format(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    match nanos {
        0 => "0s".into(),
        1..NANOS_PER_MICRO => format!("{nanos}ns"),
        NANOS_PER_MICRO..NANOS_PER_MILLI => decimal(nanos, NANOS_PER_MICRO, "\u{b5}s"),
        NANOS_PER_MILLI..NANOS_PER_SECOND => decimal(nanos, NANOS_PER_MILLI, "ms"),
        _ => {
            let minutes = nanos / NANOS_PER_SECOND / SECONDS_PER_MINUTE;
            let seconds =
                decimal(nanos % (SECONDS_PER_MINUTE * NANOS_PER_SECOND), NANOS_PER_SECOND, "s");
            match (minutes / 60, minutes % 60) {
                (0, 0) => seconds,
                (0, minutes) => format!("{minutes}m{seconds}"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}"),
            }
        }
    }
}

/// Formats `nanos` in the given unit, with as many decimals as necessary.
fn decimal(nanos: u128, unit_nanos: u128, unit: &str) -> String {
    let whole = nanos / unit_nanos;
    let rest = nanos % unit_nanos;
    if rest == 0 {
        return format!("{whole}{unit}");
    }
    let width = unit_nanos.ilog10() as usize;
    let fraction = format!("{rest:0width$}");
    format!("{whole}.{}{unit}", fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{format, parse};

    #[test]
    fn reads() {
        assert_eq!(parse("2h45m"), Ok(Duration::from_secs(9_900)));
        for (text, expected) in [
            ("", r#"time: invalid duration """#),
            ("abc", r#"time: invalid duration "abc""#),
            ("-1s", r#"time: invalid duration "-1s""#),
            ("5", r#"time: missing unit in duration "5""#),
            ("5x", r#"time: unknown unit "x" in duration "5x""#),
            (".s", r#"time: invalid duration ".s""#),
            ("1.2.3s", r#"time: invalid duration "1.2.3s""#),
            ("3000000h", r#"time: invalid duration "3000000h""#),
        ] {
            assert_eq!(parse(text), Err(expected.into()));
        }
    }

    #[test]
    fn writes() {
        let cases = [
            (0, "0s"),
            (12, "12ns"),
            (1_500, "1.5\u{b5}s"),
            (3_319_653, "3.319653ms"),
            (2_000_000, "2ms"),
            (1_000_000_000, "1s"),
            (59_000_000_001, "59.000000001s"),
            (60_000_000_000, "1m0s"),
            (3_723_500_000_000, "1h2m3.5s"),
        ];
        for (nanos, expected) in cases {
            assert_eq!(format(Duration::from_nanos(nanos)), expected);
        }
    }
}
