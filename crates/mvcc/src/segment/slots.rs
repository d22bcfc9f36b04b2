//! The slots of a segment in memory, at about seven bytes each.
//!
//! Slots are encoded one after the other. Every [`GROUP_SLOTS`] slots a whole one is noted, from which decoding can
//! begin. Each append adds an immutable chunk, so that older states share all that they have.

use std::sync::Arc;

use super::slot::{Encoding, Size, Slot};

/// The most slots that a lookup decodes.
const GROUP_SLOTS: usize = 32;

/// The slots of one segment.
///
/// - Changes, revisions and offsets ascend.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slots {
    /// Each chunk with the slot before it, so that a search touches no chunk but the one it finds.
    chunks: Vec<(Slot, Arc<Chunk>)>,
    last: Slot,
    size: Size,
}

#[derive(Debug)]
struct Chunk {
    encoded: Box<[u8]>,
    /// For each group, the slot before it and its offset in `encoded`.
    groups: Box<[(Slot, usize)]>,
}

impl Slots {
    /// The last slot; the default one if there is none.
    pub fn last(&self) -> &Slot {
        &self.last
    }

    /// The size of all changes.
    pub fn size(&self) -> Size {
        self.size
    }

    pub fn extend(&mut self, slots: impl Iterator<Item = Slot>) {
        let before = self.last;
        let mut encoded = Vec::new();
        let mut groups = Vec::new();
        for (index, slot) in slots.enumerate() {
            debug_assert!(slot.revision > self.last.revision, "{slot:?} after {:?}", self.last);
            debug_assert_eq!(slot.ordinal, self.last.ordinal + 1, "{slot:?}");
            if index.is_multiple_of(GROUP_SLOTS) {
                groups.push((self.last, encoded.len()));
            }
            slot.encode(&self.last, Encoding::Memory, &mut encoded);
            self.size += slot.size();
            self.last = slot;
        }
        if !groups.is_empty() {
            let chunk = Chunk { encoded: encoded.into(), groups: groups.into() };
            self.chunks.push((before, Arc::new(chunk)));
        }
    }

    /// The slots from the first one on for which `is_before` is false. It must be true for all slots before that one.
    pub fn seek(&self, is_before: impl Fn(&Slot) -> bool) -> SlotIter<'_> {
        self.seek_within(is_before, |_| usize::MAX)
    }

    /// The slots from a change on.
    pub fn starting_at(&self, change: u64) -> SlotIter<'_> {
        self.seek_within(
            |slot| slot.change < change,
            |before| {
                usize::try_from(change.saturating_sub(before.change + 1)).unwrap_or(usize::MAX)
            },
        )
    }

    /// Like [`Slots::seek`]. Given the slot before a chunk, `skipped_max` is the most slots of it that are skipped. Where no
    /// change was dropped it is exact, which saves the search within the chunk.
    fn seek_within(
        &self,
        is_before: impl Fn(&Slot) -> bool,
        skipped_max: impl Fn(&Slot) -> usize,
    ) -> SlotIter<'_> {
        let after = self.chunks.partition_point(|(before, _)| is_before(before));
        let mut chunks = self.chunks[after.saturating_sub(1)..].iter();
        let (before, rest) = chunks.next().map_or((self.last, [].as_slice()), |(before, chunk)| {
            let mut index = (skipped_max(before) / GROUP_SLOTS).min(chunk.groups.len() - 1);
            if !is_before(&chunk.groups[index].0) {
                let after = chunk.groups[..index].partition_point(|(before, _)| is_before(before));
                index = after.saturating_sub(1);
            }
            let (before, start) = chunk.groups[index];
            (before, &chunk.encoded[start..])
        });
        let mut iter = SlotIter { chunks, rest, next: Some(before) };
        iter.next();
        while iter.next.as_ref().is_some_and(&is_before) {
            iter.next();
        }
        iter
    }

    /// The slot of a change. None if the segment does not have it.
    pub fn get(&self, change: u64) -> Option<Slot> {
        self.starting_at(change).next.filter(|slot| slot.change == change)
    }
}

/// An iterator over slots.
#[derive(Clone, Debug)]
pub(crate) struct SlotIter<'a> {
    chunks: std::slice::Iter<'a, (Slot, Arc<Chunk>)>,
    /// The encoded slots after `next` in its chunk.
    rest: &'a [u8],
    next: Option<Slot>,
}

impl SlotIter<'_> {
    /// Skips to a change if that is cheaper than a new lookup. None if it is not, or if the change is missing.
    pub fn skip_to(&mut self, change: u64) -> Option<Slot> {
        self.next.filter(|next| change.saturating_sub(next.change) < GROUP_SLOTS as u64)?;
        self.find(|slot| slot.change >= change).filter(|slot| slot.change == change)
    }
}

impl Iterator for SlotIter<'_> {
    type Item = Slot;

    #[inline]
    fn next(&mut self) -> Option<Slot> {
        let slot = self.next?;
        if self.rest.is_empty() {
            self.rest = self.chunks.next().map_or(&[], |(_, chunk)| &chunk.encoded);
        }
        self.next = slot.decode_next(Encoding::Memory, &mut self.rest);
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_random::Random;
    use kvorum_types::Revision;

    use super::*;

    fn slot_after(last: &Slot, random: &mut Random) -> Slot {
        let Revision { main, sub } = last.revision;
        let mut gap = |bits: u32| if random.below(4) == 0 { random.below(1 << bits) } else { 0 };
        Slot {
            change: last.change + 1 + gap(40),
            revision: match gap(2) {
                1 => Revision::new(main, sub + 1),
                _ => Revision::new(main + 1 + gap(40) as i64, gap(3) as i64),
            },
            second: gap(33),
            offset: last.end() + gap(16),
            frame_bytes: 10 + gap(20) as u32,
            record_bytes: gap(30) as u32,
            ordinal: last.ordinal + 1,
            is_tombstone: gap(2) > 0,
        }
    }

    #[test]
    fn every_slot_is_found_by_change_and_by_revision() {
        let (mut random, mut slots, mut all) = (Random::new(1), Slots::default(), Vec::new());
        assert_eq!(slots.starting_at(0).next(), None);
        for count in [1, 31, 32, 33, 0, 500, 2, 300] {
            let start = all.len();
            for _ in 0..count {
                let last = all.last().copied().unwrap_or_default();
                let slot = slot_after(&last, &mut random);
                // The last chunk has dropped no change.
                all.push(if count == 300 {
                    Slot { change: last.change + 1, ..slot }
                } else {
                    slot
                });
            }
            slots.extend(all[start..].iter().copied());
        }
        assert_eq!(slots.starting_at(0).collect::<Vec<_>>(), all);
        for (index, slot) in all.iter().enumerate() {
            assert_eq!(slots.get(slot.change), Some(*slot));
            assert_eq!(slots.seek(|other| other.revision < slot.revision).next(), Some(*slot));
            assert_eq!(slots.starting_at(slot.change + 1).next(), all.get(index + 1).copied());
        }
    }
}
