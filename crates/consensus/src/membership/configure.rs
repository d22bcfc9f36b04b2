//! The leader's task that keeps openraft's configuration in line with the members: it takes the steps of [`ConfigDiff`].

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_machine as machine;
use kvorum_policy::membership::configuration::{ConfigDiff, Step};
use kvorum_policy::witness::WITNESS;
use kvorum_proto::entry::{CommandKind, MemberPromote};
use kvorum_types::MemberId;
use openraft::entry::RaftPayload;
use openraft::{ChangeMembers, Precondition};
use prost::Message;
use tokio::sync::{Mutex, MutexGuard, Notify};

use super::Changes;
use crate::environment::Environment;
use crate::peers::messages::{Membership, Node, Payload, StoredMembership, membership};
use crate::writes::Sender;

/// Wakes the task that changes the configuration, and serializes membership changes.
#[derive(Default)]
pub(crate) struct Configure {
    wake: Notify,
    one_at_a_time: Mutex<()>,
    /// Number of membership changes that were requested from this member and are not answered yet.
    unanswered: AtomicUsize,
    /// True once this member is removed, and the others can do without it.
    is_released: AtomicBool,
}

/// Guard for a requested membership change. Held until the change is answered.
pub(crate) struct PendingChange<'a>(&'a Configure);

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        self.0.unanswered.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Configure {
    /// Reports that the members have changed.
    pub(crate) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Locks out other membership changes. Held while a change is checked and appended to the log, so that the next one
    /// is checked against its result; and during a step, so that no step follows members that are outdated.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, ()> {
        self.one_at_a_time.lock().await
    }

    /// Registers a requested membership change. The guard is to be held until the change is answered.
    pub(crate) fn register_change(&self) -> PendingChange<'_> {
        self.unanswered.fetch_add(1, Ordering::AcqRel);
        PendingChange(self)
    }

    /// Records that this member is removed, and that the others can do without it.
    pub(crate) fn release(&self) {
        self.is_released.store(true, Ordering::Release);
    }

    pub(crate) fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Acquire)
    }

    /// True if every membership change requested from this member is answered.
    pub(crate) fn has_answered_all(&self) -> bool {
        self.unanswered.load(Ordering::Acquire) == 0
    }
}

