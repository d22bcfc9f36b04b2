//! The comparison of a member's data with the voters' after each compaction.
//!
//! Every member hashes its history at a compaction anyway, for HashKV. So a comparison costs one short message to each voter.
//! It raises no alarm: a member only finds out whether it is the one that differs.

use kvorum_proto::peer::CompactionHash;

/// The number of times that the voters are asked for one compaction. One that has restarted since never has its hash.
const ATTEMPTS_MAX: u32 = 10;

/// The progress and the result of a member's comparisons.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The last compaction that is settled.
    settled: i64,
    attempt_count: u32,
    /// The compaction at which this member differed, until it agrees at a later one.
    pub(super) differs_at: Option<i64>,
}

impl Comparison {
    /// True if the voters are to be asked.
    pub(super) fn is_due(&self, own: &[CompactionHash]) -> bool {
        own.last().is_some_and(|newest| newest.revision > self.settled)
    }

    /// Judges the hashes of this member by those of all voters, which may include it.
    pub(super) fn judge(&mut self, own: &[CompactionHash], voters: &[Vec<CompactionHash>]) {
        self.attempt_count += 1;
        let is_last = self.attempt_count >= ATTEMPTS_MAX;
        let mut open = own.iter().rev().take_while(|hash| hash.revision > self.settled);
        let verdict = open.find_map(|hash| Some((hash.revision, differs(hash, voters, is_last)?)));
        if let Some((revision, differs)) = verdict {
            self.differs_at = differs.then_some(revision);
            (self.settled, self.attempt_count) = (revision, 0);
        } else if is_last {
            (self.settled, self.attempt_count) = (own.last().map_or(0, |it| it.revision), 0);
        }
    }
}

/// False if a majority of the voters has this hash. Where there is no majority, all sides differ. None if more answers are
/// needed.
fn differs(own: &CompactionHash, voters: &[Vec<CompactionHash>], is_last: bool) -> Option<bool> {
    let is_comparable = |it: &&CompactionHash| {
        (it.revision, it.compact_revision) == (own.revision, own.compact_revision)
    };
    let found: Vec<u32> =
        voters.iter().filter_map(|it| Some(it.iter().find(is_comparable)?.hash)).collect();
    let same_count = found.iter().filter(|hash| **hash == own.hash).count();
    let (other_count, half) = (found.len() - same_count, voters.len() / 2);
    if same_count > half {
        return Some(false);
    }
    (other_count > half || (other_count > 0 && (is_last || found.len() == voters.len())))
        .then_some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(revision: i64, hash: u32) -> Vec<CompactionHash> {
        vec![CompactionHash { revision, compact_revision: revision - 1, hash }]
    }

    #[test]
    fn only_the_minority_differs_until_it_agrees_again() {
        let voters = [at(5, 1), at(5, 1), at(5, 2)];
        let (mut good, mut bad) = (Comparison::default(), Comparison::default());
        good.judge(&voters[0], &voters);
        bad.judge(&voters[2], &voters);
        assert_eq!((good.differs_at, bad.differs_at), (None, Some(5)));
        assert!(!bad.is_due(&voters[2]) && bad.is_due(&at(6, 3)));
        bad.judge(&at(6, 3), &[at(6, 3), at(6, 3), at(6, 3)]);
        assert_eq!(bad.differs_at, None);
    }

    #[test]
    fn a_missing_hash_is_waited_for_and_is_no_difference() {
        let restarted = vec![CompactionHash { revision: 5, compact_revision: 1, hash: 9 }];
        for (other, expected) in [(restarted, None), (at(5, 2), Some(5))] {
            let (mut comparison, voters) = (Comparison::default(), [at(5, 1), other, vec![]]);
            for _ in 0..ATTEMPTS_MAX {
                assert!(comparison.is_due(&voters[0]) && comparison.differs_at.is_none());
                comparison.judge(&voters[0], &voters);
            }
            assert_eq!((comparison.is_due(&voters[0]), comparison.differs_at), (false, expected));
        }
    }
}
