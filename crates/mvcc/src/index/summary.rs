//! The summary that a branch of the tree has of each subtree, so that a read need not visit the keys in it.

use std::iter::Sum;
use std::ops::{AddAssign, SubAssign};

use super::Head;

/// Totals and bounds for some keys, as of their newest changes.
///
/// The totals are exact. The bounds only ever widen until their node is split or joined, so they may be too wide.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Summary {
    /// The number of live keys.
    pub live_count: u64,
    /// The total length of the live keys, and that of their values.
    pub key_bytes: u64,
    pub value_bytes: u64,
    /// No key was put or deleted after this revision.
    pub revision_max: i64,
    /// No live key was created before this revision.
    pub create_min: i64,
}

impl Summary {
    /// The summary of no key.
    pub const EMPTY: Summary = Summary {
        live_count: 0,
        key_bytes: 0,
        value_bytes: 0,
        revision_max: 0,
        create_min: i64::MAX,
    };

    /// The summary of one key of this length.
    #[inline]
    pub fn of(key_bytes: usize, head: Head) -> Summary {
        if head.is_tombstone() {
            return Summary { revision_max: head.main, ..Summary::EMPTY };
        }
        Summary {
            live_count: 1,
            key_bytes: key_bytes as u64,
            value_bytes: u64::from(head.value_bytes),
            revision_max: head.main,
            create_min: head.create,
        }
    }

    /// The total length of the live keys and their values.
    pub fn live_bytes(&self) -> u64 {
        self.key_bytes + self.value_bytes
    }
}

impl AddAssign for Summary {
    #[inline]
    fn add_assign(&mut self, other: Summary) {
        self.live_count += other.live_count;
        self.key_bytes += other.key_bytes;
        self.value_bytes += other.value_bytes;
        self.revision_max = self.revision_max.max(other.revision_max);
        self.create_min = self.create_min.min(other.create_min);
    }
}

impl SubAssign for Summary {
    /// Takes keys out of the totals. The bounds stay, because only the other keys could tell narrower ones.
    #[inline]
    fn sub_assign(&mut self, other: Summary) {
        self.live_count -= other.live_count;
        self.key_bytes -= other.key_bytes;
        self.value_bytes -= other.value_bytes;
    }
}

impl Sum for Summary {
    fn sum<I: Iterator<Item = Summary>>(summaries: I) -> Summary {
        let mut sum = Summary::EMPTY;
        summaries.for_each(|summary| sum += summary);
        sum
    }
}
