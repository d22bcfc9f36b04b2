//! Formats sizes, times and counts for the text of findings.

pub(crate) use kvorum_types::format_size_with_tenths as size;

pub(crate) const MINUTE: u64 = 60;
pub(crate) const HOUR: u64 = 60 * MINUTE;
pub(crate) const DAY: u64 = 24 * HOUR;

pub(crate) fn time(seconds: u64) -> String {
    let units = [(DAY, "day"), (HOUR, "hour"), (MINUTE, "minute")];
    let (unit, name) =
        units.into_iter().find(|(unit, _)| seconds >= 2 * unit).unwrap_or((1, "second"));
    counted(seconds / unit, name)
}

pub(crate) fn millis(micros: u64) -> String {
    format!("{} ms", micros.div_ceil(1000))
}

pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A prefix as one word of a shell.
pub(crate) fn shell_word(prefix: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:".contains(byte);
    let escaped = prefix.escape_ascii();
    match prefix.first() {
        Some(first) if *first != b'-' && prefix.iter().all(is_plain) => escaped.to_string(),
        _ => format!("-- $'{escaped}'"),
    }
}
