//! Tells whether two members have the same history.
//!
//! Raft keeps one history as long as a quorum remembers what it has committed. A forced member, or a quorum on stale
//! disks, continues from an earlier point. Its history and that of the other members have **split** then (a split brain), and Raft
//! would mix them: it takes entries with equal positions for equal, and compares none that is committed.
//!
//! ```text
//!                     .-- term 2, leadership 5c1f: a=1 a=2      the member on its own disk
//!  term 1: ... a=0 --+
//!                     '-- term 2, leadership 9e07: b=1 b=2 b=3  two members on older disks
//! ```
//!
//! Two facts prove a split, and neither can occur within one history:
//!
//! - An index is applied in both, with different terms.
//! - One term has two leaders: two leadership ids ([`kvorum_machine::Leadership`]), or another winner than the saved vote names.
//!
//! A term or an id that is not known proves nothing.

use std::sync::atomic::{AtomicU64, Ordering};

use kvorum_machine::{LEADERSHIPS_MAX, Leadership, MachineReader};
use kvorum_proto::peer;
use kvorum_types::{MemberId, Position};
use kvorum_wal::Log;
use parking_lot::Mutex;

use super::messages::codec;

/// The part of a member's history that is compared.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    applied: Option<Position>,
    /// Oldest first. No term is missing from the first one up to `applied`. Later ones may still be truncated.
    leaderships: Vec<Leadership>,
}

impl History {
    pub(crate) fn new(applied: Option<Position>, leaderships: Vec<Leadership>) -> History {
        History { applied, leaderships }
    }

    /// True if no single history has both this one and `other`.
    pub(crate) fn has_split_from(&self, other: &History) -> bool {
        let differs = |this: &History, that: &History| {
            that.applied.is_some_and(|at| contradicts(this.applied, &this.leaderships, at))
        };
        let is_rival = |own: &Leadership| {
            let mut theirs = other.leaderships.iter().filter(|it| it.id != 0);
            own.id != 0 && theirs.any(|it| it.first.term == own.first.term && it.id != own.id)
        };
        differs(self, other) || differs(other, self) || self.leaderships.iter().any(is_rival)
    }

    pub(super) fn to_wire(&self) -> peer::History {
        let to_wire = |it: &Leadership| peer::Leadership {
            first: Some(codec::position_to_wire(it.first)),
            id: it.id,
        };
        peer::History {
            applied: self.applied.map(codec::position_to_wire),
            leaderships: self.leaderships.iter().map(to_wire).collect(),
        }
    }

    pub(super) fn from_wire(wire: peer::History) -> History {
        let from_wire = |it: peer::Leadership| {
            Some(Leadership { first: codec::position_from_wire(it.first?), id: it.id })
        };
        let leaderships = wire.leaderships.into_iter().take(2 * LEADERSHIPS_MAX);
        History {
            applied: wire.applied.map(codec::position_from_wire),
            leaderships: leaderships.filter_map(from_wire).collect(),
        }
    }
}

/// True if a log that has an entry at `position` cannot hold all entries up to `applied`. `leaderships` are theirs.
fn contradicts(applied: Option<Position>, leaderships: &[Leadership], position: Position) -> bool {
    let Some(applied) = applied else { return false };
    // Terms never decrease along a log.
    match position.index.cmp(&applied.index) {
        std::cmp::Ordering::Greater => position.term < applied.term,
        std::cmp::Ordering::Equal => position.term != applied.term,
        std::cmp::Ordering::Less => {
            let covering = leaderships.iter().rfind(|it| it.first.index <= position.index);
            position.term > applied.term
                || covering.is_some_and(|it| it.first.term != position.term)
        }
    }
}

/// The history of this member: the leaderships of its state, and those that only its log has so far.
pub(crate) struct OwnHistory {
    reader: MachineReader,
    log: Log,
    logged: Mutex<Vec<Leadership>>,
    /// The number of leaderships that have entered the log in this run.
    version: AtomicU64,
}

impl OwnHistory {
    /// `logged` are the leaderships in the log after the applied entry.
    pub(crate) fn new(reader: MachineReader, log: Log, logged: Vec<Leadership>) -> OwnHistory {
        OwnHistory { reader, log, logged: Mutex::new(logged), version: AtomicU64::new(0) }
    }

