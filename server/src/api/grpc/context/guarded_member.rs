//! The member as the services see it: whatever reads or changes data takes a permit.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_consensus::{
    Backup, BackupError, BackupOptions, FatalError, Leadership, LeaseError, MemberChange,
    MemberChangeError, ReadBarrierError, Reconfiguration, Status, TimeToLive, TransferError,
};
use kvorum_machine::quota::Quotas;
use kvorum_machine::{Alarm, AuthReader, BackupBase, MachineReader, Member};
use kvorum_mvcc::{
    DefragmentationStatus, RangeOptions, Read, ReadError, Sizes, StoreReader, UnpausedMaintenance,
};
use kvorum_peer::{CoreMember, PeerTransport};
use kvorum_policy::catch_up;
use kvorum_proto::admin::{CompareResponse, UserLeases};
use kvorum_types::{KeyRange, LeaseId, MemberId};
use tokio::sync::watch;

use super::permit::Permit;
use crate::config::MemberConfig;
use crate::limits::leases;
use crate::tasks::corruption;

/// The member, which only the files of this folder can take out.
#[derive(Clone)]
pub(crate) struct GuardedMember(pub(super) CoreMember);

/// Facts that anybody may know, and health checks.
impl GuardedMember {
    pub(crate) fn status(&self) -> Status {
        self.0.status()
    }

    pub(crate) fn watch_status(&self) -> watch::Receiver<Leadership> {
        self.0.watch_status()
    }

    pub(crate) fn leaderless_time(&self) -> Option<Duration> {
        self.0.leaderless_time()
    }

    pub(crate) fn wait_reason(&self) -> Option<String> {
        self.0.wait_reason()
    }

    pub(crate) fn has_witness(&self) -> bool {
        self.0.witness().is_some_and(|state| state.has_vote)
    }

    pub(crate) fn tls_wait(&self) -> Option<String> {
        self.0.tls_wait()
    }

    pub(crate) fn voters(&self) -> Vec<BTreeSet<MemberId>> {
        self.0.voters()
    }

    pub(crate) fn reachable(&self) -> Vec<MemberId> {
        self.0.reachable()
    }

    /// The last log index that another member is known to hold, or was a moment ago.
    pub(crate) fn held_by(&self, id: MemberId) -> Option<u64> {
        self.0.held_by(id)
    }

    pub(crate) fn full_disks(&self) -> BTreeSet<MemberId> {
        self.0.full_disks()
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.0.has_caught_up()
    }

    pub(crate) fn catch_up_position(&self) -> catch_up::Position {
        self.0.catch_up_position()
    }

    pub(crate) async fn caught_up(&self) -> Result<(), ReadBarrierError> {
        self.0.caught_up().await
    }

    pub(crate) fn is_spare(&self) -> bool {
        self.0.is_spare()
    }

    /// The reason why a member of an automatic restore serves no client yet.
    pub(crate) fn restore_wait(&self) -> Option<String> {
        self.0.restore_wait()
    }

    pub(crate) fn has_vote(&self) -> bool {
        self.0.has_vote()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.0.is_stopped()
    }

    pub(crate) fn fail(&self, error: FatalError) {
        self.0.fail(error);
    }

    /// Reads a key and drops it.
    pub(crate) fn check_read(&self) -> Result<(), ReadError> {
        let options = RangeOptions { limit: 1, keys_only: true, count: false };
        self.0.reader().store().view().range(&KeyRange::all(), 0, &options).map(drop)
    }
}

/// Data, and everything that changes the cluster. [`Context`](super::Context) has views and proposals.
impl GuardedMember {
    /// The store, for estimates of the memory that a request needs.
    pub(crate) fn store(&self, _: &Permit) -> &StoreReader {
        self.0.reader().store()
    }

    /// Renews a lease. Returns its TTL in seconds, 0 if it does not exist.
    pub(crate) async fn keep_alive(&self, _: &Permit, id: LeaseId) -> Result<i64, LeaseError> {
        self.0.keep_alive(id).await
    }

    /// Renews a lease if that is possible without waiting.
    pub(crate) fn keep_alive_now(&self, _: &Permit, id: LeaseId) -> Option<i64> {
        self.0.keep_alive_now(id)
    }

    pub(crate) async fn time_to_live(
        &self,
        _: &Permit,
        id: LeaseId,
    ) -> Result<Option<TimeToLive>, LeaseError> {
        self.0.time_to_live(id).await
    }

    /// All leases, sorted by expiry on the leader.
    pub(crate) fn leases(&self, _: &Permit) -> Vec<LeaseId> {
        self.0.leases()
    }

    pub(crate) fn quotas(&self, _: &Permit) -> Quotas {
        self.0.reader().quotas()
    }

    pub(crate) fn has_lease(&self, _: &Permit, id: LeaseId) -> bool {
        self.0.reader().leases().get(id).is_some()
    }

    pub(crate) async fn backup(
        &self,
        _: &Permit,
        auth_state: BackupOptions,
    ) -> Result<Backup, BackupError> {
        self.0.backup(auth_state).await
    }

    /// True if a backup is of this cluster, or of one from which this cluster was restored or forced.
    pub(crate) async fn descends_from(
        &self,
        _: &Permit,
        backup: &BackupBase,
    ) -> Result<bool, BackupError> {
        Ok(backup.is_ancestor_of(&self.0.pin().await?, self.0.status().cluster))
    }

    /// Compares the data of all members.
    pub(crate) async fn compare(
        &self,
        _: &Permit,
        transport: &PeerTransport,
    ) -> Option<CompareResponse> {
        corruption::compare(&self.0, transport).await
    }

    /// The number of leases that a user has.
    pub(crate) fn lease_count_of(&self, _: &Permit, user: &str) -> u64 {
        self.0.reader().leases().count_of(user)
    }

    /// The leases of each user.
    pub(crate) fn leases_by_user(&self, _: &Permit, config: &MemberConfig) -> Vec<UserLeases> {
        leases::by_user(config, self.0.reader())
    }

    pub(crate) async fn transfer_leadership(
        &self,
        _: &Permit,
        to: MemberId,
    ) -> Result<(), TransferError> {
        self.0.transfer_leadership(Some(to)).await
    }

    pub(crate) async fn change_members(
        &self,
        permit: &Permit,
        change: MemberChange,
        policy: Reconfiguration,
    ) -> Result<Vec<Member>, MemberChangeError> {
        self.0.change_members_for(permit.sender(), change, policy).await
    }
}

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
