//! Reads records from a segment, and verifies each.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::Segment;
use super::compression::{Decompressors, Dictionary};
use super::frame::{self, Address, Frame};
use super::key_table::KeyTable;
use super::slot::Slot;
use crate::change::RECORD_BYTES_MAX;
use crate::record::Record;

/// Neighbouring frames are read together if at most this many bytes lie between them: copying a page costs less than a
/// system call.
const GAP_BYTES_MAX: u64 = 4 << 10;

/// The most bytes of one read, unless a single frame is longer.
const READ_BYTES_MAX: u64 = 256 << 10;

/// Says if a read may wait for the disk.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Wait {
    Allowed,
    Forbidden,
}

/// The bytes are not in the kernel's cache, and the read may not wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WouldBlock;

impl Segment {
    /// Reads the records of some slots in ascending order. `visit` gets None for one that cannot be read. Records that
    /// were read together may share their memory.
    pub fn read(
        &self,
        slots: &[Slot],
        wait: Wait,
        decompressors: &Decompressors,
        mut visit: impl FnMut(&Slot, Option<Record>),
    ) -> Result<(), WouldBlock> {
        self.read_with_compressed(slots, wait, decompressors, |slot, record, _| visit(slot, record))
    }

    /// Like [`Segment::read`]. `visit` also gets the stored bytes of an intact record that is compressed.
    pub fn read_with_compressed(
        &self,
        mut slots: &[Slot],
        wait: Wait,
        decompressors: &Decompressors,
        mut visit: impl FnMut(&Slot, Option<Record>, Option<&[u8]>),
    ) -> Result<(), WouldBlock> {
        while let Some(run) = slots.split_off(..run_len(slots)).filter(|run| !run.is_empty()) {
            let joined = self.read_frames(run, wait)?;
            let start = run.first().map_or(0, |first| first.offset);
            for slot in run {
                let bytes = match &joined {
                    Some(joined) => frame_in(joined, start, slot),
                    // A bad sector must not take the neighbours of its records with it.
                    None if run.len() > 1 => self.read_frames(&[*slot], wait)?,
                    None => None,
                };
                match bytes.as_ref().and_then(|bytes| self.verify(slot, bytes, decompressors)) {
                    Some((record, compressed)) => visit(slot, Some(record), compressed),
                    None => visit(slot, None, None),
                }
            }
        }
        Ok(())
    }

    /// The dictionary of the compressed records, if there are any.
    pub fn dictionary(&self) -> Option<&Arc<Dictionary>> {
        self.dictionary.as_ref().map(|(_, dictionary)| dictionary)
    }

    /// True if the records need no other dictionary than this one.
    pub fn is_readable_with(&self, dictionary: Option<&Arc<Dictionary>>) -> bool {
        let is_same =
            |own: &Arc<Dictionary>| dictionary.is_some_and(|it| it.bytes() == own.bytes());
        self.dictionary().is_none_or(is_same)
    }

    /// Verifies everything but the records on the medium: header, dictionary and key table.
    pub fn has_intact_metadata(&self) -> bool {
        let serial = self.file.serial;
        let has = |offset, expected: &[u8]| {
            self.file.file.drop_cached(offset, expected.len() as u64);
            let found = self.read_exactly(offset, expected.len(), Wait::Allowed);
            found.is_ok_and(|found| found.as_deref() == Some(expected))
        };
        let has_dictionary = self.dictionary.iter().all(|(offset, dictionary)| {
            let mut expected = Vec::new();
            let at = Address { serial, offset: *offset };
            frame::put_dictionary(&mut expected, at, dictionary.bytes());
            has(*offset, &expected)
        });
        let has_table = self.seal.iter().all(|seal| {
            self.file.file.drop_cached(seal.table_offset, seal.file_bytes - seal.table_offset);
            KeyTable::read(&self.file, seal).is_some()
        });
        has(0, &frame::header(serial)) && has_dictionary && has_table
    }

    /// Reads everything from the first frame to the last. None if that fails.
    fn read_frames(&self, run: &[Slot], wait: Wait) -> Result<Option<Bytes>, WouldBlock> {
        let (Some(first), Some(last)) = (run.first(), run.last()) else { return Ok(None) };
        let Ok(bytes) = usize::try_from(last.end() - first.offset) else { return Ok(None) };
        self.read_exactly(first.offset, bytes, wait)
    }

    fn read_exactly(
        &self,
        offset: u64,
        bytes: usize,
        wait: Wait,
    ) -> Result<Option<Bytes>, WouldBlock> {
        let mut buffer = vec![0; bytes];
        let read = match wait {
            Wait::Allowed => self.file.file.read_at(offset, &mut buffer),
            Wait::Forbidden => self.file.file.read_cached_at(offset, &mut buffer),
        };
        match read {
            Ok(count) => Ok((count == bytes).then(|| buffer.into())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(WouldBlock),
            Err(_) => Ok(None),
        }
    }

    /// The record in a frame, and its compressed bytes. None unless the frame is intact and the one of this slot.
    fn verify<'a>(
        &self,
        slot: &Slot,
        bytes: &'a Bytes,
        decompressors: &Decompressors,
    ) -> Option<(Record, Option<&'a [u8]>)> {
        let frame = frame::parse(bytes, Address { serial: self.file.serial, offset: slot.offset })?;
        frame.head.filter(|head| (head.change, head.revision) == (slot.change, slot.revision))?;
        let dictionary = self.dictionary().map(Arc::as_ref);
        let record = record_in(&frame, bytes, dictionary, decompressors)?;
        let compressed = frame.head?.record_bytes.map(|_| frame.payload);
        (record.bytes().len() == slot.record_bytes as usize).then_some((record, compressed))
    }
}

/// The record in a frame that is part of `bytes`.
pub(super) fn record_in(
    frame: &Frame<'_>,
    bytes: &Bytes,
    dictionary: Option<&Dictionary>,
    decompressors: &Decompressors,
) -> Option<Record> {
    Some(Record::from_checked(match frame.head?.record_bytes.map(|bytes| bytes as usize) {
        None => bytes.slice_ref(frame.payload),
        Some(bytes) if bytes > RECORD_BYTES_MAX => return None,
        Some(bytes) => decompressors.decompress(frame.payload, dictionary?, bytes)?.into(),
    }))
}

/// The number of leading slots that are read together.
fn run_len(slots: &[Slot]) -> usize {
    let Some(first) = slots.first() else { return 0 };
    let is_joined = |(before, slot): &(&Slot, &Slot)| {
        slot.offset - before.end() <= GAP_BYTES_MAX && slot.end() - first.offset <= READ_BYTES_MAX
    };
    1 + slots.iter().zip(slots.iter().skip(1)).take_while(is_joined).count()
}

/// The frame of a slot, from bytes that were read at `start`.
fn frame_in(joined: &Bytes, start: u64, slot: &Slot) -> Option<Bytes> {
    let rest = joined.get(usize::try_from(slot.offset - start).ok()?..)?;
    Some(joined.slice_ref(rest.get(..slot.frame_bytes as usize)?))
}
