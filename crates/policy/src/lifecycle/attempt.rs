//! The members of an automatic restore, until a majority of the initial members votes.
//!
//! The member that has restored the backup starts as the only voter, and the others join it as any empty member does. This
//! cluster is an **attempt**: it serves no client and uploads nothing. So nothing is lost if it is given up, and the next
//! attempt begins with the same backup.
//!
//! ```text
//!  restore --> a majority has joined --> take the location over --> promote the learners --> serve
//!  |--- a restart of the first member discards the attempt ------|
//! ```
//!
//! A learner gives its data up only if every other initial member answers, and none of them can continue the attempt. An
//! unresponsive member may be the first one, which may be about to promote the learner.

use super::action::{Action, Exit, Wait};

/// One look of a member at its attempt.
#[derive(Clone, Debug, Default)]
pub struct Attempt {
    /// The number of voters with which the attempt ends.
    pub quorum: usize,
    /// True for the member that has restored the backup, until it has taken the location over.
    pub must_take_over: bool,
    /// The number of voters in the committed configuration. In a joint one, that of the smaller set.
    pub committed_voter_count: usize,
    /// True if this member has no vote, and its log names at most one voter. That log then has no write of a client.
    pub is_learner: bool,
    /// The number of learners that have caught up. Only the leader knows that.
    pub caught_up_count: usize,
    /// The answer of each other initial member.
    pub peers: Vec<AttemptPeer>,
}

/// The answer of an initial member to a member of an attempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AttemptPeer {
    /// It has no data.
    Empty,
    /// It is a learner of an attempt.
    Learner,
    /// It has the data of another cluster.
    OtherCluster,
    /// It continues this cluster, or has not answered.
    MayContinue,
}

impl Attempt {
    pub(super) fn decide(&self) -> Action {
        let is_lost = match self.must_take_over {
            // The old cluster has come back, and the others have joined that one.
            true => self.peers.contains(&AttemptPeer::OtherCluster),
            false => self.is_learner && !self.peers.contains(&AttemptPeer::MayContinue),
        };
        if !self.must_take_over && self.committed_voter_count >= self.quorum {
            Action::Serve
        } else if is_lost {
            Action::Exit(Exit::AttemptLost)
        } else if self.must_take_over && 1 + self.caught_up_count >= self.quorum {
            Action::TakeOver
        } else {
            Action::Wait(Wait::ForRestoreQuorum(self.quorum))
        }
    }
}
