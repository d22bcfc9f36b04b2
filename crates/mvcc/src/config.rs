//! The limits of a store, and the threads on which it builds its index. This crate starts no thread, so its caller
//! supplies them.

use std::time::Duration;

use parking_lot::Mutex;

/// The limits and intervals of a store. The defaults are meant for production; tests use smaller values.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Config {
    /// The size in bytes at which a block of an export is full. Fewer bytes of changes wait in memory for more.
    pub block_bytes: usize,
    /// The size in bytes above which a record gets its own block of an export.
    pub value_block_bytes: usize,
    /// The size in bytes of the cache for records read from segments.
    pub block_cache_bytes: usize,
    /// The most bytes of records written in one step.
    pub batch_bytes: usize,
    /// The size in bytes at which a segment is full.
    pub segment_bytes: u64,
    /// The most bytes of changes that may wait in memory to be written behind. Beyond it [`Sizes::tail_is_full`] tells
    /// the caller to stop applying entries.
    ///
    /// [`Sizes::tail_is_full`]: crate::Sizes::tail_is_full
    pub tail_bytes_max: usize,
    /// The longest time that a view may keep a replaced segment from being freed. An older view that reads such a
    /// segment gets [`ReadError::Compacted`](crate::ReadError::Compacted).
    pub view_age_max: Duration,
    /// The most bytes of such segments that views may keep for more than a tenth of that time. Segments of a
    /// [kept](crate::View::kept) view are not freed even then.
    pub held_bytes_max: u64,
    /// The least bytes of tombstones of deleted keys that accumulate before older segments are cleaned so that the
    /// tombstones can be dropped. A quarter of the live data is always allowed.
    pub tombstone_bytes_min: u64,
    /// The number of changes checked in one step of a compaction.
    pub compaction_step_changes: usize,
    /// The shortest time between two steps of a compaction. Readers and writers do not wait for it.
    pub compaction_pause: Duration,
    /// The pause after each maintenance step except write-behind, as a multiple of the step's duration. With 2,
    /// maintenance uses at most a third of a core and of the disk.
    pub maintenance_rest: u32,
    /// The threads that build the index at a start, and from a full snapshot.
    pub index_threads: Threads,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            block_bytes: 64 << 10,
            value_block_bytes: 64 << 10,
            block_cache_bytes: 32 << 20,
            batch_bytes: 512 << 10,
            segment_bytes: 64 << 20,
            tail_bytes_max: 64 << 20,
            view_age_max: Duration::from_secs(300),
            held_bytes_max: 1 << 30,
            tombstone_bytes_min: 1 << 20,
            compaction_step_changes: 4096,
            compaction_pause: Duration::ZERO,
            maintenance_rest: 2,
            index_threads: Threads::default(),
        }
    }
}

impl Config {
    /// The size of the tail at which write-behind does not wait for more.
    pub(crate) fn due_bytes(&self) -> u64 {
        self.batch_bytes.min(self.tail_bytes_max) as u64
    }

    /// The size of a key table at which its segment is full. The table is in memory until the segment is sealed, and with short
    /// records it is nearly as large as the segment.
    pub(crate) fn key_table_bytes(&self) -> u64 {
        (self.segment_bytes / 8).max(1 << 20)
    }

    /// True if the maintainer must be woken because the tail has grown from `before` to `after` bytes: it has its
    /// first block, or a whole batch. In between, write-behind waits for a lull, which no publish announces.
    pub(crate) fn is_tail_due(&self, before: u64, after: u64) -> bool {
        (before + 1..=after).contains(&(self.block_bytes as u64)) || after >= self.due_bytes()
    }
}

/// Calls a function on up to this many threads at once, and returns when all calls have returned. It makes at least one call.
pub type RunOnThreads = fn(usize, &(dyn Fn() + Sync));

/// A number of threads, and a way to run on them. The default is the calling thread alone.
#[derive(Clone, Copy, Debug)]
pub struct Threads {
    count: usize,
    run: RunOnThreads,
}

impl Threads {
    /// Uses `count` threads, the calling one included.
    pub fn new(count: usize, run: RunOnThreads) -> Threads {
        Threads { count: count.max(1), run }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Does `work` for each item, on whichever thread is free. The results are in the order of the items.
    pub(crate) fn map<T, R: Send>(
        &self,
        items: impl ExactSizeIterator<Item = T> + Send,
        work: impl Fn(T) -> R + Sync,
    ) -> Vec<R> {
        let thread_count = self.count.min(items.len());
        if thread_count <= 1 {
            return items.map(work).collect();
        }
        let mut results: Vec<Option<R>> = (0..items.len()).map(|_| None).collect();
        let jobs = Mutex::new(items.zip(&mut results));
        let next_job = || jobs.lock().next();
        (self.run)(thread_count, &|| {
            while let Some((item, result)) = next_job() {
                *result = Some(work(item));
            }
        });
        drop(jobs);
        results
            .into_iter()
            .map(|result| result.expect("a call runs until no job is left"))
            .collect()
    }
}

impl Default for Threads {
    fn default() -> Threads {
        Threads::new(1, |_, work| work())
    }
}

impl PartialEq for Threads {
    /// Compares the counts, because the address of a function does not identify it.
    fn eq(&self, other: &Threads) -> bool {
        self.count == other.count
    }
}

impl Eq for Threads {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maintainer_is_woken_for_the_first_block_and_for_a_batch() {
        let config = Config { block_bytes: 10, batch_bytes: 50, ..Config::default() };
        let due = |config: &Config| -> Vec<u64> {
            (1..=8).map(|n| 7 * n).filter(|after| config.is_tail_due(after - 7, *after)).collect()
        };
        assert_eq!(due(&config), [14, 56]);
        assert_eq!(due(&Config { tail_bytes_max: 40, ..config }), [14, 42, 49, 56]);
    }
}
