//! The log's public handle: append, vote, truncate, purge and read.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use kvorum_types::Position;
use parking_lot::MutexGuard;

use crate::entry_index::SegmentSize;
use crate::log_state::{LogEntry, Vote, later};
use crate::queue::{Done, Unit, Work, entry_record};
use crate::reader;
use crate::record::{ENTRY_BYTES_MAX, Record};
use crate::reservation::{self, ReserveOutcome};
use crate::state::{ReadRequest, Reply, Shared, State, Wake, WalStats};

/// A cloneable handle to the log. Only [`Log::read_through`] waits for the disk.
///
/// A submitted change is visible to reads at once, is written and synced in the order of submission, and is reported in
/// that order through its [`Done`]. After a failure the log accepts nothing more, but entries in memory can still be
/// read.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
}

/// The result of [`Log::read`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Read {
    /// The entries. Empty only if the range is empty or begins after the end of the log.
    Entries(Vec<LogEntry>),
    /// The first entry is no longer in memory: use [`Log::read_on_disk`].
    OnDisk,
}

impl Log {
    pub(crate) fn new(shared: Arc<Shared>) -> Log {
        Log { shared }
    }

    /// Appends entries. They must follow the last one without a gap and without falling terms, and be no longer than
    /// [`ENTRY_BYTES_MAX`] each.
    pub fn append(&self, entries: Vec<LogEntry>, done: Done) {
        let bytes: usize = entries.iter().map(crate::encoder::entry_bytes).sum();
        let mut state = self.shared.lock();
        let waiting = state.queue.bytes();
        if waiting > 0 && waiting + bytes > self.shared.options.queue_bytes {
            drop(state);
            let text = format!("the log's write queue is full: {waiting} bytes are pending");
            return done(Err(io::Error::new(io::ErrorKind::ResourceBusy, text)));
        }
        let Some(done) = refuse_after_failure(&mut state, done) else { return };
        for entry in &entries {
            let length = entry.payload.len();
            assert!(length <= ENTRY_BYTES_MAX, "an entry of {length} bytes");
            submit(&mut state, &entry_record(entry));
            state.terms.push(entry.position);
            state.tail.push(entry.clone());
        }
        let keep_from = state.durable_end;
        state.tail.evict(self.shared.options.tail_bytes, keep_from);
        let was_empty = state.queue.is_empty();
        state.queue.push_entries(entries, self.shared.options.batch_bytes, done);
        self.wake_writer(state, was_empty);
    }

    /// Reserves space for `entry_count` entries, with `payload_bytes` of payload in total, that are about to be
    /// appended. An append without a promise may have to wait for disk space, and so do the votes behind it.
    pub fn reserve(&self, entry_count: usize, payload_bytes: usize) -> ReserveOutcome {
        reservation::reserve(&self.shared, entry_count, payload_bytes)
    }

    /// Saves a vote.
    pub fn save_vote(&self, vote: Vote, done: Done) {
        let mut state = self.shared.lock();
        let Some(done) = refuse_after_failure(&mut state, done) else { return };
        submit(&mut state, &Record::Vote(vote));
        self.push(state, Unit::new(Work::Vote(vote), Some(done)));
    }

    /// Drops the entries after index `last`, or all of them for `None`. An index past the end drops nothing.
    ///
    /// # Panics
    ///
    /// If this would drop purged entries: they are committed and cannot be wrong.
    pub fn truncate_after(&self, last: Option<u64>, done: Done) {
        let mut state = self.shared.lock();
        let Some(done) = refuse_after_failure(&mut state, done) else { return };
        let end = last.map_or(0, |last| last.saturating_add(1)).min(state.log_state.next_index());
        let purged = state.log_state.purged;
        let purged_end = purged.map_or(0, |purged| purged.index + 1);
        assert!(end >= purged_end, "truncation after {last:?}, purged {purged:?}");
        let last_retained = end.checked_sub(1).map(|index| {
            let term = state.terms.get(index).expect("entries not purged have a known term");
            Position::new(term, index)
        });
        submit(&mut state, &Record::Truncate(last_retained));
        state.terms.truncate(last_retained);
        state.tail.truncate(end);
        state.durable_end = state.durable_end.min(end);
        state.truncating.push_back(end);
        state.assert_unsynced_entries_are_in_tail();
        self.push(state, Unit::new(Work::Truncate(last_retained), Some(done)));
    }

