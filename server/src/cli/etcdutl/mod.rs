//! The executable under the name `etcdutl`, so that runbooks written for etcd go on working.
//!
//! | command | result |
//! |---|---|
//! | `snapshot status`, `snapshot restore` | those of `kvorum snapshot`, for backups in both formats |
//! | `hashkv FILE` | the HashKV of a backup |
//! | `defrag`, `migrate` | nothing needs doing for the data of a kvorum; refused for that of an etcd |
//! | `version`, `completion`, `help` | a text |

mod arguments;
mod maintenance;

use std::ffi::OsString;
use std::process::ExitCode;

use kvorum_mvcc::HashResult;
use serde_json::json;

use self::arguments::Task;
use super::{command, drill, snapshot};
use crate::config::SnapshotOutput;

const HASH_HEADINGS: [&str; 3] = ["hash", "hash revision", "compact revision"];

/// Runs a command of etcdutl with these arguments (without the name of the program).
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    run_collected(arguments.into_iter().collect())
}

fn run_collected(arguments: Vec<OsString>) -> ExitCode {
    let done = arguments::read(arguments).and_then(|task| match task {
        Task::Print(text) => {
            out!("{text}");
            Ok(ExitCode::SUCCESS)
        }
        Task::Snapshot(words) => Ok(command::run(words.into_iter().map(OsString::from), [])),
        Task::HashKv { path, revision, output } => {
            out!("{}", describe(&drill::hash_kv(path, revision)?, output));
            Ok(ExitCode::SUCCESS)
        }
        Task::Maintenance { data_dir, reason } => {
            maintenance::check(&data_dir)?;
            errln!("nothing to do for {}: {reason}", data_dir.display());
            Ok(ExitCode::SUCCESS)
        }
    });
    done.unwrap_or_else(|error| {
        errln!("Error: {error}");
        ExitCode::FAILURE
    })
}

fn describe(result: &HashResult, output: SnapshotOutput) -> String {
    let HashResult { hash, revision, compact_revision } = *result;
    let row = [hash.to_string(), revision.to_string(), compact_revision.to_string()];
    match output {
        SnapshotOutput::Simple => format!("{}\n", row.join(", ")),
        SnapshotOutput::Table => snapshot::table(&HASH_HEADINGS, &row),
        SnapshotOutput::Json => {
            let [hash, revision, compacted] =
                [i64::from(hash), revision, compact_revision].map(|number| json!(number));
            let shown =
                json!({ "hash": hash, "hashRevision": revision, "compactRevision": compacted });
            format!("{shown}\n")
        }
        SnapshotOutput::Fields => format!(
            "\"Hash\" : {hash}\n\"Hash revision\" : {revision}\n\"Compact revision\" : {compact_revision}\n"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_shown_in_etcdutls_formats() {
        let result = HashResult { hash: 8_699_225, revision: 6, compact_revision: 3 };
        let of = |output| describe(&result, output);
        assert_eq!(of(SnapshotOutput::Simple), "8699225, 6, 3\n");
        let json: serde_json::Value = serde_json::from_str(&of(SnapshotOutput::Json)).unwrap();
        assert_eq!(json, json!({ "hash": 8_699_225, "hashRevision": 6, "compactRevision": 3 }));
        assert!(of(SnapshotOutput::Fields).ends_with("\"Compact revision\" : 3\n"));
        let table = of(SnapshotOutput::Table);
        assert!(table.contains("HASH REVISION") && table.contains("8699225"), "{table}");
    }
}
