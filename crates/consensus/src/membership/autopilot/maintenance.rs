//! The leader's maintenance of the members: it promotes learners while voters are missing, and removes dead members.
//!
//! [`decide`] is a function of the [`Facts`]. The task gathers them, and carries one action out at a time.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_machine::Member;
use kvorum_types::MemberId;

use super::{PilotContext, voter_count};
use crate::environment::{Autopilot, Decision, Environment};
use crate::membership::{MemberChange, MemberChangeError, configure, reconfigure};
use crate::raft::progress;

/// The number of election timeouts after which a spare takes the vote of a member that died while it joined.
const UNFINISHED_ELECTIONS: u32 = 5;

/// The members as the leader sees them, and its limits.
struct Facts {
    members: Vec<Listed>,
    /// The best learner that has caught up.
    spare: Option<MemberId>,
    voters_wanted: usize,
    voters_min: usize,
    remove_after: Duration,
    replace_unfinished_after: Duration,
}

struct Listed {
    id: MemberId,
    is_voter: bool,
    /// True if it has run, but never caught up. It has no name yet, so no newcomer can replace it by that.
    is_unfinished: bool,
    /// The time for which it has been unresponsive while there was a quorum.
    silence: Duration,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Action {
    Promote(MemberId),
    /// Removes a dead member, and gives its vote to the `heir` in the same entry.
    Remove {
        id: MemberId,
        heir: Option<MemberId>,
        reason: &'static str,
    },
}

impl Facts {
    fn voter_count(&self) -> usize {
        self.members.iter().filter(|member| member.is_voter).count()
    }
}

/// The next change of the members, if any.
fn decide(facts: &Facts) -> Option<Action> {
    let voter_count = facts.voter_count();
    if let Some(spare) = facts.spare.filter(|_| voter_count < facts.voters_wanted) {
        return Some(Action::Promote(spare));
    }
    let may_shrink = voter_count > facts.voters_min;
    let is_surplus = may_shrink && voter_count > facts.voters_wanted;
    let is_dead = |member: &&Listed| {
        let is_replaceable = member.is_unfinished && member.is_voter && facts.spare.is_some();
        member.silence >= facts.remove_after
            || (is_replaceable && member.silence >= facts.replace_unfinished_after)
    };
    let mut dead = facts.members.iter().filter(is_dead);
    dead.find_map(|member| {
        let (heir, reason) = match facts.spare {
            _ if !member.is_voter => (None, "it has no vote"),
            Some(spare) if !is_surplus => (Some(spare), "a spare has caught up"),
            _ if may_shrink => (None, "enough voters remain"),
            _ => return None,
        };
        Some(Action::Remove { id: member.id, heir, reason })
    })
}

pub(super) async fn run<E: Environment>(shared: &PilotContext<E>, autopilot: &Autopilot) {
    loop {
        shared.pause(shared.settings.heartbeat_interval).await;
        let _turn = shared.turn.lock().await;
        let members = shared.reader.members();
        if !is_settled(shared, &members) {
            continue;
        }
        let mut facts = gather(shared, autopilot, &members);
        if let Some(action) = decide_with_peers(shared, &mut facts).await
            && let Err(error) = carry_out(shared, action, &facts, &members).await
        {
            tracing::debug!(?action, %error, "the members were not changed, will retry");
        }
    }
}

/// True if this member leads, and every earlier change counts for the quorum.
fn is_settled<E: Environment>(shared: &PilotContext<E>, members: &[Member]) -> bool {
    let is_listed = |id: u64| members.iter().any(|member| member.id == MemberId(id));
    shared.leadership.current().leader == Some(shared.settings.id)
        && configure::committed_config(shared).is_some_and(|it| it.voter_ids().all(is_listed))
}

fn gather<E: Environment>(
    shared: &PilotContext<E>,
    autopilot: &Autopilot,
    members: &[Member],
) -> Facts {
    let listed = |member: &Member| {
        let silence = shared.peer_health.silences.with_quorum(member.id);
        Listed {
            id: member.id,
            is_voter: !member.is_learner,
            is_unfinished: silence.has_answered && member.client_urls.is_empty(),
            silence: silence.time,
        }
    };
    // A learner publishes its client URLs through the log, and an observer declares itself before that.
    let within = shared.settings.election_timeout / 2;
    let learners = members.iter().filter(|it| it.is_learner && !it.is_observer);
    let ready = learners
        .filter(|it| !it.client_urls.is_empty() && progress::keeps_up(shared, it.id, within));
    Facts {
        members: members.iter().map(listed).collect(),
        spare: ready
            .map(|it| it.id)
            .max_by_key(|id| (shared.candidacies.of(*id).rank(), Reverse(*id))),
        voters_wanted: voter_count::wanted(shared, autopilot, members),
        voters_min: autopilot.voters_min,
        remove_after: autopilot.remove_after,
        replace_unfinished_after: UNFINISHED_ELECTIONS * shared.settings.election_timeout,
    }
}

/// Decides, and asks the peers about a member before its removal. One that they have heard is not dead.
async fn decide_with_peers<E: Environment>(
    shared: &PilotContext<E>,
    facts: &mut Facts,
) -> Option<Action> {
    let mut asked = BTreeSet::new();
    loop {
        match decide(facts)? {
            Action::Remove { id, .. } if asked.insert(id) => {
                let silence = shared.silence(id).await.time;
                facts.members.iter_mut().find(|member| member.id == id)?.silence = silence;
            }
            action => return Some(action),
        }
    }
}

async fn carry_out<E: Environment>(
    shared: &PilotContext<E>,
    action: Action,
    facts: &Facts,
    members: &[Member],
) -> Result<(), MemberChangeError> {
    let name = |id| members.iter().find(|it| it.id == id).map(|it| it.name.as_str());
    let report_promotion = |id: MemberId, voters: usize| {
        shared.count(Decision::Promote);
        tracing::info!(
            member = %id,
            name = name(id),
            voters,
            wanted = facts.voters_wanted,
            "autopilot: promoted a learner: it has caught up, and a voter was missing"
        );
    };
    match action {
        Action::Promote(id) => {
            reconfigure::decide(shared, MemberChange::Promote { id }).await?;
            report_promotion(id, facts.voter_count() + 1);
        }
        Action::Remove { id, heir, reason } => {
            match heir {
                Some(heir) => {
                    reconfigure::replace(shared, &[id], MemberChange::Promote { id: heir }).await?
                }
                None => reconfigure::decide(shared, MemberChange::Remove { id }).await?,
            }
            shared.count(Decision::Remove);
            let silence = facts.members.iter().find(|it| it.id == id).map(|it| it.silence);
            tracing::info!(
                member = %id,
                name = name(id),
                silence = ?silence.unwrap_or_default(),
                reason,
                "autopilot: removed a dead member"
            );
            if let Some(heir) = heir {
                report_promotion(heir, facts.voter_count());
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each member, whose id is its position: `V` is a voter, `S` a spare that has caught up, and `L` another
    /// learner. `v` and `l` are dead, and `u` is a voter that will be in a second. `j` is a voter that died while
    /// it joined.
    fn facts(letters: &str, voters_wanted: usize, voters_min: usize) -> Facts {
        let listed = |(id, letter)| Listed {
            id: MemberId(id),
            is_voter: "Vvuj".contains(letter),
            is_unfinished: letter == 'j',
            silence: Duration::from_secs(match letter {
                'v' | 'l' => 600,
                'u' => 599,
                'j' => 5,
                _ => 0,
            }),
        };
        Facts {
            members: (0..).zip(letters.chars()).map(listed).collect(),
            spare: letters.find('S').map(|at| MemberId(at as u64)),
            voters_wanted,
            voters_min,
            remove_after: Duration::from_secs(600),
            replace_unfinished_after: Duration::from_secs(5),
        }
    }

    #[test]
    fn the_action_follows_from_the_facts() {
        let promote = |id| Some(Action::Promote(MemberId(id)));
        let remove = |id, reason| Some(Action::Remove { id: MemberId(id), heir: None, reason });
        let replace = |id, heir| {
            let reason = "a spare has caught up";
            Some(Action::Remove { id: MemberId(id), heir: Some(MemberId(heir)), reason })
        };
        let cases = [
            ("no vote is free", "VVVS", 3, 3, None),
            ("a voter is missing", "VVS", 3, 3, promote(2)),
            ("the learner has not caught up", "VVL", 3, 3, None),
            ("a promotion comes before a removal", "VVvlS", 5, 3, promote(4)),
            ("the voter is not dead yet", "VVuS", 3, 3, None),
            ("too few voters would remain", "VVvL", 3, 3, None),
            ("a voter that stays shields no learner", "VVvl", 3, 3, remove(3, "it has no vote")),
            ("a spare inherits the vote", "VVvS", 3, 3, replace(2, 3)),
            ("soon from one that never caught up", "VVjS", 3, 3, replace(2, 3)),
            ("which stays without a spare", "VVVjL", 3, 3, None),
            ("also if fewer are wanted than must remain", "VVvS", 1, 3, replace(2, 3)),
            ("also if enough would remain", "VVVVvS", 5, 3, replace(4, 5)),
            ("five shrink without a spare", "VVVvv", 5, 3, remove(3, "enough voters remain")),
            ("unless five must remain", "VVVvv", 5, 5, None),
            ("a surplus vote is not inherited", "VVVvS", 3, 3, remove(3, "enough voters remain")),
        ];
        for (name, letters, wanted, min, expected) in cases {
            assert_eq!(decide(&facts(letters, wanted, min)), expected, "{name}");
        }
    }
}
