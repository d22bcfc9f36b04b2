//! Group commit: everything pending becomes one write and one sync.

use std::io;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kvorum_disk::is_out_of_space;
use kvorum_types::Position;

use crate::encoder::{BATCH_OVERHEAD_BYTES, Encoder};
use crate::errors::Failure;
use crate::log_state::LogState;
use crate::queue::{Unit, Work};
use crate::record::Head;
use crate::segment::{BLOCK_BYTES, FIRST_RECORD_OFFSET};
use crate::segment_files::{Maintenance, Prepared, SegmentFiles};
use crate::state::{Shared, State};

/// Limit for segments waiting to be removed. Beyond it the writer removes one for each segment that it starts, so that
/// they stop piling up while the reader's thread hangs in a read.
const RETIRED_MAX: usize = 64;

/// Zeroes are written ahead of the records in steps of this size, except in the blocks of a reused file. A file system
/// journals which allocated blocks have been written, and a sync waits for that. This way it happens once per step
/// instead of once per batch.
const FILL_BYTES: u64 = 1 << 20;

/// The most zeroes in one write. Linux caches a longer write in larger folios, and ext4 walks over all blocks of a folio
/// for each batch that is written and synced in it.
const FILL_CHUNK_BYTES: usize = 16 << 10;

/// No zeroes are written ahead while batches are this long on average. Writing their bytes twice would cost more than
/// the journal does.
const FILLED_BATCH_BYTES_MAX: u64 = 128 << 10;

/// The weight of the newest batch in that average, as its divisor.
const NEWEST_BATCH_DIVISOR: u64 = 8;

/// Allocated at the first use: as an array it would be part of the program's file.
static ZEROES: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; FILL_BYTES as usize]);

/// Writes submitted changes to disk. There is one writer, and it handles one batch at a time.
///
/// - A batch is written only after the previous one is synced. Recovery relies on this.
/// - After a failed write or sync nothing more is written, because it is unknown what reached the disk.
/// - The exception is a lack of disk space. Then the batch waits, and the same bytes are written to the same offset
///   again.
///
/// # Retrying a batch when the disk is full
///
/// Segments are allocated ahead, so ext4 and XFS always have space for a batch. Copy-on-write file systems (btrfs, ZFS)
/// and thin volumes do not guarantee that: the write or the sync can fail with `ENOSPC` or `EDQUOT`. Retrying it is
/// safe for these reasons:
///
/// 1. *Nothing in the batch has been acknowledged.* Callbacks run after the sync, and no later batch has begun.
/// 2. *Everything before the batch is on disk.* Each earlier batch ended with a successful sync. None of its bytes have
///    been written since, other than as part of a block that also holds the new batch. If the failed write or sync
///    loses that block, the disk still has its last synced content.
/// 3. *The result of the failed attempt is not relied on.* After a failed sync the kernel may treat pages as clean that
///    are not on disk, and another sync alone would succeed without writing them. So the whole batch is written again,
///    with the zeroes after it: every page that the attempt touched is dirty again, and the next sync covers all of
///    them.
/// 4. *A crash in between leaves a mixture of two equal writes.* Bytes and offset are the same each time, so recovery
///    sees one batch that is whole or torn, as after any other crash.
///
/// Any other error is final. For example, `EIO` may mean that previously synced blocks are lost, and those are not
/// written again.
///
/// While a batch waits, so do the votes behind it. To keep that short, the writer deletes the next segment, which was
/// allocated ahead, and the log promises no space to new entries.
pub struct Writer {
    shared: Arc<Shared>,
    segment_files: Arc<SegmentFiles>,
    /// The current segment.
    active: Prepared,
    /// The offset in it at which the next batch begins.
    offset: u64,
    /// The end of the bytes written to it as this segment, records or zeroes.
    filled: u64,
    /// A moving average of the length of the synced batches.
    batch_bytes_mean: u64,
    /// The offset at which the previous segment's records end.
    previous_end: u64,
    /// The number of the last batch written.
    batch: u64,
    /// The state that results from all records written so far.
    written: LogState,
    /// True if a retired segment must be removed in return for the segment just started.
    owes_removal: bool,
    encoder: Encoder,
    /// The units of a batch that is waiting for disk space. Its records are still in the encoder.
    blocked: Option<Vec<Unit>>,
}

