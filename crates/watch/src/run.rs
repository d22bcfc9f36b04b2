//! A run of changes, and the events in it for the watchers of a range.
//!
//! A run holds whole revisions, or a **part** of one revision that is too large to be read at once. The watchers of a range
//! receive a [`Chunk`]: the encoded events of the run in that range, built once and shared by all of them.

use std::ops::Range;

use bytes::Bytes;
use kvorum_mvcc::{Change, MissingRecord, Read, ReadError, RepairStatus, StoreReader, View};
use kvorum_types::Revision;

use crate::inbox::Filters;

/// A single revision may exceed the limits of a step by this factor. A larger one is read in parts.
pub(crate) const WHOLE_REVISION_FACTOR: usize = 4;

/// The changes of consecutive revisions, each of them complete, or a part of one revision.
///
/// - The changes ascend by revision, from `from` up to [`Run::end`].
/// - A part has only changes of the main revision of `from`.
#[derive(Debug)]
pub(crate) struct Run {
    pub changes: Vec<Change>,
    pub from: Revision,
    /// The last revision that is complete after the run.
    pub last: i64,
    /// The sub revision at which the revision after `last` continues; 0 if the run has nothing of it.
    pub end_sub: i64,
}

impl Run {
    /// The run of those changes that are before `end`.
    fn new(mut changes: Vec<Change>, from: Revision, end: Revision) -> Run {
        changes.truncate(changes.partition_point(|change| change.revision < end));
        let revisions = || changes.iter().map(|change| change.revision);
        debug_assert!(
            from < end
                && revisions().is_sorted_by(|one, next| one < next)
                && revisions().all(|revision| from <= revision),
            "the run from {from} to {end} holds {:?}",
            revisions().collect::<Vec<_>>()
        );
        Run { changes, from, last: end.main - 1, end_sub: end.sub }
    }

    /// The run that ends at the first unread change `next`, or with the revision of `from` if that is earlier.
    fn within_revision(changes: Vec<Change>, from: Revision, next: Option<Revision>) -> Run {
        let end = next.filter(|next| next.main == from.main);
        Run::new(changes, from, end.unwrap_or(Revision::new(from.main + 1, 0)))
    }

    /// Reads about `bytes_max` bytes of changes from `from` on, or a single revision of up to [`WHOLE_REVISION_FACTOR`] times
    /// as much.
    pub fn read(view: &View, from: Revision, bytes_max: usize) -> Result<Run, ReadError> {
        let mut read = view.changes(from, bytes_max)?;
        let mut changes = std::mem::take(&mut read.changes);
        if from.sub > 0 {
            return Ok(Run::within_revision(changes, from, read.next));
        }
        loop {
            let next = read.next.unwrap_or(Revision::new(view.revision() + 1, 0));
            if from.main < next.main {
                // An incomplete revision is left for the next run.
                return Ok(Run::new(changes, from, Revision::new(next.main, 0)));
            }
            if bytes_of(&changes) >= bytes_max.saturating_mul(WHOLE_REVISION_FACTOR) {
                return Ok(Run::new(changes, from, next));
            }
            read = view.changes(next, bytes_max)?;
            changes.append(&mut read.changes);
        }
    }

    /// Reads on in the one revision of `from` without its corrupt records, and returns those too. A record whose key
    /// the store has not found out yet is the last one that is looked at, since it concerns every watcher.
    pub fn read_around(
        view: &View,
        from: Revision,
        bytes_max: usize,
        store: &StoreReader,
    ) -> Result<(Run, Vec<MissingRecord>), ReadError> {
        let main = from.main;
        let mut changes = Vec::new();
        let mut missing = Vec::new();
        let mut bytes = 0;
        let mut next = Some(from);
        while bytes < bytes_max.saturating_mul(WHOLE_REVISION_FACTOR)
            && let Some(at) = next.filter(|next| next.main == main)
        {
            next = match view.changes(at, 1) {
                Ok(mut read) => {
                    bytes += bytes_of(&read.changes);
                    changes.append(&mut read.changes);
                    read.next
                }
                Err(ReadError::Corrupt { revision }) if revision.main > main => None,
                Err(ReadError::Corrupt { revision }) => {
                    let record = match store.repair_status(revision) {
                        RepairStatus::Missing(record) => record,
                        _ => MissingRecord { revision, key: Bytes::new() },
                    };
                    bytes += record.key.len();
                    let has_key = !record.key.is_empty();
                    missing.push(record);
                    has_key.then_some(Revision::new(main, revision.sub + 1))
                }
                Err(error) => return Err(error),
            };
        }
        Ok((Run::within_revision(changes, from, next), missing))
    }

    /// The position at which the next run begins.
    pub fn end(&self) -> Revision {
        Revision::new(self.last + 1, self.end_sub)
    }

    /// True if the run is a part of a revision.
    pub fn is_part(&self) -> bool {
        self.from.sub > 0 || self.end_sub > 0
    }

    /// True if the run is the last part of a revision.
    pub fn is_last_part(&self) -> bool {
        self.from.sub > 0 && self.end_sub == 0
    }

    /// True if the run has the next changes for a watcher at this position. A watcher cannot enter a revision in its middle.
    pub fn continues(&self, position: Revision) -> bool {
        position == self.from || (!self.is_part() && position.sub == 0 && position < self.end())
    }

    /// True if a watcher of this variant wants any of the changes at `indexes`.
    pub fn has_events(&self, indexes: &ChangeIndexes, variant: Variant) -> bool {
        indexes.iter().filter_map(|index| self.changes.get(index)).any(|it| variant.wants(it))
    }

