//! The status of a member, and the leader it knows.

use kvorum_types::{ClusterId, Incarnation, MemberId};

/// The current leader, as far as this member can tell.
///
/// - A leader does not count if the last confirmation by a majority is older than an election timeout, nor if this
///   follower has not heard from it for that long.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Leadership {
    /// The leader; none while there is none, or while this member cannot tell.
    pub leader: Option<MemberId>,
    /// The newest term this member has seen.
    pub term: u64,
}

/// The status of a member at one moment.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Status {
    /// The id of this member.
    pub id: MemberId,
    /// The id of its cluster.
    pub cluster: ClusterId,
    /// The number of this run of the member.
    pub incarnation: Incarnation,
    /// The current leader; see [`Leadership`].
    pub leader: Option<MemberId>,
    /// The newest term this member has seen.
    pub term: u64,
    /// The index of the newest entry in its log; none while the log is empty.
    pub last_index: Option<u64>,
    /// The index of the newest entry known to be committed. Never above `last_index`.
    pub committed_index: Option<u64>,
    /// The index of the newest applied entry. Never above `committed_index`.
    pub applied_index: Option<u64>,
    /// The index of the newest entry that this member no longer sends to others: a member that lacks it is sent a
    /// snapshot. None while there is no such entry. The log on this member's own disk may go back further, for its own
    /// use. Never above `applied_index`.
    pub purged_index: Option<u64>,
    /// True if this member leads.
    pub is_leader: bool,
    /// True if this member is a learner, which has no vote.
    pub is_learner: bool,
}
