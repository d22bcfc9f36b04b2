//! Writes published changes to the open segment, and seals it.

use std::time::Duration;

use kvorum_types::Revision;

use crate::change::StoredChange;
use crate::error::FileError;
use crate::maintainer::{Core, Maintained};
use crate::sealed::Sealed;
use crate::segment::{Revisions, SegmentWriter, Slot};
use crate::state::{State, up_to_bytes};

/// The time that changes wait for more if they fill a block but not a batch.
const LULL: Duration = Duration::from_secs(1);

impl Core {
    /// Writes one batch if one is due, or seals. Returns false if there is nothing to do.
    pub(super) fn write_behind(
        &mut self,
        state: &State,
        is_forced: bool,
        done: &mut Maintained,
    ) -> Result<bool, FileError> {
        let tail = &state.content.tail;
        let end = self.seal_request.as_ref().map_or(tail.end(), |request| request.end);
        assert!((tail.start()..=tail.end()).contains(&end), "a seal at {end} is not in the tail");
        if self.open.as_ref().is_some_and(|open| open.is_full(&self.engine.config)) {
            self.seal_open()?;
        } else if tail.start() < end && (is_forced || self.is_due(state)) {
            done.written_count += self.write_batch(state, end)?;
        } else if self.seal_request.is_some() {
            self.complete_seal()?;
        } else {
            return Ok(false);
        }
        self.has_written = true;
        self.written_at = self.now;
        Ok(true)
    }

    /// Seals the open segment, if there is one.
    pub(super) fn seal_open(&mut self) -> Result<(), FileError> {
        let sealed = self.open.as_mut().map(SegmentWriter::seal).transpose()?.flatten();
        self.open = None;
        if let Some(sealed) = sealed {
            self.publish_segments(self.engine.state().content.segments.with_sealed(sealed));
        }
        Ok(())
    }

    fn is_due(&self, state: &State) -> bool {
        let config = &self.engine.config;
        let tail = &state.content.tail;
        let is_lull = self.now.saturating_sub(self.written_at) >= LULL;
        // A sweep finds changes only in segments.
        let is_compacted =
            tail.change_at(Revision::new(state.compact_revision + 1, 0)) > tail.start();
        self.seal_request.is_some()
            || is_compacted
            || tail.bytes() >= config.due_bytes()
            || (is_lull && tail.bytes() >= config.block_bytes as u64)
    }

    /// Writes the first changes of the tail, below `end`. Returns their number.
    fn write_batch(&mut self, state: &State, end: u64) -> Result<usize, FileError> {
        self.check_floor("write a segment", 0)?;
        let tail = &state.content.tail;
        let slots = tail.slots_from(tail.start()).take_while(|slot| slot.change < end);
        let slots = slots.take_while(up_to_bytes(self.engine.config.batch_bytes));
        let slots: Vec<Slot> = slots.collect();
        let changes: Vec<StoredChange> = tail.read(&slots).collect();
        let writer = match &mut self.open {
            Some(writer) => writer,
            empty => empty.insert(SegmentWriter::create(&self.directory)?),
        };
        writer.append(&changes, &mut self.compressor)?;
        let segment = writer.segment().expect("a batch has a change").clone();
        let written_end = segment.slots.last().change + 1;
        let before = &state.content.segments;
        let segments = before.with_open(segment);
        if before.open().is_none() {
            self.directory.set_current(segments.files(), self.now);
        }
        let bytes = segments.logical_bytes() - before.logical_bytes();
        let start = tail.start() + changes.len() as u64;
        assert_eq!(start, written_end, "the tail drops exactly what the segment has");
        self.engine.update(|state| {
            let mut state = state.clone();
            state.content.segments = segments;
            state.content.tail.cut_off_before(start, bytes);
            state
        });
        Ok(changes.len())
    }

    /// Makes the segments durable, which hold exactly the requested state.
    fn complete_seal(&mut self) -> Result<(), FileError> {
        self.seal_open()?;
        self.directory.sync()?;
        let state = self.engine.state();
        let request = self.seal_request.take();
        let request = request.expect("a seal was requested");
        let revision = request.revision;
        let compact_revision = request.compact_revision;
        assert!(
            self.sweep.revision() <= compact_revision,
            "a state compacted at {compact_revision} is sealed after a sweep to {}",
            self.sweep.revision()
        );
        let revisions = Revisions { revision, compact_revision, ..state.revisions() };
        let source = state.content.source.clone();
        let segments = state.content.segments.clone();
        let sealed = Sealed::new(source, segments, revisions, request.end);
        request.complete(sealed);
        Ok(())
    }
}
