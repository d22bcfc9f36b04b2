//! Decides which voter stands for election when the leader is lost.
//!
//! A nominated candidate overrides the voters' promise to the old leader, so one member alone must never cause that: a quorum
//! must have lost the leader. All of them choose by the same order, so that the vote is not split.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use kvorum_types::{MemberId, Position};

use super::Rank;
use crate::quorum::is_quorum;
use crate::witness::WITNESS;

/// A voter that has lost the leader, or the witness if it would vote. That one never stands.
#[derive(Clone, Copy, Debug)]
pub struct Elector {
    /// Its id.
    pub id: MemberId,
    /// The end of its log.
    pub last: Option<Position>,
    /// Its suitability to lead.
    pub rank: Rank,
}

/// The next step of a voter that has lost the leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// Too few voters have lost the leader.
    AwaitQuorum,
    /// This voter has the best log of those that were not tried yet.
    Nominate(MemberId),
    /// All electors were nominated in vain, so each may be tried again.
    StartOver,
}

/// Chooses the candidate. `failed` are the voters that were nominated before, and did not stand.
pub fn decide(
    voter_sets: &[BTreeSet<MemberId>],
    electors: &[Elector],
    failed: &BTreeSet<MemberId>,
) -> Action {
    let is_elector = |id| electors.iter().any(|it| it.id == id);
    if !voter_sets.iter().all(|voters| is_quorum(voters, is_elector)) {
        return Action::AwaitQuorum;
    }
    // The log comes first, because no voter elects a candidate that is behind it.
    let untried = electors.iter().filter(|it| it.id != WITNESS && !failed.contains(&it.id));
    let best = untried.max_by_key(|it| (it.last, it.rank, Reverse(it.id)));
    best.map_or(Action::StartOver, |it| Action::Nominate(it.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leadership::Candidacy;

    #[test]
    fn the_best_elector_of_a_quorum_stands() {
        let voter = |id, index, priority| Elector {
            id: MemberId(id),
            last: Some(Position::new(1, index)),
            rank: Candidacy { priority, ..Candidacy::default() }.rank(),
        };
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
        let nominate = |id| Action::Nominate(MemberId(id));
        let first = voter(1, 5, 1);
        let cases = [
            ("a learner makes no quorum", voter(9, 5, 1), ids(&[]), Action::AwaitQuorum),
            ("the log comes first", voter(2, 6, 0), ids(&[]), nominate(2)),
            ("then the priority", voter(2, 5, 2), ids(&[]), nominate(2)),
            ("then the lower id", voter(2, 5, 1), ids(&[]), nominate(1)),
            ("one that failed is skipped", voter(2, 5, 1), ids(&[1]), nominate(2)),
            ("until all have", voter(2, 5, 1), ids(&[1, 2]), Action::StartOver),
        ];
        for (name, second, failed, expected) in cases {
            assert_eq!(decide(&[ids(&[1, 2, 3])], &[first, second], &failed), expected, "{name}");
        }
        let joint = [ids(&[1, 2, 3]), ids(&[1, 3, 4])];
        assert_eq!(decide(&joint, &[first, voter(2, 5, 1)], &ids(&[])), Action::AwaitQuorum);
    }
}
