//! Changes to the directories of a member that does not run: a restore, a conversion of the layout, and a salvage.
//!
//! # Restore
//!
//! [`bootstrap_member`] writes a backup, or other initial data, into the data directories of a new cluster.
//!
//! Each member's files are created separately, with the same result: a log that was purged up to entry 0, which holds
//! the membership, and the state at that entry. So when such a member starts, it finds the same files as if the cluster
//! had been running and had purged its log.
//!
//! # Conversion
//!
//! A start takes the steps of [`kvorum_upgrade`], which convert the directory of an earlier release. They are logged here.
//!
//! # Salvage
//!
//! For a member that does not start, the readable entries of its log are decoded for [`kvorum_machine::salvage`].

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_machine::salvage::{ReadableLog, SalvageError, Salvaged};
use kvorum_machine::{CheckpointError, InitialState, Payload, RESTORED_AT};
use kvorum_types::{ClusterId, MemberId};
use kvorum_wal::{Remains, Wal};

use crate::environment::{InitialMember, StartError};
use crate::peers::messages::{Membership, membership};
use crate::raft::adapters::entry_from_log;
use crate::storage::to_machine;

/// Settings for a cluster that is restored from a backup.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// The id of the new cluster.
    pub cluster: ClusterId,
    /// The member whose files are created.
    pub member: MemberId,
    /// All members, including this one.
    pub members: Vec<InitialMember>,
    /// Number by which the revision is increased.
    pub bump_revision: u64,
    /// True to mark the history up to the current revision as compacted.
    pub mark_compacted: bool,
    /// True for an automatic restore, which serves only once a majority of the initial members votes.
    pub is_attempt: bool,
}

/// Reasons why a member's files could not be created.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The member is missing from the member list.
    #[error("the member is missing from the member list of its cluster")]
    NotAMember,
    /// The log could not be created.
    #[error(transparent)]
    Log(#[from] kvorum_wal::OpenError),
    /// The log could not be written.
    #[error("cannot write the write-ahead log: {0}")]
    Write(#[from] io::Error),
    /// The initial data could not be read, or the state could not be written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// Creates the files of one member in empty directories. They are durable on return.
///
/// - The state is written last, so a member whose creation was interrupted does not start.
pub fn bootstrap_member(
    disk: Arc<dyn Disk>,
    data_dir: &Path,
    wal_dir: &Path,
    wal: kvorum_wal::Options,
    initial: &dyn InitialState,
    bootstrap: Bootstrap,
) -> Result<(), BootstrapError> {
    let Bootstrap { cluster, member, members, bump_revision, mark_compacted, is_attempt } =
        bootstrap;
    let voters = members.iter().map(|member| member.id.0).collect();
    if !members.iter().any(|other| other.id == member) {
        return Err(BootstrapError::NotAMember);
    }
    let mut nodes = membership::initial_nodes(&members);
    membership::set_attempt(&mut nodes, is_attempt);
    let membership =
        Membership::new(vec![voters], nodes).map_err(|_| BootstrapError::NotAMember)?;

    let Wal { log, mut writer, .. } =
        kvorum_wal::open(disk.clone(), wal_dir, cluster, member, wal)?;
    log.purge(RESTORED_AT);
    // No worker thread runs offline, so the writer is stepped here until the purge is durable.
    while !writer.step()?.idle {}
    let bootstrap = kvorum_machine::Bootstrap {
        membership: membership::encode(&membership),
        members: membership::seeds(&membership),
        bump_revision,
        mark_compacted,
    };
    kvorum_machine::bootstrap(initial, disk, data_dir, bootstrap)?;
    Ok(())
}

/// Returns an error if the directory has to be converted, and the disk is too full for that. Changes nothing.
pub(crate) fn check_layout(
    disk: &dyn Disk,
    data_dir: &Path,
    wal_dir: &Path,
) -> Result<(), StartError> {
    if kvorum_upgrade::prepare(disk, data_dir, wal_dir)? {
        tracing::info!(dir = %data_dir.display(), "converting the data directory to segments");
    }
    Ok(())
}

/// Locks out the old versions and removes their files. Call it once the state is open.
pub(crate) fn finish_conversion(
    disk: &dyn Disk,
    data_dir: &Path,
    wal_dir: &Path,
) -> Result<(), StartError> {
    if kvorum_upgrade::finish(disk, data_dir, wal_dir)? {
        tracing::info!("converted the data directory: older versions now refuse it");
    }
    Ok(())
}

struct DecodedLog<'a>(&'a mut Remains);

impl ReadableLog for DecodedLog<'_> {
    fn term_at(&self, index: u64) -> Option<u64> {
        self.0.term_at(index)
    }

    fn payload(&mut self, index: u64) -> io::Result<Payload> {
        Ok(to_machine(entry_from_log(self.0.entry(index)?)?.payload))
    }
}

/// The newest state that verifies, from the member's directory and what is left of its log. Neither is changed. `scratch`
/// is an empty directory, which must stay until the backup has been read.
pub fn salvage(
    disk: Arc<dyn Disk>,
    member_dir: &Path,
    scratch: &Path,
    log: &mut Remains,
) -> Result<Salvaged, SalvageError> {
    let cluster = log.cluster().unwrap_or_default();
    kvorum_upgrade::salvage(disk, member_dir, scratch, cluster, &mut DecodedLog(log))
}
