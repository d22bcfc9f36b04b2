//! Finds the changes that a compaction leaves, so that a restore writes no others.
//!
//! A location has every change since the last full backup, also those that the cluster has compacted since. A key that was
//! rewritten a million times would cost a million values on the new member's disk. So the changes are compacted here as the
//! cluster has compacted them, by their keys and revisions alone:
//!
//! ```text
//!  revision   2      3      4         5      6
//!  change     put a  put b  delete b  put a  put a
//!  compacted at 5:                    put a  put a      are written
//! ```
//!
//! The memory is that of one entry for each live key, and one for each change that is not compacted. The index of the
//! restored member has the same entries.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::iter::Peekable;

use kvorum_mvcc::Change;
use kvorum_types::Revision;
use sha2::{Digest, Sha256};

/// The first half of a key's SHA-256 digest. Unlike a key, it has a small fixed size, and nobody can find two keys that share it.
type KeyDigest = [u8; 16];

/// A change without its value.
#[derive(Clone, Copy)]
pub(super) struct KeyChange {
    key: KeyDigest,
    pub(super) revision: Revision,
    is_tombstone: bool,
}

/// The keys of a history that is being read.
#[derive(Default)]
pub(super) struct Compactor {
    /// The last put of each key that exists at the compaction revision.
    live: HashMap<KeyDigest, Revision, BuildHasherDefault<DefaultHasher>>,
    /// The changes after the compaction revision, in order.
    uncompacted: VecDeque<KeyChange>,
    compact_revision: i64,
}

/// The changes that a restored store has.
pub(super) struct Survivors {
    /// All changes from this revision on survive. That includes its tombstones, which a watch from that revision reports.
    compact_revision: i64,
    /// The earlier changes that survive, in order.
    live: Vec<Revision>,
}

/// Tests the changes of a history in their order.
pub(super) struct SurvivorCursor<'a> {
    compact_revision: i64,
    live: Peekable<std::slice::Iter<'a, Revision>>,
}

impl KeyChange {
    pub(super) fn of(change: &Change) -> KeyChange {
        let digest: [u8; 32] = Sha256::digest(change.record.key()).into();
        let key = std::array::from_fn(|at| digest[at]);
        KeyChange { key, revision: change.revision, is_tombstone: change.is_tombstone }
    }
}

impl Compactor {
    /// Adds the next change.
    pub(super) fn push(&mut self, change: KeyChange) {
        self.uncompacted.push_back(change);
        self.compact(self.compact_revision);
    }

    /// Compacts up to a revision, also the changes that are yet to be added.
    pub(super) fn compact(&mut self, revision: i64) {
        self.compact_revision = self.compact_revision.max(revision);
        let last = self.compact_revision;
        while let Some(change) = self.uncompacted.pop_front_if(|it| it.revision.main <= last) {
            match change.is_tombstone {
                true => self.live.remove(&change.key),
                false => self.live.insert(change.key, change.revision),
            };
        }
    }

    pub(super) fn finish(self) -> Survivors {
        let mut live: Vec<Revision> = self.live.into_values().collect();
        live.sort_unstable();
        Survivors { compact_revision: self.compact_revision, live }
    }
}

impl Survivors {
    pub(super) fn cursor(&self) -> SurvivorCursor<'_> {
        let live = self.live.iter().peekable();
        SurvivorCursor { compact_revision: self.compact_revision, live }
    }
}

impl SurvivorCursor<'_> {
    pub(super) fn survives(&mut self, revision: Revision) -> bool {
        self.live.next_if_eq(&&revision).is_some() || revision.main >= self.compact_revision
    }

    /// True if every change that was live in the first pass has been met.
    pub(super) fn is_exhausted(&mut self) -> bool {
        self.live.peek().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A lower-case letter is a put, and an upper-case one deletes that key. The first change has revision 1.
    fn change(at: usize, letter: u8) -> KeyChange {
        KeyChange {
            key: [letter.to_ascii_lowercase(); 16],
            revision: Revision::new(at as i64 + 1, 0),
            is_tombstone: letter.is_ascii_uppercase(),
        }
    }

    #[test]
    fn the_last_put_of_each_live_key_and_all_from_the_compaction_on_survive() {
        let history = "abBaca";
        for (compact_revision, expected) in
            [(-1, "abBaca"), (2, "abBaca"), (3, "a.Baca"), (4, "...aca"), (6, "....ca")]
        {
            let changes = || history.bytes().enumerate().map(|(at, it)| change(at, it));
            let mut compactor = Compactor::default();
            changes().for_each(|it| compactor.push(it));
            compactor.compact(compact_revision);
            let survivors = compactor.finish();
            let mut cursor = survivors.cursor();
            let show = |(it, letter): (KeyChange, char)| match cursor.survives(it.revision) {
                true => letter,
                false => '.',
            };
            assert_eq!(changes().zip(history.chars()).map(show).collect::<String>(), expected);
            assert!(cursor.is_exhausted());
        }
    }

    #[test]
    fn keys_that_were_rewritten_or_deleted_take_no_memory() {
        let mut compactor = Compactor::default();
        compactor.compact(30_000);
        let history = b"abB".iter().cycle().take(30_000).enumerate();
        history.for_each(|(at, letter)| compactor.push(change(at, *letter)));
        assert_eq!((compactor.live.len(), compactor.uncompacted.len()), (1, 0));
    }
}
