//! A cache of hot records. The kernel's page cache is the large cache behind it.
//!
//! - **Nobody blocks.** Readers and the applier share the cache, so a shard that is locked counts as a miss.
//! - **Neighbouring changes form a group.** A range takes one lock and one lookup for all its records in a group.
//! - **Short records are packed** once several of a group are read. That saves a third of their memory, and most misses.
//! - **A full cache admits few reads.** Most records are read once. A hot one is read again, and soon gets in.
//! - **Eviction is by second chance**, so that one long range does not evict the records that are used often.

mod group;

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use self::group::{PACKED_BYTES_MAX, cost};
use crate::record::Record;

pub(crate) use self::group::Group;

/// The number of shards. Neighbouring groups are in different shards, which reduces contention.
const SHARD_COUNT: usize = 8;

/// A group is worth packing once this many of its records are cached or missed.
const PACKED_RECORDS_MIN: usize = 4;

/// The number of attempts to lock a busy shard, which is held for one group only.
const TRIES: usize = 64;

/// A full cache admits the records of one read in this many.
const ADMISSION_INTERVAL: u64 = 8;

/// One allocation may take this part of the cache, as its divisor.
const ALLOCATION_SHARE_DIVISOR: usize = 8;

/// The most groups that one insertion visits to free memory.
const EVICTION_STEPS_MAX: usize = 4096;

/// 2^64 divided by the golden ratio. Its multiples spread evenly, and so does every n-th of them.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// A cache of records by change number.
///
/// - `bytes <= bytes_max`.
#[derive(Debug, Default)]
pub(crate) struct RecordCache {
    shards: [Mutex<Shard>; SHARD_COUNT],
    bytes: AtomicUsize,
    bytes_max: usize,
    /// True from the first eviction on.
    is_full: AtomicBool,
    /// Counts eviction steps, which go through the shards in turn.
    eviction_count: AtomicUsize,
    /// Advances by [`GOLDEN_STEP`] for each read that asks for admission.
    admission_phase: AtomicU64,
}

#[derive(Debug, Default)]
struct Shard {
    groups: HashMap<u64, Group, BuildHasherDefault<NumberHasher>>,
    /// The number of every group in `groups`, in eviction order.
    queue: VecDeque<u64>,
}

/// Looks up changes in ascending order. It keeps the shard of the last one locked, so drop it before any wait.
pub(crate) struct Cursor<'a> {
    cache: &'a RecordCache,
    group_number: Option<u64>,
    /// None if that group is not cached, or its shard was busy.
    group: Option<MappedMutexGuard<'a, Group>>,
}

impl RecordCache {
    /// Creates a cache that takes at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> RecordCache {
        RecordCache { bytes_max, ..RecordCache::default() }
    }

    pub fn cursor(&self) -> Cursor<'_> {
        Cursor { cache: self, group_number: None, group: None }
    }

    /// True if a read should insert the records that it has missed. Ask once for each read.
    pub fn admits_read(&self) -> bool {
        !self.is_full.load(Relaxed)
            || self.admission_phase.fetch_add(GOLDEN_STEP, Relaxed) < u64::MAX / ADMISSION_INTERVAL
    }

    /// True if a read that has missed this many records of a group should insert the whole group, if that is short.
    pub fn is_worth_packing(&self, number: u64, missed_count: usize) -> bool {
        let cached_count = || self.lock(number)?.groups.get(&number).map(Group::record_count);
        missed_count + cached_count().unwrap_or(0) >= PACKED_RECORDS_MIN
    }

    /// The most bytes of records in a packed group.
    pub fn packed_bytes_max(&self) -> usize {
        PACKED_BYTES_MAX.min(self.bytes_max / ALLOCATION_SHARE_DIVISOR)
    }

    /// Adds a record that shares its memory with no other, unless it is too large or its shard is busy.
    pub fn insert(&self, change: u64, record: &Record) {
        let number = Group::number_of(change);
        let bytes = cost(record);
        if bytes > self.bytes_max / ALLOCATION_SHARE_DIVISOR || !self.reserve(bytes) {
            return;
        }
        if !self.lock(number).is_some_and(|mut shard| shard.group(number).insert(change, record)) {
            self.bytes.fetch_sub(bytes, Relaxed);
        }
    }

    /// Replaces what is cached of a group, unless its shard is busy.
    pub fn insert_group(&self, number: u64, mut group: Group) {
        if self.reserve(group.cost()) {
            if let Some(mut shard) = self.lock(number) {
                std::mem::swap(shard.group(number), &mut group);
            }
            self.bytes.fetch_sub(group.cost(), Relaxed);
        }
    }

    /// Evicts records until `bytes` more fit, and counts those. Returns false if that takes too many steps.
    fn reserve(&self, bytes: usize) -> bool {
        let add = |held: usize| Some(held + bytes).filter(|sum| *sum <= self.bytes_max);
        for _ in 0..EVICTION_STEPS_MAX {
            if self.bytes.fetch_update(Relaxed, Relaxed, add).is_ok() {
                return true;
            }
            self.is_full.store(true, Relaxed);
            let shard = &self.shards[self.eviction_count.fetch_add(1, Relaxed) % SHARD_COUNT];
            self.bytes.fetch_sub(shard.try_lock().map_or(0, |mut shard| shard.evict()), Relaxed);
        }
        false
    }

    /// Locks the shard of a group, unless it stays busy.
    fn lock(&self, number: u64) -> Option<MutexGuard<'_, Shard>> {
        let shard = &self.shards[(number % SHARD_COUNT as u64) as usize];
        for _ in 0..TRIES {
            if let Some(guard) = shard.try_lock() {
                return Some(guard);
            }
            std::hint::spin_loop();
        }
        None
    }
}

