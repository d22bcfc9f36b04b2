//! Sizes as etcdctl shows them: in powers of 1000, with about two digits.

const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

/// Formats a number of bytes, for example as `9 B`, `20 kB` or `1.3 MB`.
pub fn format(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let mut unit = 0;
    let mut scale = 1u64;
    while bytes / scale >= 1000 {
        scale *= 1000;
        unit += 1;
    }
    // Tenths, rounded half up.
    let tenths = (bytes as f64 / scale as f64 * 10.0 + 0.5).floor();
    let number = tenths / 10.0;
    if number < 10.0 {
        format!("{number:.1} {}", UNITS[unit])
    } else {
        format!("{number:.0} {}", UNITS[unit])
    }
}

/// Reads a number of bytes, with or without a unit: `1000`, `1.5GB`, `64 MiB`.
pub fn parse(text: &str) -> Result<u64, String> {
    let (number, unit) =
        text.split_at(text.find(|it: char| it.is_ascii_alphabetic()).unwrap_or(text.len()));
    let (number, unit) = (number.trim(), unit.trim().to_ascii_lowercase());
    let unit = unit.strip_suffix('b').unwrap_or(&unit);
    let (letter, base) = unit.strip_suffix('i').map_or((unit, 1000_u64), |letter| (letter, 1024));
    let scale = ["", "k", "m", "g", "t"]
        .iter()
        .zip(0..)
        .find(|(it, _)| **it == letter)
        .map(|(_, power)| base.pow(power));
    let bytes = scale.and_then(|scale| match number.parse::<u64>() {
        Ok(whole) => whole.checked_mul(scale),
        Err(_) => Some(number.parse::<f64>().ok()? * scale as f64)
            .filter(|it| (0.0..1e19).contains(it))
            .map(|it| it as u64),
    });
    bytes.ok_or_else(|| "it must be a size such as 1000, 500MB or 1GiB".to_owned())
}

#[cfg(test)]
mod tests {
    use super::{format, parse};

    #[test]
    fn sizes_are_read_in_powers_of_1000_and_of_1024() {
        let read = ["0", "7B", "1.5GB", "64 MiB", "1Gi", "2k"].map(|text| parse(text).unwrap());
        assert_eq!(read, [0, 7, 1_500_000_000, 64 << 20, 1 << 30, 2000]);
        for text in ["", "GB", "-1", "1XB", "1e3", "99999999999TB", "NaN"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes() {
        let cases = [
            (0, "0 B"),
            (9, "9 B"),
            (10, "10 B"),
            (999, "999 B"),
            (1000, "1.0 kB"),
            (24_576, "25 kB"),
            (1_250_000, "1.3 MB"),
            (9_949_999, "9.9 MB"),
            (9_950_000, "10 MB"),
            (2_147_483_648, "2.1 GB"),
            (u64::MAX, "18 EB"),
        ];
        for (bytes, expected) in cases {
            assert_eq!(format(bytes), expected, "{bytes}");
        }
    }
}