impl<E: Environment> Changes<E> {
    /// Runs until the member stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut kept_up = BTreeMap::new();
        loop {
            let called = Box::pin(self.configure.wake.notified());
            drop(E::timeout(self.raft.interval(self.raft.heartbeat_interval()), called).await);
            while self.take_next_step().await {}
            if self.raft.settings.auto_promote && self.raft.settings.autopilot.is_none() {
                self.promote(&mut kept_up).await;
            }
        }
    }

    /// openraft's configuration, if this member leads and may change it now.
    pub(crate) fn committed_config(&self) -> Option<Arc<StoredMembership>> {
        self.current_term()?;
        self.raft.settled_membership()
    }

    /// Takes the next step. False if there is none, or if it is not possible now.
    async fn take_next_step(&self) -> bool {
        let _turn = self.configure.lock().await;
        let Some(stored) = self.committed_config() else { return false };
        let within = self.raft.election_timeout();
        let is_heard = |id| match MemberId(id) {
            WITNESS => self.holds_witness(),
            id => self.raft.is_heard(id, within),
        };
        let next = self.config_diff(&stored).step(is_heard, |id| self.keeps_up(id));
        let Some(step) = next else { return false };
        tracing::info!("{step}");
        let taken = E::timeout(self.step_time_max(), Box::pin(self.take_step(&stored, step))).await;
        if let Ok(Err(error)) = &taken {
            let error = error.to_string();
            tracing::debug!(error, "cannot change the Raft configuration now, will retry");
        }
        // The change is committed. The metrics may show it a moment later.
        matches!(taken, Ok(Ok(())))
    }

    /// Compares a Raft configuration with the members.
    pub(super) fn config_diff(&self, stored: &StoredMembership) -> ConfigDiff {
        let nodes = membership::members(stored.membership());
        ConfigDiff {
            me: self.raft.id.0,
            members: self.raft.member_facts(),
            nodes: nodes.map(|(id, node)| (*id, node.peer_urls.clone())).collect(),
            voters: stored.voter_ids().collect(),
            is_joint: stored.membership().get_joint_config().len() > 1,
            witness_change: self.witness.change(membership::witness(stored.membership())),
        }
    }

    fn holds_witness(&self) -> bool {
        self.raft.witness.stand_in() == Some(self.raft.id)
    }

    /// True for a member that can be counted on for a majority: it has all entries from an election timeout ago.
    fn keeps_up(&self, id: u64) -> bool {
        self.raft.keeps_up(MemberId(id), self.raft.election_timeout())
    }

    /// Asks the other voters now, and returns true if those that respond are a majority after the step. A voter that responded
    /// a moment ago may be gone.
    async fn keeps_quorum(&self, stored: &StoredMembership, step: &Step) -> bool {
        let diff = self.config_diff(stored);
        let changed = match *step {
            Step::Remove(id) if diff.is_voter(id) => id,
            Step::Promote(id) if !self.keeps_up(id) => id,
            _ => return true,
        };
        let others =
            stored.voter_ids().filter(|other| ![changed, diff.me, WITNESS.0].contains(other));
        let answers = self.health.uptimes(&others.map(MemberId).collect::<Vec<_>>()).await;
        let responds = |other| match MemberId(other) {
            WITNESS => self.holds_witness(),
            other => self.raft.is_me(other) || answers.contains_key(&other),
        };
        if diff.is_voter(changed) {
            diff.can_lose(changed, responds)
        } else {
            diff.can_gain(responds)
        }
    }

    /// Takes a step, and waits until it is committed. An error is only logged: the next comparison finds the step again.
    async fn take_step(
        &self,
        stored: &StoredMembership,
        step: Step,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        // A configuration takes effect when it is appended. Without a live quorum it could be neither committed nor undone.
        if !self.keeps_quorum(stored, &step).await {
            return Err("too few of the other voters respond".into());
        }
        let mut voters: BTreeSet<u64> = stored.voter_ids().collect();
        let mut nodes: BTreeMap<_, _> = stored.nodes().map(|(id, it)| (*id, it.clone())).collect();
        match step.clone() {
            Step::TransferLeadership => return Ok(self.elections.transfer(None).await?),
            Step::Finish => {
                // An empty change makes openraft leave the joint configuration.
                let none = ChangeMembers::AddVoterIds(BTreeSet::new());
                return Ok(self.raft.openraft.change_membership(none, false).await.map(drop)?);
            }
            Step::UpdateUrls(id, peer_urls) => {
                let node = Node { peer_urls, ..nodes.remove(&id).unwrap_or_default() };
                let moved = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
                return Ok(self.raft.openraft.change_membership(moved, false).await.map(drop)?);
            }
            Step::Remove(id) => {
                voters.remove(&id);
                nodes.remove(&id);
            }
            Step::Add(id, peer_urls) => nodes.entry(id).or_default().peer_urls = peer_urls,
            Step::Promote(id) => voters.extend([id]),
            Step::AddWitness => {
                let id = self.witness.proven.lock().take().ok_or("the witness was withdrawn")?;
                nodes.entry(WITNESS.0).or_default().name = id.to_string();
                voters.insert(WITNESS.0);
            }
        }
        membership::set_attempt(&mut nodes, membership::is_attempt(stored.membership()));
        // One voter changes at most, so the new configuration needs no joint one before it.
        check_step(stored.membership(), &voters, &step);
        let membership = Membership::new(vec![voters], nodes)?;
        // The step was computed from `stored`, so openraft must refuse it if the configuration has changed since.
        let unchanged =
            Precondition::LastMembershipLogId { last_membership_log_id: *stored.log_id() };
        self.raft.openraft.append_membership(membership, Payload::blank(), [unchanged]).await?;
        // In a location that ignores conditions, a former member could write a deleted record again. So there the record stays.
        if step == Step::Remove(WITNESS.0)
            && !self.raft.witness.knowledge.lock().is_location_unsafe()
            && let Some(id) = membership::witness(stored.membership())
        {
            self.witness.retire(id);
        }
        Ok(())
    }

    /// Appends the configuration that ends the attempt of an automatic restore, if this member leads and may change the
    /// configuration now. The voters stay the same. The caller repeats this until it sees that configuration committed.
    pub(crate) async fn end_attempt(&self) {
        let _turn = self.configure.lock().await;
        let Some(stored) = self.committed_config() else { return };
        let mut nodes: BTreeMap<_, _> = stored.nodes().map(|(id, it)| (*id, it.clone())).collect();
        membership::set_attempt(&mut nodes, false);
        let ending = self.raft.openraft.change_membership(ChangeMembers::SetNodes(nodes), false);
        if let Ok(Err(error)) = E::timeout(self.step_time_max(), Box::pin(ending)).await {
            let error = error.to_string();
            tracing::debug!(error, "cannot change the Raft configuration now, will retry");
        }
    }

    /// A step holds the lock, so one that cannot commit must not block membership changes for ever.
    fn step_time_max(&self) -> Duration {
        2 * (self.raft.election_timeout() + self.raft.longest_round_trip())
    }

    /// Promotes learners that have kept up with the leader for an election timeout.
    async fn promote(&self, kept_up: &mut BTreeMap<MemberId, Duration>) {
        let Some(term) = self.raft.leading_term() else { return kept_up.clear() };
        let now = self.raft.now();
        let members = self.raft.reader.members();
        let keeping_up = |member: &&machine::Member| {
            member.is_learner && !member.is_observer && self.keeps_up(member.id.0)
        };
        let since = |member: &machine::Member| kept_up.get(&member.id).copied().unwrap_or(now);
        // Rebuilt on every check, so that a learner that falls behind starts its wait again.
        *kept_up = members.iter().filter(keeping_up).map(|m| (m.id, since(m))).collect();
        let ready = kept_up.iter().find(|(_, since)| now - **since >= self.raft.election_timeout());
        let Some((id, _)) = ready else { return };
        tracing::info!(member = %id, "promoting a learner that keeps up with the leader");
        let request = MemberPromote { member_id: id.0 }.encode_to_vec().into();
        let kind = CommandKind::MemberPromote;
        let proposed = self.proposals.propose_as_leader(term, Sender::Member, kind, request).await;
        if let Err(error) = proposed {
            tracing::debug!(%error, "the learner was not promoted, will retry");
        }
        kept_up.clear();
    }
}

/// Checks that every quorum of `voters` overlaps every quorum of the configuration before the step (Raft thesis 4.1).
fn check_step(before: &Membership, voters: &BTreeSet<u64>, step: &Step) {
    assert!(before.get_joint_config().len() <= 1, "{step:?} from the joint configuration {before}");
    let changed_count = voters.symmetric_difference(&before.voter_ids().collect()).count();
    assert!(changed_count <= 1 && !voters.is_empty(), "{step:?} turns {before} into {voters:?}");
}
