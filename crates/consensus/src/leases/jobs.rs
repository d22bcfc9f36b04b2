//! Proposes the leader's decisions about leases: expiry and checkpoints, one job after the other.

use std::sync::Arc;
use std::time::Duration;

use kvorum_types::LeaseId;

use super::Leases;
use super::lease_deadlines::{Decision, Job, LeaseDeadlines, Slot};
use crate::environment::{Environment, ProposeError};
use crate::storage::budget::Admitted;
use crate::storage::cost::Cost;
use crate::writes::Sender;

/// Pause after a failed job, and before an expiry is tried again for which the disks had no space.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const FULL_DELAY: Duration = Duration::from_millis(500);

impl LeaseDeadlines {
    fn take_job(&self) -> Option<Job> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut state.slot, Slot::InFlight) {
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
        assert!(matches!(slot, Slot::InFlight), "a job of term {} ends without its slot", job.term);
        if state.active_term == Some(job.term)
            && let Err(error) = outcome
        {
            tracing::debug!(%error, "lease expiry or checkpoint failed, will retry");
            job.decision.reschedule(&mut state.deadlines);
        }
        drop(state);
        self.notifier.notify();
    }

    /// Records expired leases whose revocation has to wait for disk space.
    fn record_lack_of_space(&self, term: u64, leases: &[(LeaseId, u64)]) {
        let mut state = self.state.lock();
        if state.active_term == Some(term) {
            // Checked under the lock, so that the event of a revocation cannot be missed.
            let view = self.reader.leases();
            let exists = |(id, granted): &&(LeaseId, u64)| {
                view.get(*id).is_some_and(|lease| lease.granted == *granted)
            };
            state.awaiting_space.extend(leases.iter().filter(exists).map(|(id, _)| *id));
        }
    }

    /// Returns leases that were not proposed to the worker.
    fn give_back(&self, term: u64, decision: &Decision) {
        let mut state = self.state.lock();
        if state.active_term == Some(term) {
            decision.reschedule(&mut state.deadlines);
        }
        drop(state);
        self.notifier.notify();
    }
}

/// Expired leases whose tombstones do not fit on the disks. They are withheld from the worker, so that other leases get their turn.
#[derive(Default)]
struct Postponed {
    /// Each with the term of its job.
    decisions: Vec<(u64, Decision)>,
    due_at: Duration,
}

impl<E: Environment> Leases<E> {
    /// Proposes the jobs of the worker until the member stops.
    pub(crate) async fn run_jobs(self: Arc<Self>) {
        let deadlines = &self.deadlines;
        let mut postponed = Postponed::default();
        loop {
            if self.raft.now() >= postponed.due_at {
                let due = postponed.decisions.drain(..);
                due.for_each(|(term, decision)| deadlines.give_back(term, &decision));
                postponed.due_at = self.raft.now() + FULL_DELAY;
            }
            match deadlines.take_job() {
                Some(job) => self.propose(job, &mut postponed).await,
                None if postponed.decisions.is_empty() => deadlines.job_ready.notified().await,
                None => drop(E::timeout(FULL_DELAY, deadlines.job_ready.notified()).await),
            }
        }
    }

    async fn propose(&self, job: Job, postponed: &mut Postponed) {
        let (job, _admitted) = self.admit(job, postponed);
        let mut outcome = Ok(());
        if !job.decision.is_empty() {
            let kind = job.decision.kind();
            let request = job.request.clone();
            let proposing =
                self.proposals.propose_as_leader(job.term, Sender::Member, kind, request);
            outcome = proposing.await.map(drop);
        }
        if let (Err(ProposeError::NoSpace), Decision::Expire(leases)) = (&outcome, &job.decision) {
            self.deadlines.record_lack_of_space(job.term, leases);
        }
        if outcome.is_err() {
            E::sleep(RETRY_DELAY).await;
        }
        self.deadlines.finish(&job, outcome);
    }

    /// Postpones the expiry of leases whose tombstones do not fit. That is safe: a lease may always outlive its TTL.
    fn admit(&self, job: Job, postponed: &mut Postponed) -> (Job, Vec<Admitted<'_>>) {
        let budget = &self.budget;
        let mut admitted = Vec::new();
        let leases = match &job.decision {
            Decision::Expire(leases) if !budget.is_ample(budget.quorum_spare_bytes()) => leases,
            _ => return (job, admitted),
        };
        let (fitting, waiting): (Vec<_>, Vec<_>) = leases.iter().partition(|(id, _)| {
            let mut cost = Cost::new(&self.raft.reader, budget.quorum_spare_bytes());
            cost.add_revoke(*id);
            let share = cost.bytes().and_then(|bytes| budget.admit(bytes, 0));
            share.map(|share| admitted.push(share)).is_some()
        });
        if !waiting.is_empty() {
            self.deadlines.record_lack_of_space(job.term, &waiting);
            postponed.decisions.push((job.term, Decision::Expire(waiting)));
            if let Some(suppressed) = self.raft.may_warn("expiry waits") {
                tracing::warn!(
                    suppressed,
                    "leases do not expire: the disks have no space for the tombstones of their keys; delete keys, compact \
                     and defrag"
                );
            }
        }
        (Job::new(job.term, Decision::Expire(fitting)), admitted)
    }
}
