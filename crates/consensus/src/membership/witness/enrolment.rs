//! The leader's task that prepares a witness, while the configuration has none.
//!
//! 1. It creates a record with a new id ([`trial`]), and names the id in its replies to probes.
//! 2. Each other voter writes that record, and reports its counter. A folder on its own disk has no such record.
//! 3. The leader writes it again. A location that is copied in one direction lacks the others' writes.
//! 4. It raises the cluster version, and hands the id to `configure`.

use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::cluster_version::WITNESS_VERSION;
use kvorum_policy::witness::{WITNESS, is_useful};
use kvorum_types::MemberId;
use kvorum_witness::{Record, Request, WitnessId};

use super::retry::Retry;
use super::{WitnessTasks, trial};
use crate::environment::{Environment, random};
use crate::raft::witness::{Fault, WitnessError};

/// The longest pause between two trials, in check intervals. A trial takes sixteen requests.
const TRIAL_INTERVALS_MAX: u32 = 8;

impl<E: Environment> WitnessTasks<E> {
    /// Runs until the member stops, or the location has ignored a condition: another trial might miss that.
    pub(super) async fn run_enrolment(self: Arc<Self>, check_interval: Duration) {
        let pause_max = TRIAL_INTERVALS_MAX * check_interval;
        let mut retry = Retry::new(self.raft.election_timeout(), pause_max);
        loop {
            self.raft.pause(self.raft.heartbeat_interval()).await;
            if !self.is_wanted() || !retry.is_due(self.raft.now()) {
                continue;
            }
            let id = WitnessId(random::<E::Runtime>().max(1));
            let result = self.enrol(id, retry.failure_count > 0, check_interval).await;
            retry.record(result.is_ok(), self.raft.now());
            if result != Ok(true) {
                self.discard(id);
            }
            if let Err(fault) = result {
                self.raft.witness.knowledge.lock().fault = Some(fault.clone());
                if fault == Fault::IgnoresConditions {
                    self.raft.witness.knowledge.lock().ban = Some(fault);
                    return;
                }
            }
        }
    }

    /// True if this member leads a configuration without a witness, and all voters ask for one.
    fn is_wanted(&self) -> bool {
        let members = self.raft.reader.members();
        let voters = || members.iter().filter(|member| !member.is_learner);
        self.raft.leading_term().is_some()
            && self.raft.is_admitted()
            && !self.raft.has_member(WITNESS)
            && is_useful(voters().count())
            && voters().all(|member| self.has_location(member.id))
    }

    /// True if `configure` has taken the record, and false if it is no longer wanted.
    async fn enrol(
        &self,
        id: WitnessId,
        is_paced: bool,
        check_interval: Duration,
    ) -> Result<bool, Fault> {
        let witness = &self.raft.witness;
        let last = self.raft.log.committed().unwrap_or_default();
        let first = Record { counter: 1, last, ..Record::default() };
        trial::create::<E::Runtime>(witness, id, first, is_paced).await?;
        let mut touched_at = None;
        loop {
            if !self.is_wanted() {
                return Ok(false);
            }
            witness.knowledge.lock().select(id);
            let is_shared = self.is_shared(id);
            if is_shared || self.time_since(touched_at).is_none_or(|ago| ago >= check_interval) {
                self.touch(id).await?;
                touched_at = Some(self.raft.now());
            }
            if is_shared && self.raise_version().await {
                return Ok(self.offer(id).await);
            }
            E::sleep(self.raft.heartbeat_interval()).await;
        }
    }

    /// True if all other voters have written the record.
    fn is_shared(&self, id: WitnessId) -> bool {
        let has_written = |member: MemberId| {
            let state = self.health.witness_state_of(member);
            self.raft.is_me(member) || state.is_some_and(|it| it.id == id.0 && it.is_usable)
        };
        self.raft.reader.members().iter().all(|it| it.is_learner || has_written(it.id))
    }

    /// Waits for the members that are too old, or do not answer. False if the witness is no longer wanted.
    async fn raise_version(&self) -> bool {
        while self.is_wanted() {
            let raised = self.writer.raise_version(WITNESS_VERSION).await;
            let fault = raised.as_ref().err().map(|error| Fault::Version(error.to_string()));
            self.raft.witness.knowledge.lock().fault = fault;
            if raised.is_ok() {
                return true;
            }
            E::sleep(self.raft.election_timeout()).await;
        }
        false
    }

    /// True if `configure` has taken the record.
    async fn offer(&self, id: WitnessId) -> bool {
        *self.proven.lock() = Some(id);
        while self.is_wanted() && self.is_shared(id) && self.proven.lock().is_some() {
            E::sleep(self.raft.heartbeat_interval()).await;
        }
        self.proven.lock().take().is_none()
    }

    pub(super) async fn touch(&self, id: WitnessId) -> Result<(), Fault> {
        match self.raft.witness.update::<E::Runtime>(id, self.raft.term(), Request::Touch).await {
            Ok(()) => Ok(()),
            Err(WitnessError::Fault(fault)) => Err(fault),
            Err(refusal) => unreachable!("a touch was refused: {refusal:?}"),
        }
    }
}
