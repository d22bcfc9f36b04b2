//! Creates the initial state of a new cluster from a backup, or from other data.
//!
//! Every member starts with the same state: the keys and leases of the backup, as if they had existed before the first
//! log entry, and a membership entry at index 0. The old cluster's members and log positions are dropped.

use std::iter;
use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_disk::Disk;
use kvorum_lease::Table;
use kvorum_mvcc::{Config, REVISION_MAX, Restore, Revisions, TimeMark};
use kvorum_proto::entry::CommandKind;
use kvorum_types::{ClusterId, LeaseId, Position};

use super::backup::BackupFile;
use super::encoding::Contents;
use super::files::Checkpoints;
use super::format::CheckpointError;
use super::manifest::CheckpointInfo;
use super::metadata::BackupMetadata;
use super::writer::{ManifestWriter, Segments};
use crate::alarm::Alarm;
use crate::cluster_version;
use crate::member::{MemberSeed, Members};
use crate::quota::Quotas;
use crate::state::{RestoredFrom, State};

/// The log position of a restored state.
pub const RESTORED_AT: Position = Position { term: 0, index: 0 };

/// The settings of a restored state beside its keys and leases.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// The membership in openraft's own encoding.
    pub membership: Bytes,
    /// All members of the new cluster.
    pub members: Vec<MemberSeed>,
    /// The amount added to the revision, so that no revision a client of the old cluster has seen is used again for
    /// other data.
    pub bump_revision: u64,
    /// True to mark history up to the revision as compacted, so that watches of the old cluster end with an error
    /// instead of missing events.
    pub mark_compacted: bool,
}

/// A lease with which a new cluster begins.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InitialLease {
    /// The id. No two leases have the same.
    pub id: LeaseId,
    /// The TTL in seconds, at least 1.
    pub ttl: i64,
    /// The seconds that remain; 0 if the whole TTL counts.
    pub remaining: i64,
}

/// The keys and leases with which a new cluster begins.
pub trait InitialState {
    /// The file that holds the state, for error messages.
    fn path(&self) -> &Path;

    /// The current revision.
    fn revision(&self) -> i64;

    /// The compaction revision, -1 for none.
    fn compact_revision(&self) -> i64;

    /// All leases.
    fn leases(&self) -> Vec<InitialLease>;

    /// Users, roles and permissions, and whether requests need them.
    fn auth(&self) -> Arc<AuthState> {
        Arc::default()
    }

    /// The quotas by prefix.
    fn quotas(&self) -> Quotas {
        Quotas::default()
    }

    /// The alarms that are raised from the beginning.
    fn alarms(&self) -> Vec<Alarm> {
        Vec::new()
    }

    /// The cluster that had this state. It becomes the parent of the new cluster. None if the backup does not name it.
    fn restored_from(&self) -> Option<RestoredFrom> {
        None
    }

    /// The ancestors of the cluster that had this state, its parent first.
    fn earlier_ancestors(&self) -> Vec<RestoredFrom> {
        Vec::new()
    }

    /// The times of the revisions.
    fn time_marks(&self) -> Vec<TimeMark> {
        Vec::new()
    }

    /// The history, as blocks of the store in order. Ends after the first error.
    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError>;
}

/// The state of a cluster that has never had a write.
pub struct EmptyState;

impl InitialState for EmptyState {
    fn path(&self) -> &Path {
        Path::new("an empty state")
    }

    fn revision(&self) -> i64 {
        1
    }

    fn compact_revision(&self) -> i64 {
        -1
    }

    fn leases(&self) -> Vec<InitialLease> {
        Vec::new()
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        Ok(Box::new(iter::empty()))
    }
}

/// The history of an [`InitialState`].
pub type InitialBlocks<'a> = Box<dyn Iterator<Item = Result<Bytes, CheckpointError>> + 'a>;

/// Writes the initial state of a new cluster as the only checkpoint in a member's directory. Durable on return.
pub fn bootstrap(
    initial: &dyn InitialState,
    disk: Arc<dyn Disk>,
    member_dir: &Path,
    new_cluster: Bootstrap,
) -> Result<CheckpointInfo, CheckpointError> {
    let leases = table_of(&initial.leases());
    let (revisions, contents) = initial_contents(initial, new_cluster, &leases)?;
    let checkpoints = Checkpoints::find(disk, member_dir, Config::default())?;
    let write = || {
        let invalid = CheckpointError::restore(initial.path());
        let mut restore = Restore::new(checkpoints.segments());
        restore.set_time_marks(initial.time_marks());
        for block in initial.blocks()? {
            restore.push(block?).map_err(&invalid)?;
        }
        let (listing, files) = restore.finish(revisions).map_err(invalid)?;
        let segments = Segments { listing, files, sealed: None };
        ManifestWriter::new(&checkpoints.shared, &contents, segments, false)?.finish(&Weak::new())
    };
    write().inspect_err(|_| checkpoints.free_all_unused())
}

