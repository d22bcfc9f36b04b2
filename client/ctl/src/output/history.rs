//! Output of the changes of a key.

use std::io::Write;

use jiff::tz::TimeZone;
use kvorum_client::admin::{ChangesResponse, KeyChange};
use kvorum_client::times;
use kvorum_types::format_table;
use prost::Message;

use super::printer::{Format, Printer};
use super::{json, simple};
use crate::failure::Result;
use crate::go::json::{Object, array};
use crate::go::quote::quoted;

const TITLES: [&str; 4] = ["TIME", "REVISION", "CHANGE", "VALUE"];

impl Printer {
    /// Prints the changes of a key, with times in the local zone.
    pub fn history(&self, out: &mut dyn Write, answer: &ChangesResponse) -> Result {
        let zone = TimeZone::system();
        let changes = answer.changes.iter();
        let rows = || Vec::from_iter(changes.clone().map(|change| row(change, &zone, self.hex)));
        match self.format {
            Format::Simple => simple::rows(out, &rows())?,
            Format::Table => {
                let mut rows = rows();
                rows.iter_mut().for_each(|row| row.resize(TITLES.len(), String::new()));
                write!(out, "{}", format_table(&TITLES, &rows))?;
            }
            Format::Json => {
                let changes = array(changes.map(|change| object(change, &zone).finish()));
                let object = Object::new().always("changes", changes);
                json::line(out, object.number("next_revision", answer.next_revision))?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields => return Err(self.unsupported()),
        }
        Ok(())
    }
}

/// The cells of a change. A value is quoted, so that it stays on its line; a deletion has none.
fn row(change: &KeyChange, zone: &TimeZone, hex: bool) -> Vec<String> {
    let time = time_of(change, zone).unwrap_or_else(|| "no time".to_owned());
    let mut row = vec![time, change.revision.to_string(), kind(change).to_owned()];
    if change.version != 0 {
        row.push(if hex { simple::hexadecimal(&change.value) } else { quoted(&change.value) });
    }
    row
}

fn object(change: &KeyChange, zone: &TimeZone) -> Object {
    Object::new()
        .number("revision", change.revision)
        .text("time", &time_of(change, zone).unwrap_or_default())
        .number("unix_seconds", change.unix_seconds)
        .text("change", kind(change))
        .number("version", change.version)
        .bytes("value", &change.value)
        .number("lease", change.lease)
}

fn kind(change: &KeyChange) -> &'static str {
    match change.version {
        0 => "deleted",
        1 => "created",
        _ => "changed",
    }
}

fn time_of(change: &KeyChange, zone: &TimeZone) -> Option<String> {
    times::format_unix(change.unix_seconds, zone).filter(|_| change.unix_seconds != 0)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_change_is_one_line_with_its_time_or_without() {
        let (unix_seconds, value) = (1_798_279_500, "a\nb".into());
        let put = KeyChange { revision: 7, unix_seconds, version: 2, value, lease: 0 };
        let cells = ["2026-12-26T10:05:00+00:00", "7", "changed", r#""a\nb""#];
        assert_eq!(row(&put, &TimeZone::UTC, false), cells);
        assert_eq!(row(&put, &TimeZone::UTC, true)[3], r"\x61\x0a\x62");
        let deletion = KeyChange { revision: 9, ..KeyChange::default() };
        assert_eq!(row(&deletion, &TimeZone::UTC, false), ["no time", "9", "deleted"]);
        assert_eq!(
            object(&deletion, &TimeZone::UTC).finish(),
            r#"{"revision":9,"change":"deleted"}"#
        );
    }
}
