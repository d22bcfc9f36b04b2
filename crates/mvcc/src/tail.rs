//! The newest changes, kept in memory until they are written into a segment.
//!
//! Changes are stored in chunks of slots, and each slot is written once. The writer fills slots of a chunk that readers
//! already share; a reader uses only the slots below the end of the state that it pinned. Many changes share one
//! allocation for their bytes.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kvorum_types::Revision;

use crate::change::{CHANGE_OVERHEAD_BYTES, StoredChange};
use crate::record::Record;
use crate::segment::Slot;

const CHUNK_CHANGES: u64 = 256;

/// The most bytes of changes below the start that the first chunk may keep. Above that the chunk is replaced by a copy
/// without them. Otherwise up to 256 large records would stay in memory until the last of them is written behind.
const CUT_BYTES_MAX: u64 = 256 << 10;

/// A change in memory.
#[derive(Clone, Debug)]
pub(crate) struct TailChange {
    pub revision: Revision,
    /// Seconds since the Unix epoch; 0 if the time is unknown.
    pub second: u64,
    pub is_tombstone: bool,
    pub record: Bytes,
}

impl TailChange {
    /// The logical size of the change, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.record.len() as u64 + CHANGE_OVERHEAD_BYTES
    }
}

#[derive(Debug)]
struct Chunk {
    slots: Box<[OnceLock<TailChange>]>,
}

impl Chunk {
    fn new() -> Chunk {
        Chunk { slots: (0..CHUNK_CHANGES).map(|_| OnceLock::new()).collect() }
    }

    /// The total size of the changes in the slots before `place`, in bytes.
    fn bytes_before(&self, place: usize) -> u64 {
        self.slots[..place].iter().filter_map(OnceLock::get).map(TailChange::stored_bytes).sum()
    }

    /// Copies the chunk without the changes before `place`.
    fn without(&self, place: usize) -> Chunk {
        let kept = self.slots[place..].iter().cloned();
        Chunk { slots: (0..place).map(|_| OnceLock::new()).chain(kept).collect() }
    }
}

/// The changes from `start` up to `end`, as seen by one state.
#[derive(Clone, Debug)]
pub(crate) struct Tail {
    start: u64,
    end: u64,
    /// The total bytes of changes ever published, up to `start` and up to `end`.
    bytes_start: u64,
    bytes_end: u64,
    chunks: Arc<Chunks>,
}

#[derive(Clone, Debug)]
struct Chunks {
    /// The number of the first chunk: change number / [`CHUNK_CHANGES`].
    first: u64,
    chunks: Vec<Arc<Chunk>>,
}

impl Tail {
    /// Creates an empty tail whose first change will be `start`.
    pub fn new(start: u64) -> Tail {
        let chunks = Arc::new(Chunks { first: start / CHUNK_CHANGES, chunks: Vec::new() });
        Tail { start, end: start, bytes_start: 0, bytes_end: 0, chunks }
    }

