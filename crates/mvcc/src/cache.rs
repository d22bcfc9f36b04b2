//! A cache of hot records. The kernel's page cache is the large cache behind it.
//!
//! Both readers and the machine's applies use the cache, so neither may block in it: a shard that is locked counts as a
//! cache miss. Records are evicted by the second-chance algorithm, so that one long range read does not evict frequently
//! used ones.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};

use parking_lot::{Mutex, MutexGuard};

use crate::record::Record;

/// The number of shards. Neighbouring changes are in different shards, which reduces contention.
const SHARD_COUNT: usize = 8;

/// The number of attempts to lock a busy shard, which is held for a few instructions only.
const TRIES: usize = 64;

/// The memory for a cached record beside its bytes: its entries in map and queue, and the header of its allocation.
const OVERHEAD_BYTES: usize = 160;

/// A cache of records by change number, bounded in bytes.
#[derive(Debug)]
pub(crate) struct RecordCache {
    shards: [Mutex<Shard>; SHARD_COUNT],
    shard_bytes_max: usize,
}

#[derive(Debug, Default)]
struct Shard {
    cached: HashMap<u64, Cached, BuildHasherDefault<NumberHasher>>,
    /// Every change in `cached`, in eviction order.
    queue: VecDeque<u64>,
    bytes: usize,
}

#[derive(Debug)]
struct Cached {
    record: Record,
    was_used: bool,
}

impl RecordCache {
    /// Creates a cache that takes at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> RecordCache {
        RecordCache { shards: Default::default(), shard_bytes_max: bytes_max / SHARD_COUNT }
    }

    /// Returns the record if it is cached and its shard can be locked without waiting.
    pub fn get(&self, change: u64) -> Option<Record> {
        let mut shard = self.shard(change)?;
        let cached = shard.cached.get_mut(&change)?;
        cached.was_used = true;
        Some(cached.record.clone())
    }

    /// Adds a record that shares its memory with no other, unless it is larger than a shard's limit.
    pub fn insert(&self, change: u64, record: &Record) {
        let bytes = cost(record);
        if bytes > self.shard_bytes_max {
            return;
        }
        let Some(mut shard) = self.shard(change) else { return };
        if shard.cached.insert(change, Cached { record: record.clone(), was_used: false }).is_some()
        {
            return;
        }
        shard.queue.push_back(change);
        shard.bytes += bytes;
        while shard.bytes > self.shard_bytes_max {
            shard.evict_one();
        }
    }

    fn shard(&self, change: u64) -> Option<MutexGuard<'_, Shard>> {
        let shard = &self.shards[(change % SHARD_COUNT as u64) as usize];
        for _ in 0..TRIES {
            if let Some(guard) = shard.try_lock() {
                return Some(guard);
            }
            std::hint::spin_loop();
        }
        None
    }
}

impl Shard {
    fn evict_one(&mut self) {
        let Some(change) = self.queue.pop_front() else { return };
        let Some(cached) = self.cached.get_mut(&change) else { return };
        if std::mem::take(&mut cached.was_used) {
            self.queue.push_back(change);
        } else if let Some(cached) = self.cached.remove(&change) {
            self.bytes -= cost(&cached.record);
        }
    }
}

fn cost(record: &Record) -> usize {
    record.bytes().len() + OVERHEAD_BYTES
}

/// Hashes a change number with one multiplication. Clients do not choose these numbers.
#[derive(Default)]
struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        let product = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = product ^ (product >> 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(bytes: usize) -> Record {
        Record::from_checked(vec![0; bytes].into())
    }

    #[test]
    fn the_cache_stays_within_its_bytes_and_keeps_what_is_used() {
        let cache = RecordCache::new(SHARD_COUNT * 10_000);
        // All of these changes fall into one shard.
        let changes: Vec<u64> = (0..50).map(|n| n * SHARD_COUNT as u64).collect();
        for &change in &changes {
            cache.insert(change, &record(1000 - OVERHEAD_BYTES));
            assert!(cache.get(changes[0]).is_some(), "used before each eviction");
        }
        let held = changes.iter().filter(|change| cache.get(**change).is_some()).count();
        assert_eq!(held, 10, "10,000 bytes hold ten records that cost 1,000");
        cache.insert(3, &record(20_000));
        assert!(cache.get(3).is_none(), "larger than a shard");
    }
}
