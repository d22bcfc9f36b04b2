//! The simple format.

use std::fmt::Write as _;
use std::io::{Result, Write};

/// Formats every byte as `\x61`.
pub fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(bytes.len() * 4), |mut text, byte| {
        write!(text, "\\x{byte:02x}").expect("a String takes it");
        text
    })
}

/// Prints one line for each row.
pub fn rows(out: &mut dyn Write, rows: &[Vec<String>]) -> Result<()> {
    rows.iter().try_for_each(|row| writeln!(out, "{}", row.join(", ")))
}
