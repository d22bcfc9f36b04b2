//! Output of the state of the continuous backups.

use std::fmt::Write as _;
use std::io::Write;

use indicatif::DecimalBytes;
use jiff::tz::TimeZone;
use kvorum_client::admin::{BackupSpan, BackupStatusResponse, SaveBackupResponse};
use kvorum_client::times;
use prost::Message;

use super::grid::counted;
use super::json;
use super::printer::{Format, Printer};
use crate::failure::Result;
use crate::go::json::{Object, array, string};
use crate::go::quote::printable;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

impl Printer {
    /// Prints the state of the backups, with times in the local zone.
    pub fn backup_status(&self, out: &mut dyn Write, answer: &BackupStatusResponse) -> Result {
        match self.format {
            Format::Simple => write!(out, "{}", lines(answer, &TimeZone::system()))?,
            Format::Json => json::line(out, object(answer))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints the revision and the size of a backup that was made on demand.
    pub fn backup_saved(&self, out: &mut dyn Write, answer: &SaveBackupResponse) -> Result {
        let SaveBackupResponse { revision, bytes } = *answer;
        match self.format {
            Format::Simple => {
                let size = DecimalBytes(bytes);
                writeln!(out, "Backup of revision {revision} saved and verified ({size})")?;
            }
            Format::Json => {
                json::line(out, Object::new().number("revision", revision).number("bytes", bytes))?
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }
}

fn lines(answer: &BackupStatusResponse, zone: &TimeZone) -> String {
    let mut lines = String::new();
    let mut line = |label: &str, text: &str| {
        let text = printable(text.as_bytes()).replace('\n', "\\n");
        writeln!(lines, "{label:<12}{text}").expect("a String takes it");
    };
    line("location", &answer.url);
    line("cluster", if answer.folder.is_empty() { "unknown" } else { &answer.folder });
    line("uploader", if answer.uploader.is_empty() { "none" } else { &answer.uploader });
    let restorable = match answer.restorable_revision {
        ..=0 if answer.folder.is_empty() => format!("unknown, for {}", age(answer.age_seconds)),
        ..=0 => format!("nothing, for {}", age(answer.age_seconds)),
        revision => format!("revision {revision}, seen {} ago", age(answer.age_seconds)),
    };
    line("restorable", &restorable);
    for span in &answer.spans {
        line("span", &span_text(span, zone));
    }
    if answer.damaged_count > 0 {
        line("damaged", &counted(answer.damaged_count, "object"));
    }
    if answer.is_late {
        line("uploads", "late");
    }
    if answer.refuses_deletes {
        line("deletes", "refused");
    }
    if !answer.last_error.is_empty() {
        let age = age(answer.last_error_age_seconds);
        line("last error", &format!("{} ({age} ago)", answer.last_error));
    }
    lines
}

fn span_text(span: &BackupSpan, zone: &TimeZone) -> String {
    let time = |seconds| times::format_unix(seconds, zone).unwrap_or_else(|| "unknown".to_owned());
    format!(
        "revision {} to {}, {} to {}, {}",
        span.from_revision,
        span.to_revision,
        time(span.from_unix_seconds),
        time(span.to_unix_seconds),
        DecimalBytes(span.bytes),
    )
}

/// Formats an age in the largest unit of which it has at least two, rounded down.
fn age(seconds: u64) -> String {
    let units = [(DAY, "day"), (HOUR, "hour"), (MINUTE, "minute")];
    match units.into_iter().find(|(length, _)| seconds >= 2 * length) {
        Some((length, unit)) => counted(seconds / length, unit),
        None => counted(seconds, "second"),
    }
}

/// The fields that a monitor compares are there even if they are zero or empty.
fn object(answer: &BackupStatusResponse) -> Object {
    Object::new()
        .always("url", string(&answer.url))
        .always("folder", string(&answer.folder))
        .always("uploader", string(&answer.uploader))
        .always("restorable_revision", answer.restorable_revision)
        .always("age_seconds", answer.age_seconds)
        .always("spans", array(answer.spans.iter().map(span_object)))
        .text("last_error", &answer.last_error)
        .number("last_error_age_seconds", answer.last_error_age_seconds)
        .number("damaged_count", answer.damaged_count)
        .flag("refuses_deletes", answer.refuses_deletes)
        .flag("is_late", answer.is_late)
}

fn span_object(span: &BackupSpan) -> String {
    Object::new()
        .always("from_revision", span.from_revision)
        .always("to_revision", span.to_revision)
        .always("from_unix_seconds", span.from_unix_seconds)
        .always("to_unix_seconds", span.to_unix_seconds)
        .always("bytes", span.bytes)
        .finish()
}

#[cfg(test)]
mod tests {
    use jiff::tz::offset;

    use super::*;

    fn healthy() -> BackupStatusResponse {
        let span = BackupSpan {
            from_revision: 4,
            to_revision: 18230,
            from_unix_seconds: 1_798_275_900,
            to_unix_seconds: 1_798_279_500,
            bytes: 41_200_000,
        };
        BackupStatusResponse {
            url: "s3://bucket/kvorum".to_owned(),
            folder: "cdf8".to_owned(),
            uploader: "m1".to_owned(),
            restorable_revision: 18230,
            age_seconds: 3,
            spans: vec![span],
            ..Default::default()
        }
    }

    fn text(answer: &BackupStatusResponse) -> String {
        lines(answer, &TimeZone::fixed(offset(1)))
    }

    #[test]
    fn a_healthy_location_has_no_lines_for_faults() {
        let expected = "\
location    s3://bucket/kvorum
cluster     cdf8
uploader    m1
restorable  revision 18230, seen 3 seconds ago
span        revision 4 to 18230, 2026-12-26T10:05:00+01:00 to 2026-12-26T11:05:00+01:00, 41.20 MB
";
        assert_eq!(text(&healthy()), expected);
    }

    #[test]
    fn each_fault_has_one_line_whatever_its_text() {
        let answer = BackupStatusResponse {
            url: "file:///backups".to_owned(),
            age_seconds: 200,
            last_error: "denied\n\x1b[2J".to_owned(),
            last_error_age_seconds: 300,
            damaged_count: 2,
            refuses_deletes: true,
            ..Default::default()
        };
        let expected = "\
location    file:///backups
cluster     unknown
uploader    none
restorable  unknown, for 3 minutes
damaged     2 objects
deletes     refused
last error  denied\\n\\x1b[2J (5 minutes ago)
";
        assert_eq!(text(&answer), expected);
        let listed = BackupStatusResponse { folder: "cdf8".to_owned(), ..answer };
        assert!(text(&listed).contains("restorable  nothing, for 3 minutes"));
    }

    #[test]
    fn ages_are_in_the_largest_unit_of_which_there_are_two() {
        let ages = [0, 1, 119, 120, 2 * HOUR, 2 * DAY - 1, 2 * DAY].map(age);
        let expected =
            ["0 seconds", "1 second", "119 seconds", "2 minutes", "2 hours", "47 hours", "2 days"];
        assert_eq!(ages, expected);
    }

    #[test]
    fn json_has_the_restorable_revision_even_if_there_is_none() {
        let expected = r#"{"url":"","folder":"","uploader":"","restorable_revision":0,"age_seconds":0,"spans":[]}"#;
        assert_eq!(object(&BackupStatusResponse::default()).finish(), expected);
        let spans =
            r#""spans":[{"from_revision":4,"to_revision":18230,"from_unix_seconds":1798275900,"#;
        assert!(object(&healthy()).finish().contains(spans));
    }

    #[test]
    fn a_saved_backup_is_one_line() {
        let printed = |format| {
            let answer = SaveBackupResponse { revision: 18230, bytes: 41_200_000 };
            let mut out = Vec::new();
            Printer::new(format, false).unwrap().backup_saved(&mut out, &answer).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(printed("simple"), "Backup of revision 18230 saved and verified (41.20 MB)\n");
        assert_eq!(printed("json"), "{\"revision\":18230,\"bytes\":41200000}\n");
    }
}