    /// Drops the entries up to `upto`. If the log ends before `upto`, it continues after `upto`.
    ///
    /// The caller guarantees that the effects of these entries are durable elsewhere.
    pub fn purge(&self, upto: Position) {
        let mut state = self.shared.lock();
        if state.failure.is_some()
            || state.log_state.purged.is_some_and(|old| old.index >= upto.index)
        {
            return;
        }
        submit(&mut state, &Record::Purge(upto));
        state.terms.purge(upto);
        state.tail.purge(upto.index + 1);
        state.assert_unsynced_entries_are_in_tail();
        self.push(state, Unit::new(Work::Purge(upto), None));
    }

    /// Begins a new segment, so that purges remove every byte that the log has held so far. See [`Log::rotated_end`].
    pub fn rotate(&self) {
        self.shared.lock().rotation.is_pending = true;
        self.shared.wake_reader();
        self.shared.wake_writer();
    }

    /// The index before which entries must be purged for the files from before the last [`Log::rotate`] to go. None once
    /// they are gone.
    pub fn rotated_end(&self) -> Option<u64> {
        let state = self.shared.lock();
        let next_index = state.log_state.next_index();
        match state.rotation {
            rotation if rotation.is_pending => Some(next_index),
            rotation => rotation.has_old_files().then_some(rotation.end.min(next_index)),
        }
    }

    /// Evicts entries up to index `last` from memory, except the newest, because every peer likely to ask already has
    /// them. They stay on disk.
    pub fn shorten_tail(&self, last: u64) {
        let options = &self.shared.options;
        let mut state = self.shared.lock();
        let keep_from = state.durable_end.min(last.saturating_add(1));
        state.tail.evict(options.idle_tail_bytes.min(options.tail_bytes), keep_from);
    }

    /// Sets the position up to which entries are known to be committed. It is written along with the next batch.
    pub fn set_committed(&self, position: Position) {
        let mut state = self.shared.lock();
        state.log_state.committed = later(state.log_state.committed, Some(position));
    }

    /// Writes the committed position soon, with a batch that repeats the vote.
    pub fn save_committed(&self) {
        let state = self.shared.lock();
        if let Some(vote) = state.log_state.vote
            && state.failure.is_none()
            && state.queue.is_empty()
        {
            self.push(state, Unit::new(Work::Vote(vote), None));
        }
    }

    /// The newest vote.
    pub fn vote(&self) -> Option<Vote> {
        self.shared.lock().log_state.vote
    }

    /// The newest position given to [`Log::set_committed`].
    pub fn committed(&self) -> Option<Position> {
        self.shared.lock().log_state.committed
    }

    /// The last purged entry.
    pub fn purged(&self) -> Option<Position> {
        self.shared.lock().log_state.purged
    }

    /// The last entry, which may be purged already.
    pub fn last(&self) -> Option<Position> {
        self.shared.lock().log_state.last
    }

    /// The index of the first entry that can be read.
    pub fn first_index(&self) -> Option<u64> {
        let log_state = self.shared.lock().log_state;
        let first = log_state.purged.map_or(0, |purged| purged.index + 1);
        (first < log_state.next_index()).then_some(first)
    }

    /// The index of the last entry that is known to be synced.
    pub fn durable_index(&self) -> Option<u64> {
        self.shared.lock().durable_end.checked_sub(1)
    }

