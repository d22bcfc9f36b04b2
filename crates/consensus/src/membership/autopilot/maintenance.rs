//! The leader's maintenance of the members: it promotes learners while voters are missing, and removes dead members.
//!
//! [`decide`] is a function of the [`Facts`]. The task gathers them, and carries one action out at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::Member;
use kvorum_policy::membership::maintenance::{Action, Facts, Listed, decide};
use kvorum_policy::membership::placement::{Spare, best_spare};
use kvorum_policy::membership::scale_down::Step;
use kvorum_policy::membership::{Downtime, voter_count};
use kvorum_policy::witness::WITNESS;
use kvorum_types::MemberId;

use super::Pilot;
use crate::environment::{Autopilot, Decision, Environment, Observation};
use crate::membership::{MemberChange, MemberChangeError};

impl<E: Environment> Pilot<E> {
    /// Starts the tasks, if this member has autopilot.
    pub(crate) fn spawn(self: &Arc<Self>) {
        let Some(autopilot) = &self.raft.settings.autopilot else { return };
        self.raft.spawn(self.clone().run_announcements(autopilot.clone()));
        self.raft.spawn(self.clone().remember_members(autopilot.clone()));
        self.raft.spawn(self.clone().run_maintenance(autopilot.clone()));
        self.raft.spawn(self.clone().keep_address_listed(autopilot.clone()));
        self.raft.spawn(self.clone().try_rejoining(autopilot.clone()));
    }

    pub(super) async fn run_maintenance(self: Arc<Self>, autopilot: Autopilot) {
        loop {
            self.raft.pause(self.raft.heartbeat_interval()).await;
            let scale = self.scale_if_needed().await;
            // Joins take the same lock, so that neither decides on a member list that the other is changing.
            let _turn = self.turn.lock().await;
            let members = self.raft.reader.members();
            let is_settled = self.is_settled(&members);
            let step = match &scale {
                Some(scale) => self.scale_down(scale, is_settled).await,
                None => Step::Done,
            };
            if !is_settled || matches!(step, Step::Remove(_)) {
                continue;
            }
            let mut facts = self.gather(&autopilot, &members, step);
            if let Some(action) = self.decide_with_peers(&mut facts).await {
                if let Err(error) = self.carry_out(action, &facts, &members).await {
                    tracing::debug!(?action, %error, "the members were not changed, will retry");
                }
            } else if !facts.is_scaling_down && facts.spare.is_some() {
                self.restore_spread(&autopilot).await;
            }
        }
    }

    /// True if this member leads, and every earlier change counts for the quorum.
    fn is_settled(&self, members: &[Member]) -> bool {
        let is_listed =
            |id: u64| id == WITNESS.0 || members.iter().any(|member| member.id == MemberId(id));
        self.raft.leads()
            && self.changes.committed_config().is_some_and(|it| it.voter_ids().all(is_listed))
    }

    fn gather(&self, autopilot: &Autopilot, members: &[Member], scaling: Step) -> Facts {
        let listed = |member: &Member| {
            let downtime = self.health.peer_health.downtimes.with_quorum(member.id);
            Listed {
                id: member.id,
                is_voter: !member.is_learner,
                is_unfinished: downtime.has_answered && member.client_urls.is_empty(),
                downtime: downtime.time,
            }
        };
        Facts {
            members: members.iter().map(listed).collect(),
            spare: self.spare(autopilot, members).filter(|_| !self.raft.attempt.must_take_over()),
            is_scaling_down: scaling != Step::Done,
            needs_voter: scaling == Step::AddVoter,
            voters_desired: self.voters_desired(members),
            voters_min: autopilot.voters_min,
            remove_after: autopilot.remove_after,
            election_timeout: self.raft.election_timeout(),
        }
    }

