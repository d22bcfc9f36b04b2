//! The part of a defragmentation that removes the traces of compacted changes: tombstones, and pieces in dictionaries.
//!
//! A dictionary holds pieces of the records that it was trained on, and is copied from segment to segment. Its origin is
//! not recorded. So every dictionary from before the compaction counts as **stale**. Each segment with one is rewritten
//! with a new dictionary, which is trained on the live records of that segment alone.

use std::sync::Arc;

use crate::maintainer::Core;
use crate::record::Record;
use crate::segment::{Dictionary, Sample, Segment, Slot, Wait};
use crate::state::State;

/// The dictionaries that a defragmentation replaces.
#[derive(Clone, Copy, Debug)]
pub(super) struct StaleDictionaries {
    /// The serial of the newest file whose dictionary is stale.
    pub last_serial: u64,
    /// The compaction revision that was swept when they were declared stale.
    pub revision: i64,
    /// True after a rewrite has run out of space, because its records compressed less than before.
    pub may_grow: bool,
}

impl Core {
    /// True if the segment's dictionary may hold pieces of changes that the running defragmentation has to erase.
    pub(super) fn has_stale_dictionary(&self, segment: &Segment) -> bool {
        let is_covered = |stale: StaleDictionaries| segment.file.serial <= stale.last_serial;
        segment.dictionary().is_some() && self.passes.stale_dictionaries().is_some_and(is_covered)
    }

    /// Trains a dictionary on records from all over these segments that are live, and compressed now. None if there are none.
    pub(super) fn retrain(&self, state: &State, run: &[Arc<Segment>]) -> Option<Arc<Dictionary>> {
        let candidates = || {
            run.iter().flat_map(move |segment| {
                let is_candidate = move |slot: &Slot| {
                    slot.frame_bytes < slot.record_bytes && !self.garbage.is_dead(segment, slot)
                };
                segment.slots.starting_at(0).filter(is_candidate).map(move |slot| (segment, slot))
            })
        };
        let mut sample = Sample::new(&self.engine.config);
        let lengths = candidates().map(|(_, slot)| slot.record_bytes as usize);
        let stride = sample.stride(lengths);
        for (segment, slot) in candidates().step_by(stride) {
            let add = |_: &Slot, record: Record| sample.add(record.bytes());
            // The rewrite meets the same damage, and handles it.
            let _ = state.content.source.read(segment, &[slot], Wait::Allowed, add);
        }
        sample.train()
    }
}
