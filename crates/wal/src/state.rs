//! The state that the log's three handles share: pending reads and writes, free space, statistics, and the rotation.
//!
//! # Rotation
//!
//! In a rotation the log continues in a file without older bytes, so that all its earlier content can be erased.
//!
//! 1. The next segment is filled with zeroes, if its file is a reused one.
//! 2. The writer begins it, though the current one is not full. No write waits for that.
//! 3. The older files are removed as their entries are purged. None of them is reused.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::entry_index::{EntryIndex, SegmentFile, Terms};
use crate::errors::Failure;
use crate::log_state::LogState;
use crate::queue::{Queue, Unit};
use crate::tail::Tail;
use crate::{LogEntry, Options};

/// Wakes a worker thread that has something to do.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The data shared by [`crate::Log`], [`crate::Writer`] and [`crate::Reader`].
pub struct Shared {
    pub options: Options,
    /// Locked only for a few memory operations at a time, never during disk I/O.
    state: Mutex<State>,
    wakes: RwLock<Wakes>,
}

#[derive(Default)]
struct Wakes {
    writer: Option<Wake>,
    reader: Option<Wake>,
}

/// The log's state in memory.
///
/// - `log_state`, `terms` and `tail` include everything submitted; `entry_index` only what is synced.
/// - Every entry from index `durable_end` on is in `tail`.
#[derive(Default)]
pub struct State {
    pub log_state: LogState,
    pub terms: Terms,
    pub tail: Tail,
    pub entry_index: EntryIndex,
    /// One more than the index of the last entry known to be synced.
    pub durable_end: u64,
    /// For each truncation not yet synced, one more than the index of the last entry it keeps.
    pub truncating: VecDeque<u64>,
    pub queue: Queue,
    pub reads: VecDeque<ReadRequest>,
    /// Segments that are no longer needed but whose files still exist, oldest first.
    pub retired: VecDeque<SegmentFile>,
    /// True when there is no disk space for another segment.
    pub is_full: bool,
    /// True while a batch waits for disk space: see [`crate::Writer`].
    pub is_blocked: bool,
    /// The space left in existing segments.
    pub space: Space,
    pub rotation: Rotation,
    pub failure: Option<Failure>,
    /// Running counters. The fields that describe the current state are filled in by [`crate::Log::stats`].
    pub counted: WalStats,
}

impl State {
    /// True when the disk lacks space for another segment or for the next batch.
    pub fn lacks_space(&self) -> bool {
        self.is_full || self.is_blocked
    }

    /// Panics if an entry that is not synced is missing from the tail, which has its only readable copy.
    pub fn assert_unsynced_entries_are_in_tail(&self) {
        let next_index = self.log_state.next_index();
        let durable_end = self.durable_end;
        assert!(
            durable_end <= next_index,
            "synced up to {durable_end}, submitted up to {next_index}"
        );
        let purged_end = self.log_state.purged.map_or(0, |purged| purged.index + 1);
        let first_unsynced = durable_end.max(purged_end).min(next_index);
        let first = self.tail.first().unwrap_or(next_index);
        assert!(first <= first_unsynced, "the tail begins at {first}, after {first_unsynced}");
        assert_eq!(first + self.tail.len() as u64, next_index, "the tail ends where the log ends");
    }
}

impl Shared {
    pub fn new(options: Options, state: State) -> Shared {
        Shared { options, state: Mutex::new(state), wakes: RwLock::default() }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn set_wakes(&self, writer: Wake, reader: Wake) {
        *self.wakes.write() = Wakes { writer: Some(writer), reader: Some(reader) };
    }

    pub fn wake_writer(&self) {
        notify(self.wakes.read().writer.clone());
    }

    pub fn wake_reader(&self) {
        notify(self.wakes.read().reader.clone());
    }

    /// Stops the log for good and reports the failure to `units`, then to everything in the queue.
    pub fn fail(&self, failure: Failure, units: Vec<Unit>) -> io::Error {
        let (failure, queued) = {
            let mut state = self.lock();
            let failure = state.failure.get_or_insert(failure).clone();
            (failure, state.queue.take_all())
        };
        for unit in units.into_iter().chain(queued) {
            if let Some(done) = unit.done {
                done(Err(failure.error()));
            }
        }
        failure.error()
    }
}

/// Receives the result of a read.
pub type Reply = Box<dyn FnOnce(io::Result<Vec<LogEntry>>) + Send>;

/// A pending read for [`crate::Reader::step`].
pub struct ReadRequest {
    pub range: Range<u64>,
    pub bytes_max: usize,
    pub reply: Reply,
}

/// The space left in the log's segments.
///
/// - Never more than is really left: bytes are subtracted when the writer takes them from the queue, before they are
///   written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Space {
    /// Bytes left in the current segment.
    pub active: u64,
    /// Bytes that fit into the next segment; 0 while there is none.
    pub next: u64,
    /// Bytes promised and not yet submitted.
    pub promised: u64,
}

/// The progress of the last rotation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rotation {
    /// True from the request until the writer has begun the next segment.
    pub is_pending: bool,
    /// The segment that it has begun. 0 before the first rotation.
    pub first_segment: u64,
    /// The index after the last entry in the segments before that.
    pub end: u64,
    /// The newest segment whose file was removed.
    pub removed_segment: u64,
}

impl Rotation {
    /// True if the file of a segment has to be removed.
    pub fn covers(&self, segment: u64) -> bool {
        segment < self.first_segment
    }

    /// True while a file from before the rotation exists. Files are removed in their order.
    pub fn has_old_files(&self) -> bool {
        self.covers(self.removed_segment + 1)
    }
}

/// Counters since the log was opened, and its current state.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct WalStats {
    /// Batches written and synced.
    pub batches: u64,
    /// Records written.
    pub records: u64,
    /// Entries written.
    pub entries: u64,
    /// Bytes written.
    pub bytes_written: u64,
    /// Segments created, in new or in reused files.
    pub segments_made: u64,
    /// Segments created in the file of a purged one.
    pub segments_reused: u64,
    /// Segments removed.
    pub segments_removed: u64,
    /// Reads served from disk.
    pub disk_reads: u64,
    /// Bytes read from disk.
    pub disk_read_bytes: u64,
    /// Current number of segments with records.
    pub segment_count: u64,
    /// Bytes of records in those segments.
    pub live_bytes: u64,
    /// Entries in memory.
    pub tail_entries: u64,
    /// Memory used by those entries, in bytes.
    pub tail_bytes: u64,
    /// Units of work waiting to be written.
    pub queue_units: u64,
    /// Bytes of records waiting to be written.
    pub queue_bytes: u64,
    /// Reads waiting for the disk.
    pub reads_waiting: u64,
    /// True when the disk lacks space for another segment or for the next batch.
    pub is_full: bool,
    /// True once the log has failed for good.
    pub has_failed: bool,
}

/// Calls the wake without holding the lock, so that it may itself call `set_wakes`.
fn notify(wake: Option<Wake>) {
    if let Some(wake) = wake {
        wake();
    }
}
