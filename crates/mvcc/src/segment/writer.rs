//! Appends changes to a new segment, and seals it.

use std::sync::Arc;

use super::compression::{Compressor, Dictionary};
use super::directory::SegmentDirectory;
use super::frame::{self, Address};
use super::key_table::KeyTable;
use super::slot::Slot;
use super::slots::Slots;
use super::{Seal, Segment};
use crate::change::StoredChange;
use crate::config::Config;
use crate::error::FileError;

/// The usual length of a frame without its payload.
const FRAME_OVERHEAD_BYTES: usize = 24;

/// The writer of one segment. After an error for lack of space it is as before, and the call can be repeated.
#[derive(Debug)]
pub(crate) struct SegmentWriter {
    segment: Segment,
    table: KeyTable,
    /// The dictionary to use in place of the compressor's.
    inherited: Option<Arc<Dictionary>>,
}

/// Frames that are encoded, and not written yet.
struct Batch {
    /// The offset of `bytes` in the file.
    start: Address,
    bytes: Vec<u8>,
    /// Each slot with the checksum of its record.
    slots: Vec<(Slot, u32)>,
    last: Slot,
    dictionary: Option<(u64, Arc<Dictionary>)>,
    inherited: Option<Arc<Dictionary>>,
}

impl SegmentWriter {
    pub fn create(directory: &SegmentDirectory) -> Result<SegmentWriter, FileError> {
        let file = directory.create()?;
        let segment = Segment { file, slots: Slots::default(), dictionary: None, seal: None };
        Ok(SegmentWriter { segment, table: KeyTable::default(), inherited: None })
    }

    /// Creates a segment with the dictionary of another one, so that it can take that one's compressed records as they are.
    pub fn inheriting(
        directory: &SegmentDirectory,
        inherited: Option<Arc<Dictionary>>,
    ) -> Result<SegmentWriter, FileError> {
        Ok(SegmentWriter { inherited, ..SegmentWriter::create(directory)? })
    }

    /// The segment with all changes appended so far. None before the first.
    pub fn segment(&self) -> Option<&Segment> {
        (self.segment.slots.last().ordinal > 0).then_some(&self.segment)
    }

    /// The key table of those changes.
    pub fn table(&self) -> &KeyTable {
        &self.table
    }

    /// True when it is time to seal the segment.
    pub fn is_full(&self, config: &Config) -> bool {
        let table_bytes = self.table.bytes() as u64;
        self.segment.slots.last().end() + table_bytes >= config.segment_bytes
            || table_bytes >= config.key_table_bytes()
    }

    /// Appends changes in one write. They can be read at once, and are durable after [`SegmentWriter::seal`].
    pub fn append(
        &mut self,
        changes: &[StoredChange],
        compressor: &mut Compressor,
    ) -> Result<(), FileError> {
        self.append_compressed(changes, &[], compressor)
    }

    /// Like [`SegmentWriter::append`]. `compressed` has, by their index, the records that are already compressed with the
    /// inherited dictionary.
    pub fn append_compressed(
        &mut self,
        changes: &[StoredChange],
        compressed: &[Option<Vec<u8>>],
        compressor: &mut Compressor,
    ) -> Result<(), FileError> {
        let Segment { file, slots, dictionary, .. } = &mut self.segment;
        let last = *slots.last();
        let lengths = changes.iter().map(|stored| stored.record.bytes().len());
        let mut batch = Batch {
            start: Address { serial: file.serial, offset: last.end() },
            bytes: Vec::with_capacity(lengths.map(|bytes| bytes + FRAME_OVERHEAD_BYTES).sum()),
            slots: Vec::with_capacity(changes.len()),
            last,
            dictionary: dictionary.clone(),
            inherited: self.inherited.clone(),
        };
        if last.ordinal == 0 {
            batch.bytes.extend(frame::header(file.serial));
        }
        for (index, stored) in changes.iter().enumerate() {
            batch.push(stored, compressed.get(index).and_then(Option::as_deref), compressor);
        }
        let written = file.file.write_all_at(batch.start.offset, &[&batch.bytes]);
        written.map_err(FileError::io("write a segment"))?;
        // The disk gets each batch at once, so that a sync of the log never finds megabytes in the queue.
        file.file.start_writing(batch.start.offset, batch.bytes.len() as u64);
        file.set_bytes(batch.last.end());
        for ((slot, checksum), stored) in batch.slots.iter().zip(changes) {
            self.table.push(slot, &stored.record, *checksum);
        }
        slots.extend(batch.slots.iter().map(|(slot, _)| *slot));
        *dictionary = batch.dictionary;
        Ok(())
    }

