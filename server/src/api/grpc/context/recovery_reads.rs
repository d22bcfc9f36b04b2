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
//! A joining member that has none of the cluster's data has nothing to fall back to. Its calls wait before they reach a handler
//! (`dispatch/starting.rs`).

use std::time::Duration;

use kvorum_consensus::ReadBarrierError;
use kvorum_proto::errors::EtcdError;
use tokio::time::timeout;
use tracing::warn;

use super::shared::Context;
use crate::api::errors::CallError;

/// The longest wait for a quorum. It leaves half of etcdctl's default timeout for the read itself.
const QUORUM_WAIT_MAX: Duration = Duration::from_millis(2500);

/// Election timeouts that a member gets after its start to find a leader. Until then, a missing leader does not show that the
/// quorum is lost.
const START_ELECTION_TIMEOUTS: u32 = 3;

/// How recent this member's state is known to be.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Freshness {
    /// The state has every write that was acknowledged before the call.
    Linearizable,
    /// No quorum has answered, so the state may lack acknowledged writes.
    MayBeStale,
}

impl Context {
    /// Takes a read barrier if a quorum answers. A member that has a quorum but cannot apply its writes in time returns an error.
    pub(crate) async fn admit_recovery_read(&self) -> Result<Freshness, CallError> {
        if !self.is_without_leader() {
            match self.member.0.read_barrier_within(QUORUM_WAIT_MAX).await {
                Ok(()) => return Ok(Freshness::Linearizable),
                Err(error) => {
                    self.telemetry.metrics.events.count_read_failed(error);
                    if error != ReadBarrierError::Timeout {
                        return Err(error.into());
                    }
                }
            }
        }
        // A member that has deleted its state to make space for a snapshot has nothing to fall back to.
        if self.member.0.reader().store().is_discarded() {
            return Err(EtcdError::NoLeader.into());
        }
        if let Some(suppressed) = self.telemetry.warnings.pass("read without a quorum") {
            warn!(
                member = %self.member_id,
                revision = self.reader().revision(),
                suppressed,
                "no quorum answers, so a backup or a hash is made from this member's own state and may lack the latest \
                 writes; prefer a member that has a quorum"
            );
        }
        Ok(Freshness::MayBeStale)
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
