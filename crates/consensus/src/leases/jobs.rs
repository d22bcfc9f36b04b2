//! Proposes the leader's decisions about leases: expiry and checkpoints, one job after the other.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Select2;

use super::LeaseContext;
use super::decisions::{Decision, Job};
use super::lease_deadlines::{LeaseDeadlines, Slot};
use crate::environment::Environment;
use crate::errors::ProposeError;
use crate::state::cost::Cost;

/// Pause after a failed job, and after one for which the disks have no space.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const FULL_DELAY: Duration = Duration::from_millis(500);

impl LeaseDeadlines {
    fn take_job(&self) -> Option<Job> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut state.slot, Slot::UnderWay) {
            Slot::Ready(job) => Some(job),
            other => {
                state.slot = other;
                None
            }
        }
    }

    /// Ends a job. The command was applied, has failed, or has an unknown outcome.
    fn finish(&self, job: &Job, outcome: Result<(), ProposeError>) {
        let mut state = self.state.lock();
        let slot = std::mem::replace(&mut state.slot, Slot::Free);
        assert!(matches!(slot, Slot::UnderWay), "a job of term {} ends without its slot", job.term);
        if state.active_term == Some(job.term)
            && let Err(error) = outcome
        {
            tracing::debug!(%error, "lease expiry or checkpoint failed, will retry");
            job.decision.reschedule(&mut state.deadlines);
        }
        drop(state);
        self.bell.ring();
    }
}

/// Proposes the jobs of the worker until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<LeaseContext<E>>) {
    let proposing = async {
        loop {
            shared.lease_deadlines.job_ready.notified().await;
            while let Some(job) = shared.lease_deadlines.take_job() {
                let proposed = propose(&shared, &job).await;
                match proposed {
                    Ok(()) => {}
                    Err(ProposeError::NoSpace) => E::sleep(FULL_DELAY).await,
                    Err(_) => E::sleep(RETRY_DELAY).await,
                }
                shared.lease_deadlines.finish(&job, proposed);
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(proposing)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

/// Proposes a job. Leases expire only once the tombstones of their keys fit on the disks: a lease may always live longer.
async fn propose<E: Environment>(shared: &LeaseContext<E>, job: &Job) -> Result<(), ProposeError> {
    let mut cost = Cost::new(&shared.reader, shared.budget.quorum_spare_bytes());
    if let Decision::Expire(leases) = &job.decision {
        leases.iter().for_each(|(id, _)| cost.add_revoke(*id));
    }
    let Some(_admitted) = shared.budget.admit(cost.bytes, 0) else {
        if let Some(suppressed) = shared.peers.warnings.pass("expiry waits") {
            tracing::warn!(
                suppressed,
                "leases do not expire: the disks have no space for the tombstones of their keys; delete keys, compact \
                 and defrag"
            );
        }
        return Err(ProposeError::NoSpace);
    };
    let (kind, request) = (job.decision.kind(), job.request.clone());
    shared.proposals.propose_as_leader(job.term, kind, request).await.map(drop)
}
