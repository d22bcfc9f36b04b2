//! The length and the time marks of an export, without a visit to each of its records.
//!
//! A snapshot announces both before its first block. No block spans two segments, and a sealed segment never changes. So each
//! segment is measured once, and the outline of an export is the sum of those of its segments. Only the segment in which an
//! increment begins is measured again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::pack::{BlockFill, PackLimits};
use crate::sealed::Sealed;
use crate::segment::{Seal, Segment};
use crate::time_marks::{EXPORTED_MAX, TimeMark};

/// A segment's marks are cached only if it has this many records for each, so they take at most a quarter of a byte a record.
/// Other segments are visited for their marks, which ends after this many times [`EXPORTED_MAX`] records.
const RECORDS_PER_MARK_MIN: usize = 64;

/// The blocks and the time marks of consecutive changes.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Outline {
    pub block_count: u64,
    pub block_bytes: u64,
    /// Empty in the cache if they would take too much memory.
    pub marks: Vec<TimeMark>,
}

/// The outlines of the sealed segments of one directory.
#[derive(Debug, Default)]
pub struct OutlineCache {
    by_serial: Mutex<BTreeMap<u64, (Seal, Arc<Outline>)>>,
    visited_count: AtomicU64,
}

impl OutlineCache {
    /// Measures one segment of a state that is not cached yet. If there is none, forgets the segments of other states and
    /// returns false.
    pub fn measure_next(&self, sealed: &Sealed) -> bool {
        if let Some(segment) = sealed.segments.iter().find(|segment| self.get(segment).is_none()) {
            self.of_segment(sealed, segment, 0);
            return true;
        }
        let seals = sealed.segments.iter().filter_map(|segment| segment.seal);
        let serials: BTreeSet<u64> = seals.map(|seal| seal.serial).collect();
        self.by_serial.lock().retain(|serial, _| serials.contains(serial));
        false
    }

    /// The number of records that were visited for all outlines so far.
    pub fn visited_count(&self) -> u64 {
        self.visited_count.load(Ordering::Relaxed)
    }

    /// The outline of a state's changes from `first_change` on.
    pub(super) fn of_export(&self, sealed: &Sealed, first_change: u64) -> Outline {
        let segments: Vec<_> = sealed.segments.seek(|slot| slot.change < first_change).collect();
        let mut sum = Outline::default();
        let mut newest_first = Vec::new();
        let mut mark_count = 0;
        for segment in segments.into_iter().rev() {
            let outline = self.of_segment(sealed, segment, first_change);
            sum.block_count += outline.block_count;
            sum.block_bytes += outline.block_bytes;
            if mark_count <= EXPORTED_MAX {
                let marks = match outline.marks.is_empty() {
                    true => self.measure(sealed, segment, first_change).marks,
                    false => outline.marks.clone(),
                };
                // The first mark may repeat the last second of the segment before.
                mark_count += marks.len() - 1;
                newest_first.push(marks);
            }
        }
        sum.marks = newest_first.into_iter().rev().flatten().collect();
        sum.marks.dedup_by_key(|mark| mark.seconds);
        let timeless_count = sum.marks.iter().take_while(|mark| mark.seconds == 0).count();
        sum.marks.drain(..timeless_count.max(sum.marks.len().saturating_sub(EXPORTED_MAX)));
        sum
    }

    fn get(&self, segment: &Segment) -> Option<Arc<Outline>> {
        let seal = segment.seal?;
        let by_serial = self.by_serial.lock();
        let (known, outline) = by_serial.get(&seal.serial)?;
        (*known == seal).then(|| outline.clone())
    }

    fn of_segment(&self, sealed: &Sealed, segment: &Segment, first_change: u64) -> Arc<Outline> {
        if segment.slots.starting_at(0).next().is_some_and(|first| first.change < first_change) {
            return Arc::new(self.measure(sealed, segment, first_change));
        }
        if let Some(outline) = self.get(segment) {
            return outline;
        }
        let seal = segment.seal.expect("a sealed state has no open segment");
        let mut outline = self.measure(sealed, segment, 0);
        if (outline.marks.len() - 1) * RECORDS_PER_MARK_MIN > seal.record_count as usize {
            outline.marks.clear();
        }
        outline.marks.shrink_to_fit();
        let outline = Arc::new(outline);
        self.by_serial.lock().insert(seal.serial, (seal, outline.clone()));
        outline
    }

    /// Visits the slots of a segment from a change on, of which there is at least one.
    fn measure(&self, sealed: &Sealed, segment: &Segment, first_change: u64) -> Outline {
        let limits = PackLimits::of(sealed.source.directory.config());
        let mut outline = Outline { block_count: 1, ..Outline::default() };
        let mut fill = BlockFill::new(limits);
        let mut visited_count = 0;
        for slot in segment.slots.starting_at(first_change) {
            let main = slot.revision.main;
            // An empty block admits any change, so this repeats once at most.
            while !fill.admit(slot.change, main, slot.record_bytes as usize) {
                outline.block_count += 1;
                outline.block_bytes += fill.bytes() as u64;
                fill = BlockFill::new(limits);
            }
            if outline.marks.last().is_none_or(|mark| mark.seconds != slot.second) {
                outline.marks.push(TimeMark { revision: main, seconds: slot.second });
            }
            visited_count += 1;
        }
        outline.block_bytes += fill.bytes() as u64;
        self.visited_count.fetch_add(visited_count, Ordering::Relaxed);
        outline
    }
}
