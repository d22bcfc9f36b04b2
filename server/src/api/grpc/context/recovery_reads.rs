//! The reads that disaster recovery needs: snapshots, hashes and `Status`.
//!
//! These reads must work without a quorum, because the last member may hold the only copy of the data. But while there is a
//! quorum, an old answer does harm: a backup would lack acknowledged writes. So they wait for the cluster first. Only if it does not
//! answer do they fall back to this member's own state, and the response says so.
//!
//! | read | waits for | without a quorum |
//! |---|---|---|
//! | snapshots, hashes | a read barrier | the response header `kvorum-may-be-stale`, and a warning in the log |
//! | `Status` | the catch-up after a start, and nothing later | an entry in `errors` |
//!
//! During a live migration the etcd acknowledges the writes, so snapshots and hashes also wait for its revision, with the same
//! fallback.
//!
//! A joining member that has none of the cluster's data has nothing to fall back to. Its calls wait before they reach a handler
//! (`dispatch/starting.rs`).

use std::time::Duration;

use kvorum_consensus::{Freshness, ReadBarrierError};
use kvorum_proto::errors::EtcdError;
use tokio::time::timeout;
use tracing::warn;

use super::shared::Context;
use crate::api::errors::CallError;

/// The longest wait for a quorum. It leaves half of etcdctl's default timeout for the read itself.
const QUORUM_WAIT_MAX: Duration = Duration::from_millis(2500);

/// The longest time that a call without a deadline waits for a starting member to catch up. Clients repeat a call that has timed out.
pub(crate) const STARTING_WAIT_MAX: Duration = Duration::from_secs(60);

/// Election timeouts that a member gets after its start to find a leader. Until then, a missing leader does not show that the
/// quorum is lost.
const START_ELECTION_TIMEOUTS: u32 = 3;

impl Context {
    /// Takes a read barrier if a quorum answers. A member that has a quorum but cannot apply its writes in time returns an error.
    pub(crate) async fn admit_recovery_read(&self) -> Result<Freshness, CallError> {
        match self.own_recovery_barrier().await? {
            Freshness::MayBeStale => {
                self.warn_without_quorum();
                Ok(Freshness::MayBeStale)
            }
            Freshness::Linearizable if self.phase().is_replaying => {
                Ok(Box::pin(self.upstream_recovery_barrier()).await)
            }
            Freshness::Linearizable => Ok(Freshness::Linearizable),
        }
    }

    /// Waits for the writes that this cluster has acknowledged.
    async fn own_recovery_barrier(&self) -> Result<Freshness, CallError> {
        if self.is_without_leader() {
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
