//! Histories whose revisions have times.

use kvorum_mvcc::{Read, TimeMark, View};

/// The revision of an empty store. No change has it.
pub(crate) const EMPTY_REVISION: i64 = 1;

/// The most marks that a scan holds at once.
const SCAN_MARKS_MAX: usize = 4096;

/// A history with time marks, pinned at one revision.
pub trait MarkSource {
    /// The newest revision.
    fn newest_revision(&self) -> i64;

    /// The oldest revision that can be read: that of the last compaction, or 1.
    fn oldest_revision(&self) -> i64;

    /// Up to `limit` marks of the changes after a revision. The first of these changes always has one.
    fn marks_after(&self, revision: i64, limit: usize) -> Vec<TimeMark>;
}

impl MarkSource for View {
    fn newest_revision(&self) -> i64 {
        self.revision()
    }

    fn oldest_revision(&self) -> i64 {
        self.compact_revision().max(EMPTY_REVISION)
    }

    fn marks_after(&self, revision: i64, limit: usize) -> Vec<TimeMark> {
        self.time_marks(revision, limit)
    }
}

/// A history whose marks are at hand, such as a backup's.
pub struct Marks<'a> {
    /// By ascending revision.
    pub marks: &'a [TimeMark],
    /// The oldest revision that can be read.
    pub oldest: i64,
    /// The newest one.
    pub newest: i64,
}

impl MarkSource for Marks<'_> {
    fn newest_revision(&self) -> i64 {
        self.newest
    }

    fn oldest_revision(&self) -> i64 {
        self.oldest
    }

    fn marks_after(&self, revision: i64, limit: usize) -> Vec<TimeMark> {
        let first = revision.max(EMPTY_REVISION) + 1;
        let (before, after) =
            self.marks.split_at(self.marks.partition_point(|mark| mark.revision < first));
        let begins_run = after.first().is_some_and(|mark| mark.revision == first);
        // A backup has no mark for changes without a time at its beginning.
        let seconds = before.last().map_or(0, |run| run.seconds);
        let within_run =
            (!begins_run && first <= self.newest).then_some(TimeMark { revision: first, seconds });
        within_run.into_iter().chain(after.iter().copied()).take(limit).collect()
    }
}

/// All marks of the changes from a revision on.
pub(crate) fn marks_from(source: &impl MarkSource, first: i64) -> impl Iterator<Item = TimeMark> {
    let page = |after| source.marks_after(after, SCAN_MARKS_MAX);
    let next = move |marks: &Vec<TimeMark>| {
        marks.last().filter(|_| marks.len() == SCAN_MARKS_MAX).map(|last| page(last.revision))
    };
    std::iter::successors(Some(page(first - 1)), next).flatten()
}
