//! The changes in a backup, whatever its format is.

use std::path::PathBuf;
use std::sync::Arc;

use kvorum_client::times;
use kvorum_disk::RealDisk;
use kvorum_etcd_data::EtcdData;
use kvorum_machine::{BackupChain, BackupCheck, InitialState};
use kvorum_mvcc::changes_in;
use kvorum_proto::wire::KeyValue;
use kvorum_types::Revision;

use super::{BackupFiles, Progress};
use crate::cli::process::Failure;
use crate::migration::etcd_data;

/// A change as a backup holds it.
pub(crate) struct Change<'a> {
    pub(crate) revision: Revision,
    pub(crate) is_tombstone: bool,
    pub(crate) key: &'a [u8],
    pub(crate) record: &'a [u8],
}

/// A backup in one of the two formats.
pub(crate) enum Source {
    Kvorum(Box<dyn InitialState>),
    Etcd(Box<EtcdData>),
}

impl Source {
    /// Verifies a backup that consists of these files and of those that they need. Each is read `reading_count` times in all.
    pub(crate) fn of_files(
        given: &[PathBuf],
        skip_hash_check: bool,
        reading_count: u64,
    ) -> Result<Source, Failure> {
        let files = BackupFiles::find(&RealDisk::new(), given)?;
        let disk = &Arc::new(Progress::new(&files.all(), reading_count));
        files.all().iter().for_each(|path| disk.say(&format!("reading {}", path.display())));
        if etcd_data::is_database(&**disk, &files.last) {
            return Ok(Source::Etcd(Box::new(EtcdData::open(disk.clone(), &files.last, None)?)));
        }
        let check = if skip_hash_check { BackupCheck::NoDigest } else { BackupCheck::Digest };
        let backup = BackupChain::verify(&**disk, &files.earlier, &files.last, check);
        Ok(Source::Kvorum(Box::new(backup?)))
    }

    /// The last revision, and that of the compaction.
    pub(crate) fn revisions(&self) -> (i64, i64) {
        match self {
            Source::Kvorum(backup) => (backup.revision(), backup.compact_revision()),
            Source::Etcd(data) => (data.revision(), data.compact_revision()),
        }
    }

    /// Reads all changes, in the order of their revisions.
    pub(crate) fn each_change(&self, take: &mut dyn FnMut(Change<'_>)) -> Result<(), Failure> {
        match self {
            Source::Kvorum(backup) => {
                for block in backup.blocks()? {
                    for change in changes_in(block?)? {
                        take(Change {
                            revision: change.revision,
                            is_tombstone: change.is_tombstone,
                            key: change.record.key(),
                            record: change.record.bytes(),
                        });
                    }
                }
            }
            Source::Etcd(data) => {
                for change in data.changes() {
                    let change = change?;
                    let record = KeyValue::from_encoded(change.record.clone())?;
                    take(Change {
                        revision: change.revision,
                        is_tombstone: change.is_tombstone,
                        key: record.key(),
                        record: &change.record,
                    });
                }
            }
        }
        Ok(())
    }
}

/// A typed time, in seconds since the Unix epoch.
pub(super) fn unix_seconds(text: &str) -> Result<u64, Failure> {
    Ok(times::unix_seconds(times::parse(text)?))
}