    /// The term of an entry that can be read, or of the last purged one.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.shared.lock().terms.get(index)
    }

    /// Reads the entries of `range` from memory: as many as fit into `bytes_max`, but at least one.
    pub fn read(&self, range: Range<u64>, bytes_max: usize) -> Read {
        let state = self.shared.lock();
        if range.is_empty() || range.start >= state.log_state.next_index() {
            return Read::Entries(Vec::new());
        }
        state.tail.read(&range, bytes_max).map_or(Read::OnDisk, Read::Entries)
    }

    /// Queues a read of `range` for [`crate::Reader::step`]. It returns at least one entry and at most `bytes_max`
    /// bytes, sometimes fewer than would fit. `reply` gets [`io::ErrorKind::NotFound`] if the first entry is not in the
    /// log (any more), [`io::ErrorKind::ResourceBusy`] if too many reads are pending, and
    /// [`io::ErrorKind::InvalidData`] if the disk returned other bytes than were written: then the log must not be used
    /// any further.
    pub fn read_on_disk(&self, range: Range<u64>, bytes_max: usize, reply: Reply) {
        let mut state = self.shared.lock();
        if state.reads.len() >= self.shared.options.reads_waiting {
            drop(state);
            let text = "too many reads of the log are pending";
            return reply(Err(io::Error::new(io::ErrorKind::ResourceBusy, text)));
        }
        state.reads.push_back(ReadRequest { range, bytes_max, reply });
        drop(state);
        self.shared.wake_reader();
    }

    /// Reads like [`Log::read_on_disk`], from memory or disk, but blocks until done. Meant for a member that is
    /// starting.
    pub fn read_through(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<LogEntry>> {
        match self.read(range.clone(), bytes_max) {
            Read::Entries(entries) => Ok(entries),
            Read::OnDisk => reader::read(&self.shared, range, bytes_max),
        }
    }

    /// True when there is no disk space for another segment. Submitted changes are still written while the current
    /// segment lasts, then they wait. On a file system where even allocated blocks can run out of space, they may wait
    /// at once. [`crate::Writer::step`] retries.
    pub fn is_full(&self) -> bool {
        self.shared.lock().lacks_space()
    }

    /// The total size of the records in all segments still needed, in bytes.
    pub fn live_bytes(&self) -> u64 {
        self.shared.lock().entry_index.size().1
    }

    /// The size and last index of each segment, oldest first, so that a caller can tell how much of the log lies where.
    /// A segment is removed as a whole, once everything in it is purged.
    pub fn segment_sizes(&self) -> Vec<SegmentSize> {
        self.shared.lock().entry_index.sizes()
    }

    /// Counters since the log was opened, and its current state.
    pub fn stats(&self) -> WalStats {
        let state = self.shared.lock();
        let (segment_count, live_bytes) = state.entry_index.size();
        WalStats {
            segment_count,
            live_bytes,
            tail_entries: state.tail.len() as u64,
            tail_bytes: state.tail.bytes() as u64,
            queue_units: state.queue.len() as u64,
            queue_bytes: state.queue.bytes() as u64,
            reads_waiting: state.reads.len() as u64,
            is_full: state.lacks_space(),
            has_failed: state.failure.is_some(),
            ..state.counted
        }
    }

    /// Sets the callbacks that wake the threads running the writer's and the reader's steps. Either may be called from
    /// any thread.
    pub fn set_wakes(&self, writer: Wake, reader: Wake) {
        self.shared.set_wakes(writer, reader);
    }

    fn push(&self, mut state: MutexGuard<'_, State>, unit: Unit) {
        let was_empty = state.queue.is_empty();
        state.queue.push(unit);
        self.wake_writer(state, was_empty);
    }

    /// Wakes the writer if it may be idle. A writer that has not reported idle takes another step by itself.
    fn wake_writer(&self, state: MutexGuard<'_, State>, was_empty: bool) {
        let needs_wake = was_empty || state.lacks_space();
        drop(state);
        if needs_wake {
            self.shared.wake_writer();
        }
    }
}

/// Adds a record to the submitted state.
fn submit(state: &mut State, record: &Record<'_>) {
    if let Err(error) = state.log_state.add(record) {
        panic!("submitted to the log out of order: {error}: {record:?}");
    }
}

/// Reports the log's failure through `done` if it has failed; otherwise returns `done`.
fn refuse_after_failure(state: &mut MutexGuard<'_, State>, done: Done) -> Option<Done> {
    let Some(failure) = state.failure.clone() else { return Some(done) };
    MutexGuard::unlocked(state, || done(Err(failure.error())));
    None
}