fn initial_contents(
    initial: &dyn InitialState,
    new_cluster: Bootstrap,
    leases: &Table,
) -> Result<(Revisions, Contents), CheckpointError> {
    let Bootstrap { membership, members: seeds, bump_revision, mark_compacted } = new_cluster;
    let raised = initial.revision().checked_add_unsigned(bump_revision);
    let revision = raised.filter(|raised| *raised <= REVISION_MAX).ok_or_else(|| {
        let path = initial.path().to_owned();
        let revision = initial.revision();
        CheckpointError::RevisionTooHigh { path, revision, bump_revision }
    })?;
    let compact_revision = if mark_compacted { revision } else { initial.compact_revision() };
    let mut members = Members::default();
    members.bootstrap(seeds);
    // Nothing else of the old cluster's state applies to the new one.
    let mut state = State::default();
    state.applied = Some(RESTORED_AT);
    state.membership = Some((RESTORED_AT, membership));
    state.members = members;
    state.restored_from = initial.restored_from();
    state.set_ancestors(state.restored_from.into_iter().chain(initial.earlier_ancestors()));
    state.alarms = initial.alarms().into_iter().collect();
    let auth = initial.auth();
    let has_leases_or_users = !leases.view().is_empty() || !auth.is_untouched();
    state.lease_index = has_leases_or_users.then_some(RESTORED_AT.index);
    state.quotas = initial.quotas();
    // Releases that do not know users, privileges or quotas must not join.
    let for_quotas =
        if state.quotas.is_empty() { 0 } else { cluster_version::of_command(CommandKind::Quota) };
    state.cluster_version = cluster_version::of_auth_state(&auth).max(for_quotas);
    if state.cluster_version > 0 {
        state.first_version = cluster_version::first_version(state.cluster_version).into();
    }
    let revisions = Revisions { revision, compact_revision, deletions_after: compact_revision };
    let state = state.encode();
    let leases = leases.view();
    Ok((revisions, Contents { position: RESTORED_AT, state, leases, auth }))
}

/// The leases as granted at the start of the log: an index of the old cluster's log could occur again in the new one.
fn table_of(leases: &[InitialLease]) -> Table {
    let mut table = Table::new();
    for InitialLease { id, ttl, remaining } in leases {
        table.grant(*id, *ttl, RESTORED_AT.index).expect("no two leases have the same id");
        table.checkpoint(*id, RESTORED_AT.index, *remaining);
    }
    table
}

pub(super) fn initial_leases(table: &Table) -> Vec<InitialLease> {
    let view = table.view();
    let leases = view.iter();
    leases.map(|(id, it)| InitialLease { id, ttl: it.ttl, remaining: it.remaining }).collect()
}

impl BackupFile {
    /// Writes the initial state of a new cluster as the only checkpoint in a member's directory. Durable on return.
    pub fn bootstrap(
        &self,
        disk: Arc<dyn Disk>,
        member_dir: &Path,
        new_cluster: Bootstrap,
    ) -> Result<CheckpointInfo, CheckpointError> {
        bootstrap(self, disk, member_dir, new_cluster)
    }
}

impl InitialState for BackupFile {
    fn path(&self) -> &Path {
        self.file_path()
    }

    fn revision(&self) -> i64 {
        self.header.revision
    }

    fn compact_revision(&self) -> i64 {
        self.header.compact_revision
    }

    fn leases(&self) -> Vec<InitialLease> {
        initial_leases(&self.leases)
    }

    fn auth(&self) -> Arc<AuthState> {
        self.auth.clone()
    }

    fn quotas(&self) -> Quotas {
        State::decode(&self.header.state).map(|state| state.quotas).unwrap_or_default()
    }

    fn restored_from(&self) -> Option<RestoredFrom> {
        let cluster = BackupMetadata::decode(&self.header.state)?.cluster;
        let history = State::decode(&self.header.state).ok()?.history;
        let index = self.header.position.index;
        (cluster != ClusterId::default()).then_some(RestoredFrom { cluster, history, index })
    }

    fn earlier_ancestors(&self) -> Vec<RestoredFrom> {
        let state = State::decode(&self.header.state).ok().zip(self.restored_from());
        state.map(|(state, source)| state.ancestors(source.cluster)).unwrap_or_default()
    }

    fn time_marks(&self) -> Vec<TimeMark> {
        BackupMetadata::decode(&self.header.state).unwrap_or_default().time_marks
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        let mut scanner = self.scanner()?;
        Ok(Box::new(iter::from_fn(move || scanner.next_block().transpose())))
    }
}
