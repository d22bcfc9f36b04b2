//! A member with data asks its peers whether its disk is stale.
//!
//! A reverted volume or a cloned machine has forgotten votes and acknowledgements that the others count on. Its files cannot show
//! that, because they are intact. So every member regularly reports its newest vote and its last durable, committed entry to its
//! peers. A starting member asks for that report, and exits if its disk lacks any of it.
//!
//! The peers keep the reports in memory only, so the member saves what it lacks ([`State::Outdated`]). At a later start it exits
//! again if a peer has come that far. It continues if every voter answers and none has, because then all disks were reverted.
//!
//! # Limits
//!
//! - If all peers were restarted between the copy and its first start, the copy is not detected.
//! - A member that is not known to be outdated waits one round for unresponsive peers, and then continues without them.
//! - A member may not have reported what it did in its last moments. The leader still knows the entries that it acknowledged.
//!
//! # Copies of a running member
//!
//! A member that has moved or restarted must be distinguished from a copy of a member that still runs.
//!
//! Both have the member's id, and know the addresses of its peers. So a member that has seen another process with its id, its
//! **original**, waits until that process has been unresponsive for as long as it was seen. A restart of the original then does not
//! let a forgotten copy take its place.

use std::time::Duration;

use kvorum_proto::peer::{LogId, ProbeReply, Vote};
use kvorum_types::{MemberId, Position};

use super::action::{Action, Exit, Wait};
use super::state::{DiskEnd, Flags, Promise, State};

/// The least number of election timeouts for which an original must be unresponsive once it has been seen.
const UNRESPONSIVE_ELECTIONS_MIN: u32 = 3;

/// The longest time for which the original must be unresponsive, however long the original was seen.
const UNRESPONSIVE_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// One round of answers about a member's disk.
#[derive(Default)]
pub struct Restart {
    /// The end of the member's own disk.
    pub disk: DiskEnd,
    /// The voters other than this member.
    pub voters: Vec<MemberId>,
    /// The peers that have given an answer that [`is_conclusive`], with that answer.
    pub replies: Vec<(MemberId, ProbeReply)>,
    /// True once all peers have answered, or an election timeout has passed and each has been tried.
    pub is_round_over: bool,
    /// The last peer that has refused this member as a second process, and the times of such refusals.
    pub duplicate: Option<(MemberId, Original)>,
    /// The current time.
    pub now: Duration,
}

/// True if a reply counts as an answer. A peer without a log cannot clear an outdated member, because that peer's volume may
/// only be missing.
pub fn is_conclusive(state: &State, reply: &ProbeReply) -> bool {
    reply.begun || !matches!(state, State::Outdated { .. })
}

impl Restart {
    /// True if this peer has answered in this round.
    pub fn has_answered(&self, peer: MemberId) -> bool {
        self.replies.iter().any(|(id, _)| *id == peer)
    }

    pub(super) fn decide(&self, state: &State, flags: &Flags) -> Action {
        let saved = match state {
            State::Outdated { lacks } => Some(*lacks),
            _ => None,
        };
        // While the original runs, every copy falls behind, and that proves nothing about who should continue. After the
        // original has gone, at least one peer must accept this member.
        if let Some((peer, original)) = self.duplicate
            && (original.may_run(self.now, flags) || self.replies.is_empty())
        {
            return Action::Wait(Wait::Duplicate(peer));
        }
        for (peer, reply) in &self.replies {
            let is_reached = |promise: &Promise| self.has_reached(reply, *promise);
            if let Some(lacks) = self.lacked_promise(reply).or(saved.filter(is_reached)) {
                let evidence = self.disk.describe(lacks);
                return Action::Exit(Exit::Outdated { peer: *peer, lacks, evidence });
            }
        }
        if !self.is_round_over {
            return Action::Continue;
        }
        let unresponsive = self.voters.iter().find(|voter| !self.has_answered(**voter));
        match saved.zip(unresponsive) {
            Some((lacks, voter)) => {
                Action::Wait(Wait::ForVoter { peer: *voter, lacks: self.disk.describe(lacks) })
            }
            None => Action::Vote,
        }
    }

    /// The promise of this member that a peer has seen and the disk lacks, if there is one.
    fn lacked_promise(&self, reply: &ProbeReply) -> Option<Promise> {
        let seen = reply.seen.unwrap_or_default();
        // An entry that this member acknowledged to an earlier leader may have been truncated since, by a later leader.
        let counts = self.disk.voted_term <= term_of(reply.vote);
        let acknowledged = seen.acknowledged.filter(|_| counts);
        let entry = seen.held.map(position).max(acknowledged.map(position)).map(Promise::Entry);
        let vote = Promise::Vote { term: term_of(seen.vote) };
        [vote].into_iter().chain(entry).find(|promise| self.disk.lacks(*promise))
    }

    /// True if a peer's own log has come as far as a promise, so that the peer may count on it.
    fn has_reached(&self, reply: &ProbeReply, promise: Promise) -> bool {
        let voted_term = term_of(reply.vote);
        match (promise, reply.last.map(position)) {
            (Promise::Vote { term }, _) => voted_term >= term,
            (Promise::Entry(entry), Some(last)) => last >= entry,
            (Promise::Unknown, last @ Some(_)) => {
                voted_term > self.disk.voted_term || last > self.disk.last
            }
            (Promise::Entry(_) | Promise::Unknown, None) => false,
        }
    }
}

/// The first and the last time at which another process with this member's id was known to run.
#[derive(Clone, Copy, Debug)]
pub struct Original {
    first: Duration,
    last: Duration,
}

impl Original {
    /// The original after it has been seen at `now`. `earlier` is None at the first time.
    pub fn seen(earlier: Option<Original>, now: Duration) -> Original {
        Original { first: earlier.map_or(now, |it| it.first), last: now }
    }

    /// True if the original may still run.
    pub(super) fn may_run(&self, now: Duration, flags: &Flags) -> bool {
        let unresponsive_time_min = UNRESPONSIVE_ELECTIONS_MIN * flags.election_timeout;
        now < self.last
            + (self.last - self.first).min(UNRESPONSIVE_TIME_MAX).max(unresponsive_time_min)
    }
}

/// The result of the calls of a member with new peer URLs to its former ones.
#[derive(Default)]
pub struct OldAddress {
    /// This member.
    pub me: MemberId,
    /// The former peer URLs.
    pub urls: Vec<String>,
    /// Set if another process with this member's id has answered there.
    pub original: Option<Original>,
    /// The current time.
    pub now: Duration,
}

impl OldAddress {
    pub(super) fn decide(&self, flags: &Flags) -> Action {
        match self.original.is_some_and(|original| original.may_run(self.now, flags)) {
            true => Action::Wait(Wait::OriginalRuns { id: self.me, urls: self.urls.join(",") }),
            false => Action::AskAboutDisk,
        }
    }
}

fn term_of(vote: Option<Vote>) -> u64 {
    vote.map_or(0, |vote| vote.term)
}

fn position(id: LogId) -> Position {
    Position::new(id.term, id.index)
}
