//! The published state, which contains everything that a view needs.

use crate::content::Content;
use crate::index::{History, Tree};
use crate::segment::Revisions;

/// One published state. It is immutable.
///
/// - `compact_revision <= revision`, and the revision of every change is at most `revision`.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub tree: Tree,
    pub history: History,
    pub content: Content,
    pub revision: i64,
    pub compact_revision: i64,
    /// Every deletion after this revision still has its tombstone in a segment or in the tail.
    pub deletions_after: i64,
    /// No change after this revision was dropped.
    pub whole_after: i64,
    /// The logical size of the changes in segments that a sweep has found superfluous.
    pub dead_bytes: u64,
}

impl State {
    pub fn revisions(&self) -> Revisions {
        let State { revision, compact_revision, deletions_after, .. } = *self;
        Revisions { revision, compact_revision, deletions_after }
    }

    /// The logical size of all changes, superfluous ones included.
    pub fn stored_bytes(&self) -> u64 {
        self.content.segments.logical_bytes() + self.content.tail.bytes()
    }

    /// The logical size of live data and history.
    pub fn in_use_bytes(&self) -> u64 {
        self.stored_bytes() - self.dead_bytes
    }
}
