//! Proposes the leader's decisions about leases: expiry and checkpoints, one job after the other.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Select2;

use super::LeaseContext;
use super::decisions::{Decision, Job};
use super::lease_deadlines::{LeaseDeadlines, Slot};
use crate::environment::{Environment, ProposeError};
use crate::storage::budget::Admitted;
use crate::storage::cost::Cost;

/// Pause after a failed job, and before an expiry is tried again for which the disks had no space.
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

    /// Returns leases that were not proposed to the worker.
    fn give_back(&self, term: u64, decision: &Decision) {
        let mut state = self.state.lock();
        if state.active_term == Some(term) {
            decision.reschedule(&mut state.deadlines);
        }
        drop(state);
        self.bell.ring();
    }
}

/// Expired leases whose tombstones do not fit on the disks. They are kept from the worker, so that other leases get their turn.
#[derive(Default)]
struct Postponed {
    /// Each with the term of its job.
    decisions: Vec<(u64, Decision)>,
    due_at: Duration,
}

/// Proposes the jobs of the worker until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<LeaseContext<E>>) {
    let deadlines = &shared.lease_deadlines;
    let proposing = async {
        let mut postponed = Postponed::default();
        loop {
            if shared.leadership.now() >= postponed.due_at {
                let due = postponed.decisions.drain(..);
                due.for_each(|(term, decision)| deadlines.give_back(term, &decision));
                postponed.due_at = shared.leadership.now() + FULL_DELAY;
            }
            match deadlines.take_job() {
                Some(job) => propose(&shared, job, &mut postponed).await,
                None if postponed.decisions.is_empty() => deadlines.job_ready.notified().await,
                None => drop(E::timeout(FULL_DELAY, deadlines.job_ready.notified()).await),
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(proposing)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

async fn propose<E: Environment>(shared: &LeaseContext<E>, job: Job, postponed: &mut Postponed) {
    let (job, _admitted) = admit(shared, job, postponed);
    let mut outcome = Ok(());
    if !job.decision.is_empty() {
        let kind = job.decision.kind();
        let request = job.request.clone();
        outcome = shared.proposals.propose_as_leader(job.term, kind, request).await.map(drop);
    }
    if outcome.is_err() {
        E::sleep(RETRY_DELAY).await;
    }
    shared.lease_deadlines.finish(&job, outcome);
}

/// Takes the leases out of an expiry whose tombstones do not fit: a lease may always live longer.
fn admit<'a, E: Environment>(
    shared: &'a LeaseContext<E>,
    job: Job,
    postponed: &mut Postponed,
) -> (Job, Vec<Admitted<'a>>) {
    let budget = &shared.budget;
    let mut admitted = Vec::new();
    let leases = match &job.decision {
        Decision::Expire(leases) if !budget.is_ample(budget.quorum_spare_bytes()) => leases,
        _ => return (job, admitted),
    };
    let (fitting, waiting): (Vec<_>, Vec<_>) = leases.iter().partition(|(id, _)| {
        let mut cost = Cost::new(&shared.reader, budget.quorum_spare_bytes());
        cost.add_revoke(*id);
        cost.bytes()
            .and_then(|bytes| budget.admit(bytes, 0))
            .map(|one| admitted.push(one))
            .is_some()
    });
    if !waiting.is_empty() {
        postponed.decisions.push((job.term, Decision::Expire(waiting)));
        if let Some(suppressed) = shared.peers.warnings.pass("expiry waits") {
            tracing::warn!(
                suppressed,
                "leases do not expire: the disks have no space for the tombstones of their keys; delete keys, compact \
                 and defrag"
            );
        }
    }
    (Job::new(job.term, Decision::Expire(fitting)), admitted)
}
