//! Writes a backup, or other initial data, into the data directories of a new cluster, offline.
//!
//! Each member's files are created separately, with the same result: a log that was purged up to entry 0, which holds
//! the membership, and the state at that entry. So when such a member starts, it finds the same files as if the cluster
//! had been running and had purged its log.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_machine::{CheckpointError, InitialState, RESTORED_AT};
use kvorum_types::{ClusterId, MemberId};
use kvorum_wal::Wal;

use crate::environment::InitialMember;
use crate::peers::messages::{Membership, membership};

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