    /// The learners that have caught up, and could get a vote.
    pub(super) fn ready_learners<'a>(
        &self,
        members: &'a [Member],
    ) -> impl Iterator<Item = &'a Member> {
        // A learner publishes its client URLs through the log, and an observer declares itself before that.
        let is_ready = |member: &&Member| {
            !member.client_urls.is_empty()
                && !self.health.deployment_of(member.id).is_stopping
                && self.raft.keeps_up(member.id, self.raft.election_timeout() / 2)
        };
        members.iter().filter(|it| it.is_learner && !it.is_observer).filter(is_ready)
    }

    /// The learner that gets the next vote, if any has caught up.
    fn spare(&self, autopilot: &Autopilot, members: &[Member]) -> Option<MemberId> {
        let deployment = |member: &Member| self.health.deployment_of(member.id);
        let spare = |member: &Member| Spare {
            id: member.id,
            placement: deployment(member).placement,
            rank: self.health.candidacies.of(member.id).rank(),
        };
        let spares: Vec<Spare> = self.ready_learners(members).map(spare).collect();
        // The zone of a voter that is being replaced is free.
        let stays = |member: &&Member| {
            let downtime = self.health.peer_health.downtimes.with_quorum(member.id);
            !member.is_learner
                && !member.client_urls.is_empty()
                && downtime.time < autopilot.remove_after
        };
        let voters: Vec<_> =
            members.iter().filter(stays).map(|it| deployment(it).placement).collect();
        best_spare(&spares, &voters)
    }

    /// Decides, and asks the peers about a member before its removal. One that they have heard is not dead.
    async fn decide_with_peers(&self, facts: &mut Facts) -> Option<Action> {
        let mut asked = BTreeSet::new();
        loop {
            match decide(facts)? {
                Action::Remove { id, .. } if asked.insert(id) => {
                    let downtime = self.confirmed_downtime(id).await.time;
                    facts.members.iter_mut().find(|member| member.id == id)?.downtime = downtime;
                }
                action => return Some(action),
            }
        }
    }

    async fn carry_out(
        &self,
        action: Action,
        facts: &Facts,
        members: &[Member],
    ) -> Result<(), MemberChangeError> {
        let name = |id| members.iter().find(|it| it.id == id).map(|it| it.name.as_str());
        let report_promotion = |id: MemberId, voters: usize| {
            self.count(Decision::Promote);
            tracing::info!(
                member = %id,
                name = name(id),
                voters,
                wanted = facts.voters_desired,
                "autopilot: promoted a learner: it has caught up, and a voter was missing"
            );
        };
        match action {
            Action::Promote(id) => {
                self.changes.change_unchecked(MemberChange::Promote { id }).await?;
                report_promotion(id, facts.voter_count() + 1);
            }
            Action::Remove { id, successor, reason } => {
                match successor {
                    // One entry for both, so that a leader change cannot leave the removal without the promotion.
                    Some(successor) => {
                        self.changes.replace(&[id], MemberChange::Promote { id: successor }).await?
                    }
                    None => self.changes.change_unchecked(MemberChange::Remove { id }).await?,
                }
                self.count(Decision::Remove);
                let downtime = facts.members.iter().find(|it| it.id == id).map(|it| it.downtime);
                tracing::info!(
                    member = %id,
                    name = name(id),
                    silence = ?downtime.unwrap_or_default(),
                    reason,
                    "autopilot: removed a dead member"
                );
                if let Some(successor) = successor {
                    report_promotion(successor, facts.voter_count());
                }
            }
        }
        Ok(())
    }

    /// The number of voters that the cluster is to have.
    pub(super) fn voters_desired(&self, members: &[Member]) -> usize {
        let numbers = |of_learners: bool| {
            let group = members.iter().filter(|it| it.is_learner == of_learners && !it.is_observer);
            let number = |it: &Member| self.health.deployment_of(it.id).voters_desired;
            group.filter_map(number).collect::<Vec<_>>()
        };
        voter_count::combine(&numbers(false), &numbers(true))
    }

    /// True if this member has autopilot, and is a listed learner for which no vote is free.
    pub(crate) fn is_spare(&self) -> bool {
        let members = self.raft.reader.members();
        let voter_count = members.iter().filter(|member| !member.is_learner).count();
        self.raft.settings.autopilot.is_some()
            && members.iter().any(|member| self.raft.is_me(member.id) && member.is_learner)
            && voter_count >= self.voters_desired(&members)
    }

    /// The shortest downtime of a member that this one or any reachable peer has seen, since only this one may be cut off
    /// from it. Time without a quorum does not count.
    pub(super) async fn confirmed_downtime(&self, id: MemberId) -> Downtime {
        let others = self.health.reachable().into_iter().filter(|other| *other != id);
        let replies = self.health.probe_all(others, id).await;
        let theirs = replies.iter().filter_map(|(_, reply)| reply.unresponsive_millis).min();
        let own = self.health.peer_health.downtimes.with_quorum(id);
        let time = theirs.map_or(own.time, |millis| own.time.min(Duration::from_millis(millis)));
        Downtime { time, has_answered: own.has_answered || theirs.is_some() }
    }

    /// Counts a decision that this member has carried out.
    pub(super) fn count(&self, decision: Decision) {
        self.health.observers.report(Observation::Decided(decision));
    }
}
