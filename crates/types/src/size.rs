//! Sizes in bytes, as people type and read them.

/// The prefixes of units, in the order of their powers.
const PREFIXES: [&str; 5] = ["", "k", "m", "g", "t"];

/// The units of a formatted size, in the order of their powers of 1000.
const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

/// The error for a text that is no size, or one beyond 64 bits.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("it must be a size such as 1000, 500MB or 1GiB")]
pub struct BadSize;

/// Parses a size such as `1000`, `1.5GB`, `2Gi` or `64 MiB`, in any case. Units with `i` are powers of 1024, others of 1000.
pub fn parse_size(text: &str) -> Result<u64, BadSize> {
    let unit_start = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let unit_bytes = bytes_per(&unit.trim().to_ascii_lowercase()).ok_or(BadSize)?;
    if let Ok(whole) = number.trim().parse::<u64>() {
        return whole.checked_mul(unit_bytes).ok_or(BadSize);
    }
    let bytes = number.trim().parse::<f64>().map_err(|_| BadSize)? * unit_bytes as f64;
    (0.0..1e19).contains(&bytes).then_some(bytes as u64).ok_or(BadSize)
}

/// Formats a size as etcdctl and etcdutl do, with about two digits: `9 B`, `20 kB`, `1.3 MB`.
pub fn format_size(bytes: u64) -> String {
    let (number, unit) = in_largest_unit(bytes);
    // Tenths, rounded half up.
    let number = (number * 10.0 + 0.5).floor() / 10.0;
    let decimals = usize::from(bytes >= 10 && number < 10.0);
    format!("{number:.decimals$} {unit}")
}

/// Formats a size with the tenths of its unit, for sizes that the reader compares: `9 B`, `20.5 kB`, `1.3 MB`.
pub fn format_size_with_tenths(bytes: u64) -> String {
    let (number, unit) = in_largest_unit(bytes);
    let decimals = usize::from(bytes >= 1000);
    format!("{number:.decimals$} {unit}")
}

fn in_largest_unit(bytes: u64) -> (f64, &'static str) {
    let power = bytes.checked_ilog(1000).unwrap_or(0);
    (bytes as f64 / 1000_u64.pow(power) as f64, UNITS[power as usize])
}

fn bytes_per(unit: &str) -> Option<u64> {
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let base: u64 = if unit.ends_with('i') { 1024 } else { 1000 };
    let prefix = unit.strip_suffix('i').unwrap_or(unit);
    let (_, power) = PREFIXES.into_iter().zip(0..).find(|(known, _)| *known == prefix)?;
    Some(base.pow(power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_in_powers_of_1000_and_of_1024() {
        let read =
            ["0", "7B", "1.5GB", "64 MiB", "1Gi", "2k"].map(|text| parse_size(text).unwrap());
        assert_eq!(read, [0, 7, 1_500_000_000, 64 << 20, 1 << 30, 2000]);
        for text in ["", "GB", "-1", "1XB", "1e3", "99999999999TB", "NaN"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn tenths_are_written_of_every_unit_but_bytes() {
        let written = [0, 999, 1000, 20_512, 214_748_364_800].map(format_size_with_tenths);
        assert_eq!(written, ["0 B", "999 B", "1.0 kB", "20.5 kB", "214.7 GB"]);
    }

    #[test]
    fn sizes_are_written_as_etcds_tools_write_them() {
        let cases = [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (24_576, "25 kB"),
            (999_949, "1000 kB"),
            (1_250_000, "1.3 MB"),
            (9_949_999, "9.9 MB"),
            (9_950_000, "10 MB"),
            (2_147_483_648, "2.1 GB"),
            (u64::MAX, "18 EB"),
        ];
        for (bytes, expected) in cases {
            assert_eq!(format_size(bytes), expected, "{bytes}");
        }
    }
}
