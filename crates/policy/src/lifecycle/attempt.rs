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
//! A member may give the attempt up only if its own log has no write of a client. Such a write comes after the entry that gives a
//! majority its votes. The member then needs proof that the others cannot go on either; [`Part`] says which.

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
    /// This member's part, by the newest configuration in its log.
    pub part: Part,
    /// The number of learners that have caught up. Only the leader knows that.
    pub caught_up_count: usize,
    /// The answer of each other initial member.
    pub peers: Vec<AttemptPeer>,
}

/// A member's part in an attempt.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Part {
    /// Entries can be committed without this member, so its log may be behind. It gives up only if every other initial member
    /// answers, and none of them can continue: an unresponsive one may be about to promote it.
    Dispensable,
    /// It is one of at most two voters, so no entry is committed without it. It gives up if the other voter has lost its data.
    Indispensable {
        /// True if the other voter has just answered that it is empty, or has another cluster.
        has_lost_partner: bool,
    },
    /// Its log gives a majority its votes, and may have writes of clients. It never gives up.
    #[default]
    Majority,
}

/// The answer of an initial member to a member of an attempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AttemptPeer {
    /// It has no data.
    Empty,
    /// It is a [`Part::Dispensable`] member of an attempt.
    Learner,
    /// It has the data of another cluster.
    OtherCluster,
    /// It continues this cluster, or has not answered.
    MayContinue,
}

impl Part {
    /// The step of a member that has to exit for any reason. Data without a write of a client is not worth keeping, for example
    /// as `removed` or `outdated`. It would only block the next attempt, because no restore begins while a member has data.
    pub(super) fn decide_at_exit(self) -> Action {
        match self {
            Part::Dispensable | Part::Indispensable { .. } => Action::Exit(Exit::AttemptLost),
            Part::Majority => Action::Continue,
        }
    }
}

impl Attempt {
    pub(super) fn decide(&self) -> Action {
        let is_lost = match self.part {
            // The old cluster has come back, and the others have joined that one.
            _ if self.must_take_over => self.peers.contains(&AttemptPeer::OtherCluster),
            Part::Dispensable => !self.peers.contains(&AttemptPeer::MayContinue),
            Part::Indispensable { has_lost_partner } => has_lost_partner,
            Part::Majority => false,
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