impl Cursor<'_> {
    /// Returns the record if it is cached and its shard can be locked without waiting.
    #[inline]
    pub fn get(&mut self, change: u64) -> Option<Record> {
        let number = Group::number_of(change);
        if self.group_number != Some(number) {
            self.move_to(number);
        }
        self.group.as_mut()?.get(change)
    }

    fn move_to(&mut self, number: u64) {
        // The next group may be in the same shard.
        self.group = None;
        self.group_number = Some(number);
        self.group = self.cache.lock(number).and_then(|shard| {
            MutexGuard::try_map(shard, |shard| shard.groups.get_mut(&number)).ok()
        });
    }
}

impl Shard {
    /// The group of this number. A new one is the last to be evicted.
    fn group(&mut self, number: u64) -> &mut Group {
        self.groups.entry(number).or_insert_with(|| {
            self.queue.push_back(number);
            Group::empty()
        })
    }

    /// Evicts the unused records of the oldest group. Returns the bytes freed.
    fn evict(&mut self) -> usize {
        let Some(number) = self.queue.pop_front() else { return 0 };
        let group = self.groups.get_mut(&number).expect("a queued group is cached");
        let bytes = group.cost();
        if group.evict_unused() {
            self.queue.push_back(number);
            return bytes - group.cost();
        }
        self.groups.remove(&number);
        bytes
    }
}

/// Hashes a group number with one multiplication. Clients do not choose these numbers.
#[derive(Default)]
struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        let product = (self.0 ^ number).wrapping_mul(GOLDEN_STEP);
        self.0 = product ^ (product >> 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use kvorum_random::Random;

    use super::group::OVERHEAD_BYTES;
    use super::*;

    /// A record that costs 1,000 bytes and names its change.
    fn record(change: u64) -> Record {
        let mut bytes = change.to_le_bytes().to_vec();
        bytes.resize(1000 - OVERHEAD_BYTES, 0);
        Record::from_checked(bytes.into())
    }

    fn held_bytes(cache: &RecordCache) -> usize {
        let of_shard = |shard: &Mutex<Shard>| shard.lock().groups.values().map(Group::cost).sum();
        cache.shards.iter().map::<usize, _>(of_shard).sum()
    }

    #[test]
    fn the_cache_stays_within_its_bytes_and_keeps_what_is_used() {
        let cache = RecordCache::new(10_000);
        // The used record shares its group with unused ones.
        for change in 0..50 {
            cache.insert(change, &record(change));
            assert!(cache.cursor().get(0).is_some(), "used before each eviction");
            assert!(held_bytes(&cache) <= 10_000);
        }
        cache.insert(99, &Record::from_checked(vec![0; 2000].into()));
        assert!(cache.cursor().get(99).is_none(), "larger than an eighth of the cache");
    }

    #[test]
    fn the_records_of_one_group_may_fill_the_whole_cache() {
        let cache = RecordCache::new(20_000);
        (0..20).for_each(|change| cache.insert(change, &record(change)));
        let mut cursor = cache.cursor();
        assert!((0..20).all(|change| cursor.get(change) == Some(record(change))));
    }

    #[test]
    fn a_hit_is_the_record_of_its_change_and_all_bytes_are_counted() {
        let (cache, mut random) = (RecordCache::new(100_000), Random::new(1));
        for _ in 0..2000 {
            let (inserted, first) = (random.below(600), random.below(600));
            if random.below(20) == 0 {
                let number = Group::number_of(inserted);
                let changes = Group::changes(number).filter(|change| change % 3 == inserted % 3);
                let records: Vec<_> = changes.map(|change| (change, record(change))).collect();
                cache.insert_group(number, Group::packed(&records));
                assert_eq!(cache.cursor().get(inserted), Some(record(inserted)));
            } else {
                cache.insert(inserted, &record(inserted));
            }
            let mut cursor = cache.cursor();
            for change in (first..600).step_by(1 + random.below(300) as usize).take(3) {
                assert!(cursor.get(change).is_none_or(|found| found == record(change)));
            }
        }
        assert_eq!(cache.bytes.load(Relaxed), held_bytes(&cache));
        assert!((80_000..=100_000).contains(&held_bytes(&cache)));
    }

    #[test]
    fn a_full_cache_admits_some_reads_of_every_repeating_pattern() {
        let cache = RecordCache::new(10_000);
        assert!((0..100).all(|_| cache.admits_read()), "nothing has to be evicted yet");
        (0..11).for_each(|change| cache.insert(change, &record(change)));
        let admitted: Vec<bool> = (0..8000).map(|_| cache.admits_read()).collect();
        assert!((990..1010).contains(&admitted.iter().filter(|is| **is).count()));
        for period in 1..=32 {
            for phase in 0..period {
                assert!(admitted[phase..].iter().step_by(period).any(|is| *is), "{phase}/{period}");
            }
        }
    }
}
