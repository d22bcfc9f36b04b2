//! The changes of a state, without its index: those in segments, then those in the tail.

use std::sync::Arc;

use kvorum_types::Revision;

use crate::change::StoredChange;
use crate::error::ReadError;
use crate::segment::{Segment, SegmentSet, Slot, Wait};
use crate::source::Source;
use crate::tail::Tail;

/// All stored changes of one state.
///
/// - The changes below `tail.start()` are in the segments, unless a compaction has removed them.
#[derive(Clone, Debug)]
pub(crate) struct Content {
    pub source: Arc<Source>,
    pub segments: SegmentSet,
    pub tail: Tail,
}

/// Changes that follow each other in one segment, or in the tail.
pub(crate) struct Run<'a> {
    /// None for the tail.
    pub segment: Option<&'a Segment>,
    pub slots: Vec<Slot>,
}

impl Content {
    /// The number of the first change at or after a revision.
    pub fn change_at(&self, revision: Revision) -> u64 {
        let stored = self.segments.first_at(revision);
        stored.map_or_else(|| self.tail.change_at(revision), |(_, slot)| slot.change)
    }

    /// The slots of all changes from this one on.
    pub fn slots_from(&self, change: u64) -> impl Iterator<Item = Slot> {
        self.segments.slots_from(change).chain(self.tail.slots_from(change))
    }

    /// The length of a change's record, without reading it.
    pub fn record_bytes(&self, change: u64) -> u64 {
        let slot = self.tail.slot(change).or_else(|| Some(self.segments.locate(change)?.1));
        slot.map_or(0, |slot| slot.record_bytes.into())
    }

    /// The changes from this one on, for as long as `takes` is true, and at most to the end of their segment.
    pub fn run(&self, change: u64, takes: impl FnMut(&Slot) -> bool) -> Run<'_> {
        let segment = self.segments.reaching(change).map(Arc::as_ref);
        let slots = match segment {
            Some(segment) => segment.slots.starting_at(change).take_while(takes).collect(),
            None => self.tail.slots_from(change).take_while(takes).collect(),
        };
        Run { segment, slots }
    }

    /// Reads the changes of a run, past the cache.
    pub fn read(
        &self,
        run: &Run<'_>,
        mut visit: impl FnMut(StoredChange),
    ) -> Result<(), ReadError> {
        let Some(segment) = run.segment else {
            self.tail.read(&run.slots).for_each(visit);
            return Ok(());
        };
        let visit = |slot: &Slot, record| visit(slot.with(record));
        self.source.read(segment, &run.slots, Wait::Allowed, visit)
    }
}

impl Run<'_> {
    /// The number after the last change. None if the run is empty.
    pub fn end(&self) -> Option<u64> {
        self.slots.last().map(|last| last.change + 1)
    }
}

/// Returns a predicate that takes slots until their records have `bytes_max` bytes, and at least one.
pub(crate) fn up_to_bytes(bytes_max: usize) -> impl FnMut(&Slot) -> bool {
    let mut bytes = 0;
    move |slot| {
        let takes = bytes < bytes_max.max(1) as u64;
        bytes += slot.size().logical_bytes;
        takes
    }
}