    /// The first change that is not in a segment.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The number after the last change.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The total size of the changes in the tail, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes_end - self.bytes_start
    }

    /// Appends changes.
    pub fn push(&mut self, changes: impl Iterator<Item = TailChange>) {
        for change in changes {
            let number = self.end / CHUNK_CHANGES;
            if number >= self.chunks.first + self.chunks.chunks.len() as u64 {
                Arc::make_mut(&mut self.chunks).chunks.push(Arc::new(Chunk::new()));
            }
            self.bytes_end += change.stored_bytes();
            let slot = self.slot(self.end).expect("the chunk is there");
            let was_empty = slot.set(change).is_ok();
            assert!(was_empty, "change {} is published once", self.end);
            self.end += 1;
        }
    }

    /// Removes the changes below `start`, whose total size is `bytes`. Older states keep them.
    pub fn cut_off_before(&mut self, start: u64, bytes: u64) {
        assert!(
            start >= self.start && start <= self.end,
            "{start} in {}..{}",
            self.start,
            self.end
        );
        self.start = start;
        self.bytes_start += bytes;
        let present = self.chunks.chunks.len() as u64;
        let dropped = (start / CHUNK_CHANGES).saturating_sub(self.chunks.first).min(present);
        if dropped > 0 {
            let chunks = Arc::make_mut(&mut self.chunks);
            chunks.chunks.drain(..dropped as usize);
            chunks.first += dropped;
        }
        self.shed_first((start % CHUNK_CHANGES) as usize);
    }

    /// Frees the first chunk's changes before `place` if they are large enough.
    fn shed_first(&mut self, place: usize) {
        let Some(first) = self.chunks.chunks.first() else { return };
        if first.bytes_before(place) > CUT_BYTES_MAX {
            let shed = Arc::new(first.without(place));
            Arc::make_mut(&mut self.chunks).chunks[0] = shed;
        }
    }

    /// A change of the tail.
    pub fn get(&self, change: u64) -> Option<&TailChange> {
        (self.start..self.end).contains(&change).then(|| self.slot(change)?.get())?
    }

    /// A change of the tail, with its number.
    pub fn stored(&self, change: u64) -> Option<StoredChange> {
        let found = self.get(change)?;
        Some(StoredChange {
            change,
            revision: found.revision,
            second: found.second,
            is_tombstone: found.is_tombstone,
            record: Record::from_checked(found.record.clone()),
        })
    }

    /// The slots of the changes from `from` on. They have no position in a file.
    pub fn slots_from(&self, from: u64) -> impl Iterator<Item = Slot> + '_ {
        (from.max(self.start)..self.end).map_while(|change| {
            let TailChange { revision, second, is_tombstone, ref record } = *self.get(change)?;
            let record_bytes = u32::try_from(record.len()).ok()?;
            Some(Slot { change, revision, second, record_bytes, is_tombstone, ..Slot::default() })
        })
    }

    /// The number of the first change at or after a revision.
    pub fn change_at(&self, revision: Revision) -> u64 {
        let mut low = self.start;
        let mut high = self.end;
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle) {
                Some(change) if change.revision < revision => low = middle + 1,
                _ => high = middle,
            }
        }
        low
    }

    fn slot(&self, change: u64) -> Option<&OnceLock<TailChange>> {
        let place = (change / CHUNK_CHANGES).checked_sub(self.chunks.first)?;
        let chunk = self.chunks.chunks.get(usize::try_from(place).ok()?)?;
        chunk.slots.get((change % CHUNK_CHANGES) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(main: i64) -> TailChange {
        TailChange {
            revision: Revision::new(main, 0),
            second: 0,
            is_tombstone: false,
            record: Bytes::from(vec![0; main as usize % 7]),
        }
    }

    #[test]
    fn large_changes_are_let_go_of_as_soon_as_they_are_cut_off() {
        const RECORD_BYTES: usize = 100 << 10;
        let held = Arc::new(vec![0_u8; RECORD_BYTES]);
        struct Holder(Arc<Vec<u8>>);
        impl AsRef<[u8]> for Holder {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }
        let large = |main| TailChange {
            revision: Revision::new(main, 0),
            second: 0,
            is_tombstone: false,
            record: Bytes::from_owner(Holder(held.clone())),
        };
        let bytes_each = RECORD_BYTES as u64 + CHANGE_OVERHEAD_BYTES;
        // The tail starts in the middle of a chunk, and no chunk is full at the cut.
        let mut tail = Tail::new(1000);
        tail.push((0..12).map(large));
        let pinned = tail.clone();
        tail.cut_off_before(1010, 10 * bytes_each);
        assert_eq!(Arc::strong_count(&held), 1 + 12, "the older state has all");
        drop(pinned);
        assert_eq!(Arc::strong_count(&held), 1 + 2);
        tail.push((12..14).map(large));
        let revisions: Vec<_> = tail.slots_from(0).map(|slot| slot.revision.main).collect();
        assert_eq!((revisions, tail.bytes()), (vec![10, 11, 12, 13], 4 * bytes_each));
    }

    #[test]
    fn pinned_tails_keep_their_changes_while_the_tail_moves_on() {
        let mut tail = Tail::new(1000);
        let mut pinned = Vec::new();
        for round in 0..40 {
            tail.push((0..50).map(|n| change(round * 50 + n)));
            pinned.push(tail.clone());
            if round % 4 == 3 {
                let start = tail.end() - 30;
                let bytes =
                    (tail.start()..start).map(|c| tail.get(c).unwrap().stored_bytes()).sum();
                tail.cut_off_before(start, bytes);
            }
        }
        assert_eq!((tail.start(), tail.end()), (2970, 3000));
        let held: u64 = tail.slots_from(0).map(|slot| slot.size().logical_bytes).sum();
        assert_eq!(tail.bytes(), held);
        assert!(tail.get(2969).is_none() && tail.get(3000).is_none());
        for tail in &pinned {
            for number in tail.start()..tail.end() {
                assert_eq!(tail.get(number).unwrap().revision.main, number as i64 - 1000);
            }
            assert_eq!(tail.change_at(Revision::new(0, 0)), tail.start());
            let last = tail.end() as i64 - 1000;
            assert_eq!(tail.change_at(Revision::new(last - 1, 0)), tail.end() - 1);
            assert_eq!(tail.change_at(Revision::new(last, 0)), tail.end());
        }
    }
}
