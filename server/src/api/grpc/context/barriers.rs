//! The read barrier before the check of an administrative request, and the requests that are served without a quorum.
//!
//! A member's auth state may be old: the member may lag, have just restarted, or be cut off. So a request that needs the role `root`
//! or a privilege is checked only after a read barrier. That holds while authentication seems to be off too, because the member may
//! have missed `auth enable`. The barrier also serves the handler, which needs none of its own.
//!
//! | [`Barrier`] | waits | without a quorum, the request |
//! |---|---|---|
//! | `Required` | as long as a read | fails |
//! | `UnlessOpen` | as long as a read, and not at all if the member is open | fails |
//! | `Recovery` | 2.5 s for a quorum, and then as long as the member catches up | is served if the member is open, or its directory is gone |
//! | `Maintenance` | as long as a read, and 2.5 s if the member is open | is served if the member is open |
//! | `Diagnosis` | 0.5 s | is checked against the member's own state |
//!
//! A member is **open** if authentication is off, and its log has no change of users that is not applied.
//!
//! A member whose **directory is gone** cannot be salvaged, and its open files may be the last copy of the data. So it checks
//! snapshots and hashes against its own auth state, also with a password.
//!
//! A snapshot or a hash that is made without a quorum may lack acknowledged writes. So its response has the header
//! `kvorum-may-be-stale`, and the log gets a warning. During a live migration the etcd acknowledges the writes, so snapshots and hashes
//! also wait for its revision, with the same fallback.
//!
//! A joining member that has none of the cluster's data has nothing to fall back to. Its calls wait before they reach the barrier
//! (`dispatch/starting.rs`).

use std::pin::pin;
use std::time::Duration;

use kvorum_consensus::{Freshness, ReadBarrierError};
use kvorum_policy::catch_up::IdleTimeout;
use kvorum_proto::errors::EtcdError;
use tokio::time::timeout;
use tracing::warn;

use super::state::Context;
use crate::api::errors::CallError;

/// The longest wait for a quorum. It leaves half of etcdctl's default timeout for the request itself.
const QUORUM_WAIT_MAX: Duration = Duration::from_millis(2500);

/// The longest wait of a diagnosis, which an operator needs most when the barrier fails.
const DIAGNOSIS_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest time that a call without a deadline waits for a starting member to catch up. Clients repeat a call that has timed out.
pub(crate) const STARTING_WAIT_MAX: Duration = Duration::from_secs(60);

/// The interval at which a waiting call reads the progress of the catch-up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Election timeouts that a member gets after its start to find a leader. Until then, a missing leader does not show that the
/// quorum is lost.
const START_ELECTION_TIMEOUTS: u32 = 3;

/// The kind of read barrier that a method takes before its permission is checked.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Barrier {
    /// For requests that need the cluster anyway.
    Required,
    /// For requests that the log or their handler refuses if the member has missed `auth enable`. They keep etcd's errors in an outage.
    UnlessOpen,
    /// For snapshots and hashes: the last member may hold the only copy of the data.
    Recovery,
    /// For work on this member alone, which may be the cure for a member that lags.
    Maintenance,
    /// For reports on the cluster's health, which change nothing and have no values.
    Diagnosis,
}

impl Context {
    /// Waits until an administrative request may be checked against this member's auth state. Returns true if its response must
    /// say that the data may be stale.
    pub(crate) async fn pass(&self, barrier: Barrier) -> Result<bool, CallError> {
        match barrier {
            Barrier::UnlessOpen if self.is_open() => {}
            Barrier::Maintenance if self.is_open() => {
                if !self.try_barrier(QUORUM_WAIT_MAX).await && !self.is_open() {
                    self.read_barrier().await?;
                }
            }
            Barrier::Required | Barrier::UnlessOpen | Barrier::Maintenance => {
                self.read_barrier().await?
            }
            Barrier::Recovery => return Ok(self.recovery_barrier().await? == Freshness::MayBeStale),
            Barrier::Diagnosis => _ = self.try_barrier(DIAGNOSIS_WAIT_MAX).await,
        }
        Ok(false)
    }

    /// True if authentication is off, and nothing that this member knows of could have turned it on.
    pub(super) fn is_open(&self) -> bool {
        // In this order, because a change is published before it counts as applied.
        !self.member.0.has_unapplied_auth_change()
            && !self.reader().auth().is_enabled()
            && !self.is_unlisted()
    }

    /// True if this member's data exists only in its open files, so that stopping it for a salvage would lose the data.
    pub(crate) fn has_lost_directory(&self) -> bool {
        self.resources.storage.as_ref().is_some_and(|storage| storage.gone_dir().is_some())
    }

    /// True if a snapshot or a hash may be made without a quorum.
    fn may_recover_alone(&self) -> bool {
        let has_current_users = !self.member.0.has_unapplied_auth_change() && !self.is_unlisted();
        self.is_open() || (self.has_lost_directory() && has_current_users)
    }

