//! The data directory of a member that follows a running etcd.

use std::path::Path;
use std::sync::Arc;

use kvorum_auth::Rules;
use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::ReadOptions;
use kvorum_machine::{Alarm, CheckpointError, InitialBlocks, InitialLease, InitialState};

use super::progress_bar::WithProgress;
use crate::config::MemberConfig;
use crate::member::etcd_data::{MEMBER, NEW, Source, convert, describe, marks, open};
use crate::member::restore::bootstrap;

/// Converts a backup of an etcd that goes on running, and returns its revision. `alarm` keeps the clients of the
/// new member from writing.
pub(crate) fn convert_followed(
    backup: &Path,
    config: &MemberConfig,
    alarm: Alarm,
) -> Result<i64, String> {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new());
    let data_dir = &config.storage.data_dir;
    let (data, _guard) = open(disk.clone(), backup, &ReadOptions::default())?;
    if data.digest().is_none() {
        return Err(format!("{}: the end with its digest is missing", backup.display()));
    }
    let (bootstrap, revision) = (bootstrap(config, &marks(&data)?), data.revision());
    let state = FollowedData { source: Source(data), alarm };
    convert(&disk, &WithProgress::new(&state), data_dir, bootstrap)
        .map_err(|error| describe(&error, data_dir))?;
    disk.rename(&data_dir.join(NEW), &data_dir.join(MEMBER))
        .map_err(|error| format!("{}: {error}", data_dir.display()))?;
    Ok(revision)
}

/// The data of an etcd whose clients still write to it.
struct FollowedData {
    source: Source,
    alarm: Alarm,
}

impl InitialState for FollowedData {
    fn path(&self) -> &Path {
        self.source.path()
    }

    fn revision(&self) -> i64 {
        self.source.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.source.compact_revision()
    }

    /// The leases, each with its whole TTL: clients renew them at the etcd until the new member takes over.
    fn leases(&self) -> Vec<InitialLease> {
        let leases = self.source.leases().into_iter();
        leases.map(|lease| InitialLease { remaining: 0, ..lease }).collect()
    }

    fn auth(&self) -> Arc<Rules> {
        self.source.auth()
    }

    fn alarms(&self) -> Vec<Alarm> {
        vec![self.alarm]
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        self.source.blocks()
    }
}
