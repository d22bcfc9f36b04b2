//! The state of the model, and its invariants.

use kvorum_types::Position;
use kvorum_witness::{Record, Request};

pub(crate) const VOTERS_MAX: usize = 4;
const LENGTH_MAX: usize = 6;

/// The terms of a log's entries, followed by zeros.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Log(pub(crate) [u8; LENGTH_MAX]);

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Member {
    pub(crate) term: u8,
    pub(crate) log: Log,
    pub(crate) synced: usize,
    pub(crate) role: Role,
    /// A write to the record that is on its way. It outlives a timeout and a crash.
    pub(crate) in_flight: Option<Record>,
    /// An earlier write that is on its way too.
    pub(crate) delayed: Option<Record>,
    /// A write whose condition no longer holds. Only a store with a flaw can apply it.
    pub(crate) outdated: Option<Record>,
    /// The request whose answer the member waits for, and true once it is applied.
    pub(crate) awaited: Option<(Request, bool)>,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) enum Role {
    #[default]
    Follower,
    Candidate {
        vote_count: usize,
        has_witness: bool,
    },
    Leader(Leader),
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Leader {
    /// The length of the log that each voter has acknowledged.
    pub(crate) matched: [usize; VOTERS_MAX],
    /// The length that it has acknowledged for the witness.
    pub(crate) acknowledged: usize,
    pub(crate) is_holder: bool,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct State {
    pub(crate) voter_count: usize,
    pub(crate) members: [Member; VOTERS_MAX],
    pub(crate) record: Record,
    /// True while the location has no record.
    pub(crate) is_deleted: bool,
    /// The log that the leader of each term has committed.
    pub(crate) committed: [Log; LENGTH_MAX],
}

impl Log {
    pub(crate) fn len(self) -> usize {
        self.0.iter().take_while(|term| **term > 0).count()
    }

    pub(crate) fn prefix(mut self, length: usize) -> Log {
        self.0[length..].fill(0);
        self
    }

    pub(crate) fn push(&mut self, term: u8) {
        self.0[self.len()] = term;
    }

    pub(crate) fn last(self) -> Position {
        Position::new(self.0.into_iter().max().unwrap_or(0).into(), self.len() as u64)
    }

    fn contains(self, other: Log) -> bool {
        self.prefix(other.len()) == other
    }
}

impl State {
    pub(crate) fn new(voter_count: usize) -> State {
        State { voter_count, ..State::default() }
    }

    /// The majority of the members and the witness.
    pub(crate) fn quorum(&self) -> usize {
        self.voter_count / 2 + 1
    }

    pub(crate) fn has_one_leader_a_term(&self) -> bool {
        let count = |term| self.leaders().filter(|(it, _)| it.term == term).count();
        self.leaders().all(|(member, _)| count(member.term) == 1)
    }

    pub(crate) fn are_leaders_complete(&self) -> bool {
        self.leaders().all(|(member, _)| {
            self.committed[..member.term.into()].iter().all(|log| member.log.contains(*log))
        })
    }

    pub(crate) fn are_reads_fresh(&self) -> bool {
        self.leaders().all(|(member, leader)| {
            let voters = self.members[..self.voter_count].iter();
            let confirming = voters.filter(|it| it.term <= member.term).count();
            let is_confirmed = confirming + usize::from(leader.is_holder) >= self.quorum();
            let read = self.committed[usize::from(member.term)];
            !is_confirmed || read.len() == 0 || self.committed.iter().all(|log| read.contains(*log))
        })
    }

    /// True if the second term has committed an entry without the first term's leader, and on no quorum of members.
    pub(crate) fn has_failed_over(&self) -> bool {
        let [_, first, second, ..] = self.committed;
        let copies = self.members.iter().filter(|it| it.log.contains(second)).count();
        let is_replaced = self.leaders().any(|(member, _)| member.term == 1);
        is_replaced && first.len() > 0 && copies < self.quorum()
    }

    fn leaders(&self) -> impl Iterator<Item = (&Member, Leader)> {
        self.members.iter().filter_map(|member| match member.role {
            Role::Leader(leader) => Some((member, leader)),
            Role::Follower | Role::Candidate { .. } => None,
        })
    }
}