    /// The size of the records of the changes.
    pub fn bytes(&self) -> usize {
        bytes_of(&self.changes)
    }

    /// Leaves the change at `index`, which is not the first, and everything after it for the next run. Only the run's first
    /// revision is split: a later one is left as a whole.
    pub fn cut(&mut self, index: u32) {
        let Some(&Change { revision, .. }) = self.changes.get(index as usize) else { return };
        let sub = if revision.main == self.from.main { revision.sub } else { 0 };
        let changes = std::mem::take(&mut self.changes);
        *self = Run::new(changes, self.from, Revision::new(revision.main, sub));
    }
}

fn bytes_of(changes: &[Change]) -> usize {
    changes.iter().map(|change| change.record.bytes().len()).sum()
}

/// The ascending indexes of changes in a run. Consecutive indexes are stored as one span, so that ranges holding most
/// of a large revision take little memory.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct ChangeIndexes(Vec<Range<u32>>);

impl ChangeIndexes {
    /// Adds an index greater than all others.
    pub fn push(&mut self, index: u32) {
        debug_assert!(self.0.last().is_none_or(|span| span.end <= index), "{index} after {self:?}");
        match self.0.last_mut() {
            Some(span) if span.end == index => span.end += 1,
            _ => self.0.push(index..index + 1),
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.iter().flat_map(|span| span.start as usize..span.end as usize)
    }
}

/// The kinds of events that a watcher wants, and whether it wants previous values.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Variant {
    pub filters: Filters,
    pub prev_kv: bool,
}

impl Variant {
    pub const COUNT: usize = 8;

    /// A distinct number below [`Variant::COUNT`].
    pub fn number(self) -> usize {
        let Filters { no_put, no_delete } = self.filters;
        usize::from(no_put) | usize::from(no_delete) << 1 | usize::from(self.prev_kv) << 2
    }

    pub fn wants(self, change: &Change) -> bool {
        if change.is_tombstone { !self.filters.no_delete } else { !self.filters.no_put }
    }
}

/// The events of one range in a run, encoded as they appear in a response.
///
/// - Revision ends are ordered by revision, and `bytes` ends at the last revision end.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub bytes: Bytes,
    pub revision_ends: Box<[RevisionEnd]>,
}

/// The end of a revision's events in a chunk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RevisionEnd {
    pub revision: i64,
    /// Number of bytes and number of events, counted from the start of the chunk.
    pub bytes_end: usize,
    pub count_end: usize,
}

impl Chunk {
    /// A chunk of one revision.
    pub fn of_one(revision: i64, bytes: Vec<u8>, count: usize) -> Chunk {
        let revision_end = RevisionEnd { revision, bytes_end: bytes.len(), count_end: count };
        Chunk { bytes: bytes.into(), revision_ends: Box::new([revision_end]) }
    }

    /// The index of the first revision end at or after a revision.
    pub fn index_of(&self, revision: i64) -> usize {
        self.revision_ends.partition_point(|revision_end| revision_end.revision < revision)
    }

    /// The start of the events of the revision end at `index`, in bytes and in events.
    pub fn start_of(&self, index: usize) -> (usize, usize) {
        let before = index.checked_sub(1).and_then(|before| self.revision_ends.get(before));
        before.map_or((0, 0), |revision_end| (revision_end.bytes_end, revision_end.count_end))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_disk::FaultyDisk;
    use kvorum_mvcc::{Config, Opened, SegmentDirectory, create};

    use super::*;

    fn store() -> Opened {
        let disk = Arc::new(FaultyDisk::new());
        create(&SegmentDirectory::open(disk, "/".as_ref(), Config::default()).unwrap())
    }

    #[test]
    fn consecutive_indexes_are_stored_as_one_span() {
        let mut indexes = ChangeIndexes::default();
        (0..100_000).filter(|index| index % 50_000 != 7).for_each(|index| indexes.push(index));
        assert_eq!(indexes.0, [0..7, 8..50_007, 50_008..100_000]);
        assert_eq!(indexes.iter().count(), 100_000 - 2);
        assert_eq!(indexes.iter().nth(7), Some(8));
    }

    #[test]
    fn a_run_holds_whole_revisions_or_a_part_of_a_large_one() {
        let Opened { mut store, maintainer: _maintainer, .. } = store();
        for size in [1, 40, 2, 1] {
            let mut txn = store.begin();
            for number in 0..size {
                txn.put(format!("key{number}").as_bytes(), &[b'v'; 100], 0);
            }
            txn.commit();
        }
        store.publish();
        let view = store.reader().view();
        let mains = |from, bytes_max| {
            let run = Run::read(&view, Revision::new(from, 0), bytes_max).unwrap();
            let mains: Vec<i64> = run.changes.iter().map(|change| change.revision.main).collect();
            (mains, run.last)
        };
        assert_eq!(mains(2, 1), (vec![2], 2));
        assert_eq!(mains(2, 300), (vec![2], 2), "what is cut is left for the next run");
        assert_eq!(mains(3, 1200).0[..40], [3; 40], "a revision of four steps is read to its end");
        assert_eq!(mains(4, 150), (vec![4; 2], 4));
        assert_eq!(mains(4, 1 << 20), (vec![4, 4, 5], 5));
        let mut from = Revision::new(3, 0);
        let mut counts = Vec::new();
        while from.main == 3 {
            let part = Run::read(&view, from, 650).unwrap();
            assert!(part.is_part());
            counts.push(part.changes.len());
            from = part.end();
        }
        assert_eq!((counts, from), (vec![24, 6, 6, 4], Revision::new(4, 0)));
    }
}
