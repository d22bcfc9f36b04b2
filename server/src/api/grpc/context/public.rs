//! The part of the published state that tells nothing about keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_machine::{Alarm, AuthReader, MachineReader, Member};
use kvorum_mvcc::{DefragmentationStatus, Sizes, UnpausedMaintenance};
use kvorum_types::MemberId;

/// The last published state, without keys and leases.
#[derive(Clone, Copy)]
pub(crate) struct PublicState<'a>(pub(super) &'a MachineReader);

impl<'a> PublicState<'a> {
    /// Users, roles and permissions. Their handlers confirm the permit before they answer.
    pub(crate) fn auth(self) -> &'a AuthReader {
        self.0.auth()
    }

    /// The sizes of the store, with the leases.
    pub(crate) fn sizes(self) -> Sizes {
        self.0.sizes()
    }

    /// The bytes that are known to count against the quota.
    pub(crate) fn in_use_bytes_min(self) -> u64 {
        self.0.in_use_bytes_min()
    }

    pub(crate) fn lease_count(self) -> usize {
        self.0.leases().len()
    }

    pub(crate) fn members(self) -> Arc<Vec<Member>> {
        self.0.members()
    }

    /// The ids of removed members.
    pub(crate) fn removed(self) -> Arc<BTreeSet<MemberId>> {
        self.0.removed()
    }

    pub(crate) fn alarms(self) -> Arc<BTreeSet<Alarm>> {
        self.0.alarms()
    }

    /// The target version of a downgrade in progress.
    pub(crate) fn downgrade(self) -> Option<Arc<str>> {
        self.0.downgrade()
    }

    /// The cluster version.
    pub(crate) fn cluster_version(self) -> u32 {
        self.0.cluster_version()
    }

    pub(crate) fn revision(self) -> i64 {
        self.0.store().revision()
    }

    /// The progress of the running defragmentation. None if there is none.
    pub(crate) fn defragmentation(self) -> Option<DefragmentationStatus> {
        self.0.store().defragmentation()
    }

    /// Makes maintenance run without pauses until the result is dropped.
    pub(crate) fn unpause(self) -> UnpausedMaintenance {
        self.0.store().unpause()
    }

    /// True once the store has dropped what a compaction to this revision made due.
    pub(crate) fn is_reclaimed_up_to(self, revision: i64) -> bool {
        self.0.store().is_reclaimed_up_to(revision)
    }
}
