//! A table that maps each change to the older change of the same key that it replaced.
//!
//! The table is indexed by change number and stored in chunks. Its words are atomic only so that the writer can fill a
//! chunk that readers already share. A reader looks up only change numbers that it found in a published tree, and
//! publishing makes everything stored before it visible.
//!
//! Besides the previous change, each entry has a jump to a change further back. With both, a reader reaches any older
//! change in O(log n) steps (jump pointers of skew-binary lists; Myers, "An applicative random-access stack", 1983).

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::Head;

/// The number of changes in a chunk.
const CHUNK_CHANGES: u64 = 2048;

/// The words of an entry: the replaced change's main revision (0 for none), its number with the bits below, its
/// create revision, its version, and the jump with the depth.
const WORDS: usize = 5;

const REPLACED_IS_TOMBSTONE: u64 = 1 << 63;
const IS_TOMBSTONE: u64 = 1 << 62;
const REPLACED_IS_LEASED: u64 = 1 << 61;
const CHANGE_MASK: u64 = REPLACED_IS_LEASED - 1;

/// The jump is stored as the distance to its target, and the depth in the bits above it.
const JUMP_BITS: u32 = 40;
const JUMP_MAX: u64 = (1 << JUMP_BITS) - 1;
const DEPTH_MASK: u64 = (1 << (u64::BITS - JUMP_BITS)) - 1;

/// The history table. A clone is an immutable snapshot and costs one reference count.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    chunks: Arc<Chunks>,
}

#[derive(Clone, Debug, Default)]
struct Chunks {
    /// The number of the first chunk: change number / [`CHUNK_CHANGES`].
    first: u64,
    chunks: Vec<Chunk>,
}

#[derive(Clone, Debug)]
struct Chunk {
    words: Arc<[AtomicU64]>,
    /// The length of each replaced value. As a word of the entry it would take twice the memory.
    value_bytes: Arc<[AtomicU32]>,
}

/// The entry of one change.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Link {
    /// True when the change itself is a tombstone.
    pub is_tombstone: bool,
    /// The change of the same key that this one replaced.
    pub replaced: Option<Head>,
    jump: Option<u64>,
}

impl History {
    /// Creates an empty table that begins at a change.
    pub fn starting_at(change: u64) -> History {
        let chunks = Chunks { first: change / CHUNK_CHANGES, chunks: Vec::new() };
        History { chunks: Arc::new(chunks) }
    }

    /// The entry of a change. None if that part of the table was cut off.
    pub fn link(&self, change: u64) -> Option<Link> {
        let (words, value_bytes) = self.entry(change)?;
        let [main, place, create, version, jump] =
            words.each_ref().map(|w| w.load(Ordering::Relaxed));
        let main = main.cast_signed();
        let replaced = place & CHANGE_MASK;
        let replaced = match place & REPLACED_IS_TOMBSTONE {
            _ if main == 0 => None,
            0 => {
                let create = create.cast_signed();
                let version = version.cast_signed();
                let value_bytes = value_bytes.load(Ordering::Relaxed);
                let head = Head::live(main, create, version, replaced, value_bytes);
                Some(head.leased(place & REPLACED_IS_LEASED != 0))
            }
            _ => Some(Head::tombstone(main, replaced)),
        };
        let distance = jump & JUMP_MAX;
        Some(Link {
            is_tombstone: place & IS_TOMBSTONE != 0,
            replaced,
            jump: (distance != 0).then(|| change - distance),
        })
    }

    /// Adds the entry of a change. Only the writer calls this, and only for unpublished changes.
    pub fn record(&mut self, change: u64, is_tombstone: bool, replaced: Option<&Head>) {
        self.extend_to(change);
        let (jump, depth) = match replaced {
            None => (0, 0),
            Some(replaced) => self.jump_over(change, replaced.change()),
        };
        let place = replaced.map_or(0, Head::change)
            | if is_tombstone { IS_TOMBSTONE } else { 0 }
            | if replaced.is_some_and(Head::is_leased) { REPLACED_IS_LEASED } else { 0 }
            | if replaced.is_some_and(Head::is_tombstone) { REPLACED_IS_TOMBSTONE } else { 0 };
        let stored = [
            replaced.map_or(0, |head| head.main.cast_unsigned()),
            place,
            replaced.map_or(0, |head| head.create.cast_unsigned()),
            replaced.map_or(0, |head| head.version.cast_unsigned()),
            jump | depth << JUMP_BITS,
        ];
        let (words, value_bytes) = self.entry(change).expect("the table was extended to it");
        value_bytes.store(replaced.map_or(0, |head| head.value_bytes), Ordering::Relaxed);
        for (word, value) in words.iter().zip(stored) {
            word.store(value, Ordering::Relaxed);
        }
    }

    /// Computes the jump of a change that replaces `replaced`, as a distance, and its depth.
    fn jump_over(&self, change: u64, replaced: u64) -> (u64, u64) {
        let Some((first_jump, first_depth)) = self.jump(replaced) else {
            return (jump_distance(change, replaced), 1);
        };
        let near = first_jump.unwrap_or(replaced);
        let target = match self.jump(near) {
            Some((second_jump, second_depth)) => {
                let far = second_jump.unwrap_or(near);
                let far_depth = self.jump(far).map_or(0, |(_, depth)| depth);
                // Two jumps of equal length are combined into one.
                let is_even =
                    first_depth.wrapping_sub(second_depth) == second_depth.wrapping_sub(far_depth);
                if is_even { far } else { replaced }
            }
            None => replaced,
        };
        (jump_distance(change, target), (first_depth + 1) & DEPTH_MASK)
    }

