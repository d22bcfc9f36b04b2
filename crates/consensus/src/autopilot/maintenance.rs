//! The leader's maintenance of the members: it promotes learners while voters are missing, and removes dead members.

use std::cmp::Reverse;

use kvorum_machine::Member;
use kvorum_types::MemberId;

use super::PilotContext;
use crate::environment::Environment;
use crate::members::{MemberChange, configure};
use crate::observe::Decision;
use crate::raft::progress;
use crate::settings::Autopilot;

/// The members, as the leader sees them.
struct Roster<'a> {
    autopilot: &'a Autopilot,
    voter_count: usize,
    /// The best learner that has caught up.
    spare: Option<&'a Member>,
}

impl Roster<'_> {
    fn promotion(&self) -> Option<&Member> {
        self.spare.filter(|_| self.voter_count < self.autopilot.voters)
    }

    /// The reason why the cluster can do without a dead member. None if it has to stay.
    fn removal(&self, dead: &Member) -> Option<&'static str> {
        if dead.is_learner {
            Some("it has no vote")
        } else if self.spare.is_some() {
            Some("a spare has caught up")
        } else {
            (self.voter_count > self.autopilot.voters_min).then_some("enough voters remain")
        }
    }
}

pub(super) async fn run<E: Environment>(shared: &PilotContext<E>, autopilot: &Autopilot) {
    loop {
        shared.pause(shared.settings.heartbeat_interval).await;
        let _turn = shared.turn.lock().await;
        let members = shared.reader.members();
        let is_dead = |member: &&Member| {
            shared.peer_health.silences.with_quorum(member.id).time >= autopilot.remove_after
        };
        let dead: Vec<&Member> = members.iter().filter(is_dead).collect();
        if !is_settled(shared, &members) {
            continue;
        }
        let voter_count = members.iter().filter(|member| !member.is_learner).count();
        let roster = Roster { autopilot, voter_count, spare: spare(shared, &members) };
        match roster.promotion() {
            Some(learner) => promote(shared, &roster, learner).await,
            None => remove_one(shared, &roster, &dead).await,
        }
    }
}

/// True if this member leads, and every earlier change counts for the quorum.
fn is_settled<E: Environment>(shared: &PilotContext<E>, members: &[Member]) -> bool {
    let is_listed = |id: u64| members.iter().any(|member| member.id == MemberId(id));
    shared.leadership.current().leader == Some(shared.settings.id)
        && configure::committed_config(shared).is_some_and(|it| it.voter_ids().all(is_listed))
}

/// A learner publishes its client URLs through the log, and an observer declares itself before that.
fn spare<'a, E: Environment>(
    shared: &PilotContext<E>,
    members: &'a [Member],
) -> Option<&'a Member> {
    let within = shared.settings.election_timeout / 2;
    let learners = members.iter().filter(|it| it.is_learner && !it.is_observer);
    let ready = learners
        .filter(|it| !it.client_urls.is_empty() && progress::keeps_up(shared, it.id, within));
    ready.max_by_key(|it| (shared.candidacies.of(it.id).rank(), Reverse(it.id)))
}

async fn promote<E: Environment>(shared: &PilotContext<E>, roster: &Roster<'_>, learner: &Member) {
    match shared.carry_out(Decision::Promote, MemberChange::Promote { id: learner.id }).await {
        Ok(()) => tracing::info!(
            member = %learner.id,
            name = learner.name,
            voters = roster.voter_count + 1,
            wanted = roster.autopilot.voters,
            "autopilot: promoted a learner: it has caught up, and a voter was missing"
        ),
        Err(error) => tracing::debug!(%error, "the learner was not promoted, will retry"),
    }
}

async fn remove_one<E: Environment>(
    shared: &PilotContext<E>,
    roster: &Roster<'_>,
    dead: &[&Member],
) {
    for member in dead {
        let Some(reason) = roster.removal(member) else { continue };
        let silence = shared.silence(member.id).await.time;
        if silence < roster.autopilot.remove_after {
            continue;
        }
        return match shared
            .carry_out(Decision::Remove, MemberChange::Remove { id: member.id })
            .await
        {
            Ok(()) => tracing::info!(
                member = %member.id,
                name = member.name,
                ?silence,
                reason,
                "autopilot: removed a dead member"
            ),
            Err(error) => tracing::debug!(%error, "the dead member was not removed, will retry"),
        };
    }
}