/// The position from which a writer continues after the log is opened.
pub struct Start {
    pub active: Prepared,
    pub offset: u64,
    pub batch: u64,
    pub written: LogState,
}

/// The result of one step of the writer.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Written {
    /// Records in the batch.
    pub records: u64,
    /// Bytes in the batch.
    pub bytes: u64,
    /// True if a batch was written, which is now synced.
    pub synced: bool,
    /// True if there is nothing to do until the writer is woken. On a full disk nothing wakes it when space becomes
    /// free, so the caller must also retry from time to time.
    pub idle: bool,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        segment_files: Arc<SegmentFiles>,
        start: Start,
    ) -> Writer {
        let Start { active, offset, batch, written } = start;
        let encoder = Encoder::default();
        // `previous_end` can be 0: the only segment without records when a log is opened is the first one.
        let writer = Writer {
            shared,
            segment_files,
            active,
            offset,
            filled: offset,
            batch_bytes_mean: 0,
            previous_end: 0,
            batch,
            written,
            owes_removal: false,
            encoder,
            blocked: None,
        };
        writer.note_space(&mut writer.shared.lock());
        writer
    }

    /// Writes and syncs one batch of pending changes and runs their callbacks in the order of submission. Without
    /// anything to write, it maintains the segment files. An error is final: every pending request has received it, and
    /// so will later ones.
    pub fn step(&mut self) -> io::Result<Written> {
        let failure = self.shared.lock().failure.clone();
        if let Some(failure) = failure {
            return Err(failure.error());
        }
        if let Some(units) = self.blocked.take() {
            return self.write_encoded(units);
        }
        let state = self.shared.lock();
        let waiting = state.queue.first_bytes();
        let rotates = state.rotation.is_pending;
        drop(state);
        if rotates && self.rotate() {
            // The head of the segment is written even if nothing waits.
            return self.write_batch();
        }
        if let Some(bytes) = waiting
            && self.make_space(bytes)?
        {
            return self.write_batch();
        }
        let did_something = self.maintain_segments()?;
        let idle = !did_something && (waiting.is_some() || self.shared.lock().queue.is_empty());
        Ok(Written { idle, ..Written::default() })
    }

    /// Records durably how far the log is synced, so that corruption of its last batch is refused at the next opening, and
    /// not cut off as a torn tail. To be called when the member stops.
    pub fn mark_stop(&self) -> io::Result<()> {
        let active = self.active.file.segment;
        let (segment, offset) = match (self.batch, self.offset) {
            (0, _) => return Ok(()),
            (_, FIRST_RECORD_OFFSET) => (active - 1, self.previous_end),
            (_, offset) => (active, offset),
        };
        let next_index = self.shared.lock().durable_end;
        self.segment_files.mark_stop(segment, offset, next_index)
    }

    /// Makes sure that a unit of this length fits into the current segment, starting the next one if necessary. Returns
    /// `false` if the disk has no space for that.
    fn make_space(&mut self, unit_bytes: usize) -> io::Result<bool> {
        let needed = (unit_bytes + BATCH_OVERHEAD_BYTES) as u64;
        if self.offset + needed <= self.active.capacity {
            return Ok(true);
        }
        if self.offset == FIRST_RECORD_OFFSET {
            let extended =
                self.segment_files.extend(&mut self.active, FIRST_RECORD_OFFSET + needed);
            self.note_space(&mut self.shared.lock());
            return extended.map_err(|error| self.fail("a segment could not be extended", &error));
        }
        let taken = self.segment_files.take(FIRST_RECORD_OFFSET + needed);
        let taken = taken.map_err(|error| self.fail("a segment could not be created", &error))?;
        Ok(taken.map(|next| self.begin_segment(next)).is_some())
    }

    /// Begins the next segment for a rotation. Returns `false` if that has to wait.
    fn rotate(&mut self) -> bool {
        let has_records = self.offset > FIRST_RECORD_OFFSET;
        let Some(next) = has_records.then(|| self.segment_files.take_clean()).flatten() else {
            return false;
        };
        let mut state = self.shared.lock();
        state.rotation.is_pending = false;
        state.rotation.first_segment = next.file.segment;
        state.rotation.end = self.written.next_index();
        drop(state);
        self.begin_segment(next);
        true
    }

    fn begin_segment(&mut self, next: Prepared) {
        self.active = next;
        self.previous_end = self.offset;
        self.offset = FIRST_RECORD_OFFSET;
        self.filled = FIRST_RECORD_OFFSET;
        self.owes_removal = self.segment_files.retired_count() > RETIRED_MAX;
        self.note_space(&mut self.shared.lock());
        self.shared.wake_reader();
    }

    fn write_batch(&mut self) -> io::Result<Written> {
        assert!(self.blocked.is_none(), "batch {} is not synced yet", self.batch + 1);
        let space = usize::try_from(self.active.capacity - self.offset).unwrap_or(usize::MAX);
        let (units, committed) = {
            let mut state = self.shared.lock();
            let batch_bytes_max = self.shared.options.batch_bytes;
            let units =
                state.queue.take(space.saturating_sub(BATCH_OVERHEAD_BYTES), batch_bytes_max);
            // These units have left the queue but are not yet in the segment, so their space is subtracted here.
            let bytes = units.iter().map(|unit| unit.bytes).sum::<usize>() + BATCH_OVERHEAD_BYTES;
            state.space.active = state.space.active.saturating_sub(bytes as u64);
            (units, state.log_state.committed)
        };
        self.encode(&units, committed);
        self.write_encoded(units)
    }

    /// Writes and syncs the batch in the encoder, for the first time or again, and runs its callbacks.
    fn write_encoded(&mut self, units: Vec<Unit>) -> io::Result<Written> {
        let start = self.offset;
        let end = self.encoder.offset();
        // The checksums of the records include their offsets.
        assert_eq!(
            end - self.encoder.bytes(),
            start,
            "a batch is written where it was encoded for"
        );
        // Units without a record, such as an empty append, count as synced, because everything before them is.
        let synced = self.encoder.records() > 0;
        if synced {
            let capacity = self.active.capacity;
            assert!(end <= capacity, "a batch ends at {end} in a segment of {capacity} bytes");
            let zeroes = self.zeroes_behind(end);
            match self.write_and_sync(start, zeroes) {
                Ok(()) => {}
                Err(error) if is_out_of_space(error.kind()) => {
                    return Ok(self.wait_for_space(units));
                }
                Err(error) => {
                    let failure = Failure::new("a batch could not be written and synced", &error);
                    return Err(self.shared.fail(failure, units));
                }
            }
            self.batch += 1;
            self.offset = end;
            self.filled = self.filled.max(self.offset + zeroes.len() as u64);
            let older_bytes = (NEWEST_BATCH_DIVISOR - 1) * self.batch_bytes_mean;
            self.batch_bytes_mean = (older_bytes + self.encoder.bytes()) / NEWEST_BATCH_DIVISOR;
        }
        self.encoder.clear();
        let idle = self.note_synced(&units, start);
        let has_purge = units.iter().any(|unit| matches!(unit.work, Work::Purge(_)));
        let is_rotated =
            start == FIRST_RECORD_OFFSET && self.shared.lock().rotation.has_old_files();
        let has_retired = has_purge || is_rotated;
        let mut copies = Vec::new();
        for unit in units {
            if let Work::Entries(entries) = unit.work {
                copies.extend(entries.into_iter().map(|entry| (entry.position, entry.payload)));
            }
            if let Some(done) = unit.done {
                done(Ok(()));
            }
        }
        self.release_payloads(copies);
        if has_retired {
            self.shared.wake_reader();
        }
        let records = self.encoder.records();
        let bytes = self.encoder.bytes();
        let idle = idle && !self.is_maintenance_due();
        Ok(Written { records, bytes, synced, idle })
    }

    fn write_and_sync(&self, start: u64, zeroes: &[u8]) -> io::Result<()> {
        let file = &self.active.file.file;
        let end = self.encoder.offset();
        // The first chunk is the short one, so that the others are aligned as the end of the zeroes is.
        let (first, chunks) = zeroes.as_rchunks::<FILL_CHUNK_BYTES>();
        let mut parts = self.encoder.parts();
        parts.push(first);
        file.write_all_at(start, &parts)?;
        let offsets = (end + first.len() as u64..).step_by(FILL_CHUNK_BYTES);
        for (offset, chunk) in offsets.zip(chunks) {
            file.write_all_at(offset, &[chunk])?;
        }
        file.sync_data()
    }

    /// Keeps a batch that found no disk space, for the next step to write again. That is due at once if the next
    /// segment could be deleted to make space.
    fn wait_for_space(&mut self, units: Vec<Unit>) -> Written {
        self.blocked = Some(units);
        self.shared.lock().is_blocked = true;
        Written { idle: !self.segment_files.discard_next(), ..Written::default() }
    }

    /// The zeroes to write after a batch that ends at `end`; none if that part of the segment was written before. In a
    /// reused file and among long batches they only complete the last block, which the kernel might otherwise read first.
    fn zeroes_behind(&self, end: u64) -> &'static [u8] {
        let fills_ahead =
            end >= self.active.file.stale_end && self.batch_bytes_mean < FILLED_BATCH_BYTES_MAX;
        let step = if fills_ahead { FILL_BYTES } else { BLOCK_BYTES };
        let filled = end.next_multiple_of(step).min(self.active.capacity);
        let bytes = if end > self.filled { filled.saturating_sub(end) } else { 0 };
        usize::try_from(bytes).ok().and_then(|bytes| ZEROES.get(..bytes)).unwrap_or_default()
    }

    /// Encodes a batch: the segment's head if this is its first batch, the units, and the commit position if it has
    /// changed.
    fn encode(&mut self, units: &[Unit], committed: Option<Position>) {
        self.encoder.begin(self.active.file.segment, self.batch + 1, self.offset);
        if self.offset == FIRST_RECORD_OFFSET {
            self.encoder.head(&Head { previous_end: self.previous_end, log_state: self.written });
        }
        for unit in units {
            unit.encode(&mut self.encoder);
            unit.for_each_record(|record| {
                self.written.add(record).expect("what is submitted is in sequence");
            });
        }
        if let Some(position) = committed
            && self.written.committed != committed
        {
            self.encoder.committed(position);
            self.written.committed = committed;
        }
    }

    /// Updates the shared state after the batch that began at `start` is synced. Returns true if the queue is empty.
    fn note_synced(&mut self, units: &[Unit], start: u64) -> bool {
        let mut state = self.shared.lock();
        state.is_blocked = false;
        if start == FIRST_RECORD_OFFSET
            && state.entry_index.newest() != Some(self.active.file.segment)
        {
            state.entry_index.push_segment(self.active.file.clone());
        }
        let mut offsets = self.encoder.entry_offsets();
        for unit in units {
            note_unit(&mut state, unit, &mut offsets);
        }
        assert_eq!(offsets.next(), None, "every entry of the batch is in the index");
        // After a rotation no further purge may come, if all entries are purged already.
        if let Some(purged) = self.written.purged.filter(|_| state.rotation.has_old_files()) {
            let retired = state.entry_index.purge(purged);
            state.retired.extend(retired);
        }
        // Entries that a pending truncation will drop do not count as durable.
        let last_retained = state.truncating.iter().min().copied().unwrap_or(u64::MAX);
        state.durable_end = state.durable_end.min(last_retained);
        state.entry_index.set_end(self.offset);
        self.note_space(&mut state);
        let keep_from = state.durable_end;
        state.tail.evict(self.shared.options.tail_bytes, keep_from);
        state.assert_unsynced_entries_are_in_tail();
        state.counted.batches += u64::from(self.encoder.records() > 0);
        state.counted.records += self.encoder.records();
        state.counted.bytes_written += self.encoder.bytes();
        state.queue.is_empty()
    }

    /// Publishes the space left in the current segment.
    fn note_space(&self, state: &mut State) {
        state.space.active = self.active.capacity.saturating_sub(self.offset);
    }

    /// Releases the callers' payload buffers. The tail keeps entries much longer and must not pin a whole buffer for
    /// each, so it gets one copy of the batch instead.
    fn release_payloads(&self, payloads: Vec<(Position, Bytes)>) {
        let total = payloads.iter().map(|(_, payload)| payload.len()).sum();
        if total == 0 {
            return;
        }
        let mut copy = Vec::with_capacity(total);
        payloads.iter().for_each(|(_, payload)| copy.extend_from_slice(payload));
        let copy = Bytes::from(copy);
        let mut replaced = Vec::with_capacity(payloads.len());
        let mut state = self.shared.lock();
        let mut start = 0;
        for (position, payload) in &payloads {
            let end = start + payload.len();
            replaced.extend(state.tail.replace_payload(*position, copy.slice(start..end)));
            start = end;
        }
        drop(state);
        // Dropped after unlocking, because this may return buffers to their pool.
        drop(replaced);
    }

    /// True if maintenance of the segment files is overdue on the reader's thread and seems possible.
    fn is_maintenance_due(&self) -> bool {
        let is_late = self.offset > self.active.capacity / 2 && self.segment_files.is_empty();
        let is_full = self.shared.lock().lacks_space();
        if is_full { self.segment_files.retired_count() > 0 } else { is_late || self.owes_removal }
    }

    fn maintain_segments(&mut self) -> io::Result<bool> {
        if !self.is_maintenance_due() && !self.shared.lock().is_full {
            return Ok(false);
        }
        let maintained = match self.segment_files.maintain(None) {
            Ok(Maintenance::Nothing) if self.owes_removal => {
                self.owes_removal = false;
                self.segment_files.remove_one()
            }
            other => other,
        };
        maintained
            .map(|maintenance| maintenance == Maintenance::Done)
            .map_err(|error| self.fail("segment maintenance failed", &error))
    }

    fn fail(&self, what: &str, error: &io::Error) -> io::Error {
        self.shared.fail(Failure::new(what, error), Vec::new())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.fail(Failure::Closed, self.blocked.take().unwrap_or_default());
    }
}

/// Applies a synced unit to the shared state.
fn note_unit(state: &mut State, unit: &Unit, offsets: &mut impl Iterator<Item = u64>) {
    match &unit.work {
        Work::Entries(entries) => {
            for (entry, offset) in entries.iter().zip(offsets) {
                let index = entry.position.index;
                debug_assert!(state.entry_index.find(index).is_none(), "two entries {index}");
                state.entry_index.push_entry(index, offset);
                state.durable_end = index + 1;
            }
            state.counted.entries += entries.len() as u64;
        }
        Work::Truncate(last_retained) => {
            let end = last_retained.map_or(0, |last_retained| last_retained.index + 1);
            state.entry_index.truncate(end);
            let oldest_pending = state.truncating.pop_front();
            assert_eq!(oldest_pending, Some(end), "truncations are synced in order");
            state.durable_end = state.durable_end.min(end);
        }
        Work::Purge(upto) => {
            state.durable_end = state.durable_end.max(upto.index + 1);
            // This must come after the sync: without a durable purge record, a missing segment would count as data
            // loss.
            let retired = state.entry_index.purge(*upto);
            state.retired.extend(retired);
        }
        Work::Vote(_) => {}
    }
}
