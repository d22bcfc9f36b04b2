//! Holds back the answer to a change of members until openraft's configuration has followed it.
//!
//! An operator acts on the answer: switches a removed member off, or counts on a new one for the majority. The member that
//! was asked does the waiting, by what it knows to be committed, so the leader may change meanwhile.

use std::time::Duration;

use kvorum_policy::membership::configuration::ConfigDiff;
use kvorum_types::{MemberId, Position};

use super::Changes;
use super::change::MemberChange;
use crate::environment::Environment;
use crate::peers::messages;

/// The interval for checking whether the configuration has followed.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(5);

impl<E: Environment> Changes<E> {
    /// Waits until the configuration has followed a change that this member has applied, at `position` or before.
    pub(super) async fn wait_until_followed(
        &self,
        change: &MemberChange,
        position: Position,
        is_strict: bool,
    ) {
        while !self.has_followed(change, position, is_strict) {
            E::sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// Waits until a promoted learner has its vote, which comes late if it makes the quorum larger.
    pub(super) async fn wait_for_vote(&self, id: MemberId) {
        while !self.raft.has_vote(id) {
            E::sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// Waits until the others can do without this member. It may never be sent the entries that say so, and has to ask.
    pub(super) async fn wait_for_release(&self) {
        while !self.configure.is_released() {
            self.raft.peers.refusals.wake.notify_one();
            E::sleep(self.raft.heartbeat_interval() / 4).await;
        }
    }

    fn has_followed(&self, change: &MemberChange, position: Position, is_strict: bool) -> bool {
        // Raft's reports and the published state may each be a moment late.
        let reported = self.raft.reported_applied().as_ref().map(messages::position);
        if reported.min(self.raft.reader.applied()) < Some(position) {
            return false;
        }
        let diff = self.config_diff(&self.raft.committed_membership());
        let agrees_on =
            |id: &MemberId| diff.nodes.contains_key(&id.0) == diff.member(id.0).is_some();
        let are_votes_right =
            || !diff.has_removed_voter() && !self.is_vote_awaited(&diff, is_strict);
        match change {
            MemberChange::Update { .. } => true,
            MemberChange::Add { id, is_learner: true, .. } => agrees_on(id),
            MemberChange::Add { id, .. }
            | MemberChange::Remove { id }
            | MemberChange::Promote { id } => agrees_on(id) && are_votes_right(),
        }
    }

    /// True if a vote is due, unless it cannot come after changes that the strict rules refuse.
    fn is_vote_awaited(&self, diff: &ConfigDiff, is_strict: bool) -> bool {
        let is_beyond_rules = || {
            let reachable = self.health.reachable();
            let responds = |id| id == diff.me || reachable.contains(&MemberId(id));
            !is_strict && diff.waiting_voters().count() > 1 && !diff.can_gain(responds)
        };
        diff.is_vote_due() && !is_beyond_rules()
    }
}
