//! `check disk`: has members verify all their files, and repair what is corrupt. Only kvorum's servers support it, not
//! etcd's.

use std::fmt::Write as _;
use std::io::Write;
use std::time::Duration;

use clap::{ArgMatches, Command};
use indicatif::ProgressBar;
use kvorum_client::admin::{CheckDiskResponse, UnmendedRecord};
use kvorum_client::{Client, Error};
use kvorum_types::format_size;
use tokio::time::sleep;
use tonic::Code;

use super::{endpoint, output, snapshot};
use crate::failure::{BAD_FEATURE, ERROR, Failure, Result};
use crate::flags;
use crate::go::json::Object;
use crate::go::quote::quoted;
use crate::output::grid::counted;
use crate::session::Session;

/// Interval of requests for a member's progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

pub fn command() -> Command {
    flags::command("disk", "Verifies the files of the members with given endpoints, and repairs corrupt records")
        .long_about(
            "Has each member read all its keys and history from the disk, one member after the other. A member serves \
             its clients meanwhile, and fetches corrupt records from its peers.\n\n\
             Exits with 0 only if all members were checked and no corrupt record is left.",
        )
        .arg(flags::cluster())
}

pub async fn run(matches: &ArgMatches) -> Result {
    let session = Session::open(matches).await?;
    let is_json = session.printer.is_json();
    if !is_json && !session.printer.is_simple() {
        return Err(Failure::new(BAD_FEATURE, "check disk supports the formats simple and json"));
    }
    let endpoints = endpoint::endpoints(&session, matches).await?;
    let mut has_failed = false;
    for (endpoint, client) in endpoints.iter().zip(session.clients_at(&endpoints)?) {
        let bar = snapshot::progress();
        let checked = check(&client, &bar).await;
        bar.finish_and_clear();
        has_failed |= !checked.as_ref().is_ok_and(|report| report.unmended_count == 0);
        match checked.map_err(explained) {
            checked if is_json => writeln!(output(), "{}", json(endpoint, &checked))?,
            Ok(report) => write!(output(), "{}", summary(endpoint, &report))?,
            Err(error) => errln!("FAIL: {endpoint}: not checked: {error}"),
        }
    }
    if has_failed { Err(Failure::silent(ERROR)) } else { Ok(()) }
}

async fn check(client: &Client, bar: &ProgressBar) -> Result<CheckDiskResponse, Error> {
    let mut report = client.start_disk_check().await?;
    while !report.is_done {
        bar.set_length(report.total_bytes);
        bar.set_position(report.checked_bytes);
        sleep(PROGRESS_INTERVAL).await;
        report = client.disk_check().await?;
    }
    Ok(report)
}

fn explained(error: Error) -> String {
    match error {
        Error::Status(status) if status.code() == Code::Unimplemented => {
            "the server is an etcd, or a kvorum before 0.5.0".to_owned()
        }
        other => other.to_string(),
    }
}

/// One member's result as a JSON object.
fn json(endpoint: &str, checked: &Result<CheckDiskResponse, String>) -> String {
    let has_passed = checked.as_ref().is_ok_and(|report| report.unmended_count == 0);
    let object = Object::new().text("endpoint", endpoint).always("passed", has_passed);
    let unmended = |record: &UnmendedRecord| {
        let object = Object::new().bytes("key", &record.key).number("revision", record.revision);
        object.flag("is_lost", record.is_lost).finish()
    };
    let object = match checked {
        Ok(report) => object
            .number("checked_bytes", report.checked_bytes)
            .number("damaged_count", report.damaged_count)
            .number("damaged_manifest_count", report.damaged_manifest_count)
            .number("unmended_count", report.unmended_count)
            .list("unmended", report.unmended.iter().map(unmended)),
        Err(error) => object.text("error", error),
    };
    object.finish()
}