    /// The members at the applied entry, without their names.
    pub(super) fn members(&self) -> Vec<peer::Node> {
        let members = self.reader.members();
        let nodes = members.iter().map(|member| peer::Node {
            id: member.id.0,
            peer_urls: member.peer_urls.clone(),
            name: String::new(),
        });
        nodes.collect()
    }

    /// Records the first entry of a leader, once the log has it.
    pub(crate) fn appended(&self, leadership: Leadership) {
        let mut logged = self.logged.lock();
        logged.retain(|it| it.first.index < leadership.first.index);
        logged.push(leadership);
        let excess = logged.len().saturating_sub(LEADERSHIPS_MAX);
        logged.drain(..excess);
        self.version.fetch_add(1, Ordering::Release);
    }

    /// A number that changes with each new leadership.
    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub(super) fn current(&self) -> History {
        let (applied, leaderships) = self.reader.leaderships();
        let is_in_log = |it: &&Leadership| {
            applied.is_none_or(|applied| applied.index < it.first.index)
                && self.log.term_at(it.first.index) == Some(it.first.term)
        };
        let mut leaderships = leaderships.to_vec();
        leaderships.extend(self.logged.lock().iter().filter(is_in_log));
        History { applied, leaderships }
    }

    /// The member that has won `term`, if the newest vote shows that. The log may have no entry of that term yet.
    pub(crate) fn leader_of(&self, term: u64) -> Option<MemberId> {
        self.log.vote().filter(|vote| vote.committed && vote.term == term)?.candidate
    }

    /// True if the leader of `term` has another entry in place of one that is applied here. `sent` are positions of its log,
    /// in order.
    pub(crate) fn is_contradicted(&self, term: u64, sent: impl Iterator<Item = Position>) -> bool {
        let (Some(applied), leaderships) = self.reader.leaderships() else { return false };
        // A leader that has been replaced may have entries that were never committed.
        if term < applied.term.max(self.log.vote().map_or(0, |vote| vote.term)) {
            return false;
        }
        let compared = sent.take_while(|position| position.index <= applied.index).last();
        compared.is_some_and(|position| contradicts(Some(applied), &leaderships, position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history that is applied up to a term and index. Each leadership is its term, its first index and its id.
    fn history(applied: (u64, u64), leaderships: &[(u64, u64, u64)]) -> History {
        let leadership = |&(term, index, id): &(u64, u64, u64)| Leadership {
            first: Position::new(term, index),
            id,
        };
        History {
            applied: Some(Position::new(applied.0, applied.1)),
            leaderships: leaderships.iter().map(leadership).collect(),
        }
    }

    #[test]
    fn only_facts_that_no_single_history_has_are_a_split() {
        let own = history((3, 30), &[(1, 1, 11), (3, 20, 33)]);
        let cases = [
            ("empty", History::default(), false),
            ("behind", history((1, 19), &[(1, 1, 11)]), false),
            ("ahead", history((5, 50), &[(3, 20, 33), (5, 31, 55)]), false),
            ("a leader that lost", history((1, 19), &[(1, 1, 11), (2, 20, 22)]), false),
            ("no leadership is known", history((3, 25), &[]), false),
            ("an id that was not retained", history((3, 25), &[(1, 1, 11), (3, 20, 0)]), false),
            ("far ahead", history((90, 900), &[(90, 800, 9)]), false),
            ("a term again", history((3, 30), &[(1, 1, 11), (3, 20, 34)]), true),
            ("a term again, not applied", history((1, 19), &[(1, 1, 11), (3, 20, 34)]), true),
            ("an earlier term continues", history((1, 25), &[(1, 1, 11)]), true),
            ("a later term too early", history((4, 25), &[]), true),
            ("an earlier term too late", history((2, 40), &[]), true),
            ("another term at the index", history((4, 30), &[]), true),
            ("ahead of another past", history((5, 50), &[(1, 1, 11), (5, 25, 55)]), true),
        ];
        for (name, other, has_split) in cases {
            let other = History::from_wire(other.to_wire());
            assert_eq!(own.has_split_from(&other), has_split, "{name}");
            assert_eq!(other.has_split_from(&own), has_split, "{name}, the other way");
        }
    }
}