    /// Takes a read barrier. False if it fails, or takes longer than `wait_max`.
    async fn try_barrier(&self, wait_max: Duration) -> bool {
        !self.is_without_leader()
            && matches!(timeout(wait_max, self.member.0.read_barrier()).await, Ok(Ok(())))
    }

    /// Takes a read barrier if a quorum answers. A member that has a quorum but cannot apply its writes in time returns an error.
    async fn recovery_barrier(&self) -> Result<Freshness, CallError> {
        match self.barrier_after_catch_up().await? {
            Freshness::MayBeStale if !self.may_recover_alone() => {
                Err(CallError::AuthStateUnconfirmed)
            }
            Freshness::MayBeStale => {
                self.warn_without_quorum();
                Ok(Freshness::MayBeStale)
            }
            Freshness::Linearizable if self.phase().is_replaying => {
                Ok(self.upstream_recovery_barrier().await)
            }
            Freshness::Linearizable => Ok(Freshness::Linearizable),
        }
    }

    /// The catch-up after a start may take longer than a barrier waits, so the barrier is repeated while the catch-up advances.
    async fn barrier_after_catch_up(&self) -> Result<Freshness, CallError> {
        let Context { member, clock, .. } = self;
        let mut idle = IdleTimeout::new(STARTING_WAIT_MAX, member.catch_up_position(), clock.now());
        let mut has_expired = || idle.has_expired(member.catch_up_position(), clock.now());
        loop {
            let mut barrier = pin!(self.own_recovery_barrier());
            let passed = loop {
                match timeout(PROGRESS_INTERVAL, barrier.as_mut()).await {
                    Ok(passed) => break passed,
                    // This dates the progress. The barrier has its own time limit.
                    Err(_) => _ = has_expired(),
                }
            };
            let is_catching_up =
                passed == Err(EtcdError::TimeoutWaitAppliedIndex.into()) && !member.has_caught_up();
            if !is_catching_up || has_expired() {
                return passed;
            }
        }
    }

    /// Waits for the writes that this cluster has acknowledged.
    async fn own_recovery_barrier(&self) -> Result<Freshness, CallError> {
        // A member without the fallback waits for the end of an election.
        if self.is_without_leader() && self.may_recover_alone() {
            let fallback = self.member.0.recovery_barrier(Duration::ZERO).await;
            return fallback.map_err(|_| EtcdError::NoLeader.into());
        }
        let barrier = self.member.0.recovery_barrier(QUORUM_WAIT_MAX).await;
        let events = &self.telemetry.metrics.events;
        match barrier {
            Ok(Freshness::Linearizable) => {}
            Ok(Freshness::MayBeStale) => events.count_read_failed(ReadBarrierError::Timeout),
            Err(error) => events.count_read_failed(error),
        }
        Ok(barrier?)
    }

    /// Waits for the writes that the etcd of a live migration has acknowledged. A replay that has stalled is no error, because
    /// that is when an operator wants a backup.
    async fn upstream_recovery_barrier(&self) -> Freshness {
        if let Ok(Ok(())) = timeout(QUORUM_WAIT_MAX, self.upstream_barrier()).await {
            return Freshness::Linearizable;
        }
        if let Some(suppressed) = self.telemetry.warnings.pass("read behind the etcd") {
            warn!(
                member = %self.member_id,
                revision = self.reader().revision(),
                suppressed,
                "the etcd of the live migration does not answer, or its writes are not replayed yet, so a backup or a hash may \
                 lack the latest writes; see `kvorum migrate status`"
            );
        }
        Freshness::MayBeStale
    }

    fn warn_without_quorum(&self) {
        if let Some(suppressed) = self.telemetry.warnings.pass("read without a quorum") {
            warn!(
                member = %self.member_id,
                revision = self.reader().revision(),
                suppressed,
                "no quorum answers, so a backup or a hash is made from this member's own state and may lack the latest \
                 writes; prefer a member that has a quorum"
            );
        }
    }

    /// Gives a member that was just started some time to catch up, so that its status does not show an old revision. etcd answers
    /// no call before that.
    pub(crate) async fn admit_status(&self) {
        if !self.member.has_caught_up() && !self.is_without_leader() {
            // If the member is still behind, its status says so.
            let _ = timeout(QUORUM_WAIT_MAX, self.member.caught_up()).await;
        }
    }

    /// True if this member knows no leader, although it has had the time to find one.
    fn is_without_leader(&self) -> bool {
        let start_time_max = START_ELECTION_TIMEOUTS * self.config.raft.election_timeout;
        let is_starting = !self.member.has_caught_up()
            && self.clock.now().saturating_sub(self.opened_at) < start_time_max;
        self.leader().is_none() && !is_starting
    }
}
