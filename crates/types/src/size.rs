//! Sizes in bytes, as people type them.

/// The prefixes of units, in the order of their powers.
const PREFIXES: [&str; 5] = ["", "k", "m", "g", "t"];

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
}