/// The lines about one member.
fn summary(endpoint: &str, report: &CheckDiskResponse) -> String {
    let &CheckDiskResponse { damaged_count, damaged_manifest_count, unmended_count, .. } = report;
    let (result, records) = match (damaged_count, unmended_count) {
        (0, 0) => ("PASS", "no corrupt record".to_owned()),
        (_, 0) => ("PASS", format!("{}, none is left", counted(damaged_count, "corrupt record"))),
        _ => {
            let corrupt = counted(damaged_count.max(unmended_count), "corrupt record");
            ("FAIL", format!("{corrupt}, {unmended_count} not repaired"))
        }
    };
    let bytes = format_size(report.checked_bytes);
    let mut text = format!("{result}: {endpoint}: {bytes} checked, {records}\n");
    let mut add = |line: &str| _ = writeln!(text, "  {line}");
    if damaged_manifest_count > 0 {
        let corrupt = counted(damaged_manifest_count, "corrupt manifest");
        add(&format!("{corrupt}: the member writes a new checkpoint"));
    }
    report.unmended.iter().for_each(|record| add(&unmended_line(record)));
    if let more @ 1.. = unmended_count.saturating_sub(report.unmended.len() as u64) {
        add(&format!("and {more} more"));
    }
    if report.unmended.iter().any(|record| record.is_lost) {
        add("Overwrite or delete the lost keys and compact, or restore a backup.");
    }
    if damaged_count + damaged_manifest_count + unmended_count > 0 {
        add("Check the disk of this member.");
    }
    text
}

fn unmended_line(record: &UnmendedRecord) -> String {
    let key = if record.key.is_empty() { "(unknown)".to_owned() } else { quoted(&record.key) };
    let state = match record.is_lost {
        true => "lost, no member has a copy",
        false => "a member that may have a copy does not answer",
    };
    format!("key {key} at revision {}: {state}", record.revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_the_result_and_the_records_or_the_error() {
        let intact = CheckDiskResponse { checked_bytes: 12, ..Default::default() };
        assert_eq!(json("a", &Ok(intact)), r#"{"endpoint":"a","passed":true,"checked_bytes":12}"#);
        let unmended = vec![UnmendedRecord { key: "k".into(), revision: 7, is_lost: true }];
        let lost = CheckDiskResponse { unmended_count: 1, unmended, ..Default::default() };
        let expected = r#"{"endpoint":"a","passed":false,"unmended_count":1,"unmended":[{"key":"aw==","revision":7,"is_lost":true}]}"#;
        assert_eq!(json("a", &Ok(lost)), expected);
        let old = explained(tonic::Status::unimplemented("").into());
        let expected = r#"{"endpoint":"a","passed":false,"error":"the server is an etcd, or a kvorum before 0.5.0"}"#;
        assert_eq!(json("a", &Err(old)), expected);
    }

    #[test]
    fn a_summary_says_what_was_found_and_what_to_do() {
        let intact = CheckDiskResponse { checked_bytes: 12_000_000, ..Default::default() };
        assert_eq!(summary("a:1", &intact), "PASS: a:1: 12 MB checked, no corrupt record\n");
        let repaired =
            CheckDiskResponse { damaged_count: 1, damaged_manifest_count: 2, ..intact.clone() };
        let expected = "PASS: a:1: 12 MB checked, 1 corrupt record, none is left\n  \
                        2 corrupt manifests: the member writes a new checkpoint\n  \
                        Check the disk of this member.\n";
        assert_eq!(summary("a:1", &repaired), expected);
        let unmended = vec![
            UnmendedRecord { key: "k".into(), revision: 7, is_lost: true },
            UnmendedRecord { key: "".into(), revision: 9, is_lost: false },
        ];
        let lost = CheckDiskResponse { damaged_count: 5, unmended_count: 3, unmended, ..intact };
        let expected = "FAIL: a:1: 12 MB checked, 5 corrupt records, 3 not repaired\n  \
                        key \"k\" at revision 7: lost, no member has a copy\n  \
                        key (unknown) at revision 9: a member that may have a copy does not answer\n  \
                        and 1 more\n  \
                        Overwrite or delete the lost keys and compact, or restore a backup.\n  \
                        Check the disk of this member.\n";
        assert_eq!(summary("a:1", &lost), expected);
    }
}
