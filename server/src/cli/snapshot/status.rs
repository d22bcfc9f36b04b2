//! `kvorum snapshot status`: verifies a backup and prints a summary.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use kvorum_disk::RealDisk;
use kvorum_etcd_data::{DataError, EtcdData};
use kvorum_machine::{BackupChain, BackupCheck, BackupError, BackupSummary};
use kvorum_types::{format_size, format_table};
use serde_json::json;

use super::files::{BackupFiles, check};
use super::output::SnapshotOutput;
use crate::cli::process::Failure;
use crate::config::version::VERSIONS;
use crate::migration::etcd_data;

const HEADINGS: [&str; 5] = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];

/// Verify a backup file, and print a summary
#[derive(Args, Debug)]
pub(in crate::cli) struct SnapshotStatus {
    /// The backup. An increment needs the files that it continues: give them too, or keep them in its directory
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The output format
    #[arg(short, long, value_name = "FORMAT", default_value = "simple")]
    write_out: SnapshotOutput,
}

impl SnapshotStatus {
    pub(super) fn run(&self) -> Result<(), Failure> {
        self.files.iter().try_for_each(|path| check("status", path))?;
        let status = match &self.files[..] {
            [path] if etcd_data::is_database(&RealDisk::new(), path) => status_of_etcd(path)?,
            files => {
                let BackupSummary { hash, revision, change_count, bytes, .. } = verified(files)?;
                let version = VERSIONS.storage.to_owned();
                Status { hash, revision, key_count: change_count, bytes, version }
            }
        };
        out!("{}", describe(&status, self.write_out));
        Ok(())
    }
}

/// The statistics of a backup that etcdutl shows.
struct Status {
    hash: u32,
    revision: i64,
    /// Live keys in etcd's format, and all changes to keys in kvorum's.
    key_count: u64,
    bytes: u64,
    version: String,
}

fn status_of_etcd(path: &Path) -> Result<Status, DataError> {
    let data = EtcdData::open(Arc::new(RealDisk::new()), path, None)?;
    let (hash, key_count) = data.hash_of_file()?;
    let version = data.version()?;
    Ok(Status { hash, revision: data.revision(), key_count, bytes: data.bytes(), version })
}

fn verified(given: &[PathBuf]) -> Result<BackupSummary, Failure> {
    let disk = RealDisk::new();
    let files = BackupFiles::find(&disk, given)?;
    // Standard output is etcdutl's, for scripts.
    let all = files.all();
    for (base, increment) in all.iter().zip(all.iter().skip(1)) {
        errln!("{} is an increment of {}", increment.display(), base.display());
    }
    let verify = |check| BackupChain::verify(&disk, &files.earlier, &files.last, check);
    let file = match verify(BackupCheck::Digest) {
        // As in etcdutl, a file copied from a data directory, which has no digest, is accepted too.
        Err(BackupError::NoDigest) => verify(BackupCheck::NoDigest),
        verified => verified,
    };
    Ok(file?.summary())
}

fn describe(status: &Status, output: SnapshotOutput) -> String {
    let Status { hash, revision, key_count, bytes, version } = status;
    let row = [
        format!("{hash:x}"),
        revision.to_string(),
        key_count.to_string(),
        format_size(*bytes),
        version.clone(),
    ];
    match output {
        SnapshotOutput::Simple => format!("{}\n", row.join(", ")),
        SnapshotOutput::Table => format_table(&HEADINGS, &[row.to_vec()]),
        SnapshotOutput::Json => {
            let object = json!({
                "hash": hash,
                "revision": revision,
                "totalKey": key_count,
                "totalSize": bytes,
                "version": version,
            });
            format!("{object}\n")
        }
        SnapshotOutput::Fields => format!(
            "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {key_count}\n\"Size\" : {bytes}\n\
             \"Version\" : {version}\n"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> Status {
        let (hash, version) = (0x0dcb_7ac1, VERSIONS.storage.to_owned());
        Status { hash, revision: 42, key_count: 41, bytes: 20_512, version }
    }

    #[test]
    fn a_status_is_printed_in_etcdutls_formats() {
        let of = |output| describe(&status(), output);
        let version = VERSIONS.storage;
        assert_eq!(of(SnapshotOutput::Simple), format!("dcb7ac1, 42, 41, 20 kB, {version}\n"));
        let json: serde_json::Value = serde_json::from_str(&of(SnapshotOutput::Json)).unwrap();
        assert_eq!(json["hash"], 0x0dcb_7ac1);
        assert_eq!((&json["totalKey"], &json["totalSize"]), (&json!(41), &json!(20_512)));
        assert!(
            of(SnapshotOutput::Fields).starts_with("\"Hash\" : 231439041\n\"Revision\" : 42\n")
        );
        let table = of(SnapshotOutput::Table);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines.len(), 5);
        assert!(lines.iter().all(|line| line.len() == lines[0].len()), "{table}");
        assert!(lines[1].contains("TOTAL KEYS") && lines[3].contains("20 kB"), "{table}");
    }
}