    /// The jump target of a change, if it has one, and its depth.
    fn jump(&self, change: u64) -> Option<(Option<u64>, u64)> {
        let ([.., jump], _) = self.entry(change)?;
        let jump = jump.load(Ordering::Relaxed);
        let distance = jump & JUMP_MAX;
        Some(((distance != 0).then(|| change - distance), jump >> JUMP_BITS))
    }

    /// Finds the newest change at or before main revision `at`, starting from a key's newest change. `at` must not be
    /// below the revision at which the table was cut off.
    pub fn at(&self, head: &Head, at: i64) -> Option<Head> {
        let mut head = *head;
        while head.main > at {
            let link = self.link(head.change())?;
            let near = link.replaced?;
            let far = link.jump.and_then(|jump| self.link(jump)).and_then(|link| link.replaced);
            head = far.filter(|far| near.main > at && far.main > at).unwrap_or(near);
        }
        Some(head)
    }

    /// Removes the chunks that end at or before `change`.
    pub fn cut_off_before(&mut self, change: u64) {
        let present = self.chunks.chunks.len() as u64;
        let dropped = (change / CHUNK_CHANGES).saturating_sub(self.chunks.first).min(present);
        if dropped > 0 {
            let chunks = Arc::make_mut(&mut self.chunks);
            chunks.chunks.drain(..dropped as usize);
            chunks.first += dropped;
        }
    }

    fn extend_to(&mut self, change: u64) {
        let wanted = change / CHUNK_CHANGES;
        while self.chunks.first + self.chunks.chunks.len() as u64 <= wanted {
            let words = (0..CHUNK_CHANGES as usize * WORDS).map(|_| AtomicU64::new(0)).collect();
            let value_bytes = (0..CHUNK_CHANGES).map(|_| AtomicU32::new(0)).collect();
            Arc::make_mut(&mut self.chunks).chunks.push(Chunk { words, value_bytes });
        }
    }

    fn entry(&self, change: u64) -> Option<(&[AtomicU64; WORDS], &AtomicU32)> {
        let place = (change / CHUNK_CHANGES).checked_sub(self.chunks.first)?;
        let chunk = self.chunks.chunks.get(usize::try_from(place).ok()?)?;
        let index = (change % CHUNK_CHANGES) as usize;
        Some((chunk.words.as_chunks().0.get(index)?, chunk.value_bytes.get(index)?))
    }
}

/// The distance of a jump, or 0 for no jump if it is too long to store.
fn jump_distance(change: u64, target: u64) -> u64 {
    Some(change - target).filter(|distance| *distance <= JUMP_MAX).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The history of one key changed at main revisions 2, 3, 4 and so on, with a change of another key after each.
    fn long_history(length: u64) -> (History, Head) {
        let mut history = History::starting_at(0);
        let mut head: Option<Head> = None;
        for n in 0..length {
            let (change, main) = (2 * n, n as i64 + 2);
            let is_tombstone = n % 5 == 4;
            history.record(change, is_tombstone, head.as_ref());
            history.record(change + 1, false, None);
            head = Some(match is_tombstone {
                true => Head::tombstone(main, change),
                false => Head::live(main, main - (n % 5) as i64, (n % 5) as i64 + 1, change, 0),
            });
        }
        (history, head.unwrap())
    }

    #[test]
    fn every_old_version_is_found() {
        let (history, head) = long_history(5000);
        assert_eq!(history.at(&head, 1), None);
        for at in 2..=5001 {
            let found = history.at(&head, at).unwrap();
            let n = at - 2;
            assert_eq!((found.main, found.change()), (at, 2 * n as u64));
            assert_eq!(found.is_tombstone(), n % 5 == 4);
            if !found.is_tombstone() {
                assert_eq!((found.create, found.version), (at - n % 5, n % 5 + 1));
            }
        }
    }

    #[test]
    fn an_old_version_takes_few_steps() {
        let (history, head) = long_history(100_000);
        for at in [2, 3, 1000, 50_000, 99_999] {
            let (mut at_head, mut steps) = (head, 0);
            while at_head.main > at {
                // This repeats the loop of `at` to count its steps.
                let link = history.link(at_head.change()).unwrap();
                let near = link.replaced.unwrap();
                let far = link.jump.and_then(|jump| history.link(jump)).and_then(|l| l.replaced);
                at_head = far.filter(|far| near.main > at && far.main > at).unwrap_or(near);
                steps += 1;
            }
            assert!(steps < 80, "{steps} steps to revision {at}");
        }
    }

    #[test]
    fn a_table_that_was_cut_off_still_answers_above_the_cut() {
        let (mut history, head) = long_history(20_000);
        let pinned = history.clone();
        // Change 20,000 has revision 10,002.
        history.cut_off_before(20_000);
        assert_eq!(history.link(2), None);
        for at in [10_002, 10_003, 15_000, 20_001] {
            assert_eq!(history.at(&head, at).map(|found| found.main), Some(at));
        }
        assert_eq!(
            pinned.at(&head, 7).map(|found| found.main),
            Some(7),
            "a pinned table keeps all"
        );
        history.record(40_000, false, Some(&head));
        assert_eq!(history.link(40_000).unwrap().replaced, Some(head));
    }
}
