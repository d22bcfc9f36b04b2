//! Runs the commands of etcdutl.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::database_in;
use kvorum_mvcc::HashResult;
use kvorum_types::format_table;
use serde_json::json;

use super::arguments::{self, Task};
use crate::cli::command;
use crate::cli::process::{Failure, exit_code};
use crate::cli::snapshot::{Expected, SnapshotOutput};

const HASH_HEADINGS: [&str; 3] = ["HASH", "HASH REVISION", "COMPACT REVISION"];
/// Every data directory of a kvorum has one of these; those of versions 0.1.0 and 0.2.0 have the last.
const OWN_FILES: [&str; 2] = ["member/state", "member/checkpoint"];

/// Runs a command of etcdutl with these arguments (without the name of the program).
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    run_collected(arguments.into_iter().collect()).unwrap_or_else(|error| exit_code(Err(error)))
}

fn run_collected(arguments: Vec<OsString>) -> Result<ExitCode, Failure> {
    match arguments::read(arguments)? {
        Task::Print(text) => out!("{text}"),
        Task::Snapshot(words) => return Ok(command::run(words.into_iter().map(Into::into), [])),
        Task::HashKv { path, revision, output } => {
            // As with etcdutl, the file needs no digest.
            out!("{}", describe(&Expected::of(&[path], true, revision)?.hash, output));
        }
        Task::Maintenance { data_dir, reason } => {
            check_data_dir(&data_dir)?;
            errln!("nothing to do for {}: {reason}", data_dir.display());
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn describe(result: &HashResult, output: SnapshotOutput) -> String {
    let HashResult { hash, revision, compact_revision } = *result;
    let row = [hash.to_string(), revision.to_string(), compact_revision.to_string()];
    match output {
        SnapshotOutput::Simple => format!("{}\n", row.join(", ")),
        SnapshotOutput::Table => format_table(&HASH_HEADINGS, &[row.to_vec()]),
        SnapshotOutput::Json => {
            let compacted = compact_revision;
            let object =
                json!({ "hash": hash, "hashRevision": revision, "compactRevision": compacted });
            format!("{object}\n")
        }
        SnapshotOutput::Fields => format!(
            "\"Hash\" : {hash}\n\"Hash revision\" : {revision}\n\"Compact revision\" : {compact_revision}\n"
        ),
    }
}

/// Checks that the directory holds the data of a kvorum, which needs none of etcdutl's maintenance.
fn check_data_dir(data_dir: &Path) -> Result<(), String> {
    let disk = RealDisk::new();
    let dir = data_dir.display();
    let failed = |error: std::io::Error| format!("{dir}: {error}");
    for file in OWN_FILES {
        if disk.exists(&data_dir.join(file)).map_err(failed)? {
            return Ok(());
        }
    }
    match database_in(&disk, data_dir).map_err(failed)? {
        Some(_) => Err(format!(
            "{dir} holds the data of an etcd: use the etcdutl of that etcd, or convert it with `kvorum migrate --from \
             {dir} --data-dir NEW`"
        )),
        None => Err(format!("{dir} is no data directory")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_printed_in_etcdutls_formats() {
        let result = HashResult { hash: 8_699_225, revision: 6, compact_revision: 3 };
        let of = |output| describe(&result, output);
        assert_eq!(of(SnapshotOutput::Simple), "8699225, 6, 3\n");
        let json: serde_json::Value = serde_json::from_str(&of(SnapshotOutput::Json)).unwrap();
        assert_eq!(json, json!({ "hash": 8_699_225, "hashRevision": 6, "compactRevision": 3 }));
        assert!(of(SnapshotOutput::Fields).ends_with("\"Compact revision\" : 3\n"));
        let table = of(SnapshotOutput::Table);
        assert!(table.contains("HASH REVISION") && table.contains("8699225"), "{table}");
    }

    #[test]
    fn only_the_data_of_a_kvorum_needs_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let make = |name: &str, file: &str| {
            let path = dir.path().join(name).join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
            check_data_dir(&dir.path().join(name))
        };
        assert_eq!(make("kvorum", OWN_FILES[0]), Ok(()));
        assert_eq!(make("released", OWN_FILES[1]), Ok(()));
        assert!(make("etcd", "member/snap/db").unwrap_err().contains("data of an etcd"));
        assert!(make("other", "file").unwrap_err().ends_with("is no data directory"));
        assert!(check_data_dir(&dir.path().join("missing")).is_err());
    }
}
