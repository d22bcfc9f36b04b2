//! Proposes the leader's decisions about leases: expiry and checkpoints, one job after the other.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Select2;

use super::LeaseContext;
use super::decisions::Job;
use super::lease_deadlines::{LeaseDeadlines, Slot};
use crate::environment::Environment;
use crate::errors::ProposeError;

/// Pause after a failed job.
const RETRY_DELAY: Duration = Duration::from_millis(50);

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
                let (kind, request) = (job.decision.kind(), job.request.clone());
                let proposed = shared.proposals.propose_as_leader(job.term, kind, request).await;
                if proposed.is_err() {
                    E::sleep(RETRY_DELAY).await;
                }
                shared.lease_deadlines.finish(&job, proposed.map(drop));
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(proposing)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}