    /// Writes the key table and syncs the file. None if no change was appended. Nothing may be appended afterwards.
    pub fn seal(&mut self) -> Result<Option<Segment>, FileError> {
        let Segment { file, slots, dictionary, .. } = &self.segment;
        if slots.last().ordinal == 0 {
            return Ok(None);
        }
        let failed = FileError::io("seal a segment");
        self.table.dictionary = dictionary.as_ref().map(|(at, used)| (*at, used.bytes().to_vec()));
        let (table_bytes, table_checksum) = self.table.bytes_and_checksum();
        let stored = self.table.compress().map_err(&failed)?;
        let table_offset = slots.last().end();
        let seal = Seal {
            serial: file.serial,
            record_count: slots.last().ordinal,
            table_offset,
            file_bytes: table_offset + stored.len() as u64,
            table_bytes: u32::try_from(table_bytes).expect("a segment is full long before 4 GiB"),
            table_checksum,
        };
        file.file.write_all_at(table_offset, &[&stored]).map_err(&failed)?;
        // XFS allocates ahead of a growing file, up to as much again, until the file is closed or truncated. And a write
        // that failed for lack of space may have left bytes further on.
        file.file.truncate(seal.file_bytes).map_err(failed)?;
        // A failed sync may have dropped any of the frames, so it is final even on a full disk.
        let final_failure = |error| FileError::Failed { doing: "sync a segment", source: error };
        file.file.sync_data().map_err(Arc::new).map_err(final_failure)?;
        file.set_bytes(seal.file_bytes);
        Ok(Some(Segment { seal: Some(seal), ..self.segment.clone() }))
    }
}

impl Batch {
    fn push(
        &mut self,
        stored: &StoredChange,
        compressed: Option<&[u8]>,
        compressor: &mut Compressor,
    ) {
        let record = stored.record.bytes();
        match compressed {
            Some(_) => {
                assert!(self.inherited.is_some(), "change {} has no dictionary", stored.change)
            }
            // The key of a tombstone must not outlive it, and the compressor's dictionary is for new records.
            None if stored.is_tombstone || self.inherited.is_some() => {}
            None => compressor.sample(stored.change, record),
        }
        let used = self.dictionary.as_ref().map(|(_, dictionary)| dictionary);
        let used = used.or(self.inherited.as_ref()).or(compressor.dictionary()).cloned();
        let compressed = compressed.or_else(|| compressor.compress(record, used.as_ref()?));
        if let (Some(used), Some(_), None) = (used, compressed, &self.dictionary) {
            let at = self.end();
            frame::put_dictionary(&mut self.bytes, at, used.bytes());
            self.dictionary = Some((at.offset, used));
        }
        let at = self.end();
        let checksum = crc32c::crc32c(record);
        frame::put_record(&mut self.bytes, at, (stored, checksum), self.last.second, compressed);
        let length = |bytes: u64| u32::try_from(bytes).expect("a record has at most 1 GiB");
        self.last = Slot {
            change: stored.change,
            revision: stored.revision,
            second: stored.second,
            offset: at.offset,
            frame_bytes: length(self.end().offset - at.offset),
            record_bytes: length(record.len() as u64),
            ordinal: self.last.ordinal + 1,
            is_tombstone: stored.is_tombstone,
        };
        self.slots.push((self.last, checksum));
    }

    fn end(&self) -> Address {
        Address { offset: self.start.offset + self.bytes.len() as u64, ..self.start }
    }
}
