//! Holds back the answer to a change of members until openraft's configuration has followed it.
//!
//! An operator acts on the answer: switches a removed member off, or counts on a new one for the majority. The member that
//! was asked does the waiting, by what it knows to be committed, so the leader may change meanwhile.

use std::time::Duration;

use kvorum_types::{MemberId, Position};

use super::ChangeContext;
use super::change::MemberChange;
use super::config_diff::ConfigDiff;
use crate::environment::Environment;
use crate::peers::messages;

/// The interval for checking whether the configuration has followed.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(5);

/// The first level whose leaders give due votes.
const DUE_VOTES_LEVEL: u32 = 2;
const _: () = assert!(DUE_VOTES_LEVEL <= kvorum_machine::level::LEVEL);

/// Waits until the configuration has followed a change that this member has applied, at `position` or before.
pub(super) async fn wait<E: Environment>(
    shared: &ChangeContext<E>,
    (change, position): (&MemberChange, Position),
    is_strict: bool,
) {
    while !has_followed(shared, (change, position), is_strict) {
        E::sleep(FOLLOW_INTERVAL).await;
    }
}

/// Waits until a promoted learner has its vote, which comes late if it makes the quorum larger.
pub(super) async fn wait_for_vote<E: Environment>(shared: &ChangeContext<E>, id: MemberId) {
    while !shared.view.has_vote(id) {
        E::sleep(FOLLOW_INTERVAL).await;
    }
}

/// Waits until the others can do without this member. It may never be sent the entries that say so, and has to ask.
pub(super) async fn wait_for_release<E: Environment>(shared: &ChangeContext<E>) {
    while !shared.configure.is_released() {
        shared.peers.refusals.wake.notify_one();
        E::sleep(shared.settings.heartbeat_interval / 4).await;
    }
}

fn has_followed<E: Environment>(
    shared: &ChangeContext<E>,
    (change, position): (&MemberChange, Position),
    is_strict: bool,
) -> bool {
    // The engine's reports and the published state may each be a moment late.
    let applied =
        shared.view.applied().as_ref().map(messages::position).min(shared.reader.applied());
    if applied < Some(position) {
        return false;
    }
    let (stored, members) = (shared.view.committed_membership(), shared.reader.members());
    let membership = stored.membership();
    let diff = ConfigDiff { me: shared.settings.id.0, membership, members: &members };
    let agrees_on =
        |id: &MemberId| membership.get_node(&id.0).is_some() == diff.member(id.0).is_some();
    let are_votes_right =
        || !diff.has_removed_voter() && !is_vote_awaited(shared, &diff, is_strict);
    match change {
        MemberChange::Update { .. } => true,
        MemberChange::Add { id, is_learner: true, .. } => agrees_on(id),
        MemberChange::Add { id, .. }
        | MemberChange::Remove { id }
        | MemberChange::Promote { id } => agrees_on(id) && are_votes_right(),
    }
}

/// True if a vote is due, unless it cannot come: under an older leader, or after changes that the strict rules refuse.
fn is_vote_awaited<E: Environment>(
    shared: &ChangeContext<E>,
    diff: &ConfigDiff<'_>,
    is_strict: bool,
) -> bool {
    let leader = shared.voted_leader();
    let is_leader_older =
        leader.is_some_and(|it| shared.peers.levels.is_below(it.id, DUE_VOTES_LEVEL));
    let is_beyond_rules = || {
        let reachable = shared.peer_health.reachable();
        let responds = |id| id == diff.me || reachable.contains(&MemberId(id));
        !is_strict && diff.waiting_voters().count() > 1 && !diff.can_gain(responds)
    };
    diff.is_vote_due() && !is_leader_older && !is_beyond_rules()
}
