//! Encodes changes as events.
//!
//! Each change of a run is encoded at most twice, without and with the key's previous value, and only if a watcher
//! wants it. The events encoded for one range's watchers form a **segment**. If the events of a chunk are adjacent in a
//! segment, the chunk is a slice of it, otherwise a copy. They are adjacent for the first range that wants them, and
//! for every range that wants the same. So overlapping ranges share the memory of a large revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_mvcc::{Change, FileError, Read, ReadError, Record, View};
use kvorum_types::Revision;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

use crate::run::{ChangeIndexes, Chunk, RevisionEnd, Run, Variant};

/// The field `events` of a `WatchResponse`.
pub(crate) const EVENTS_TAG: u32 = 11;

/// The fields of an `mvccpb.Event`, and the field of its key-value that a tombstone's record lacks.
const TYPE_TAG: u32 = 1;
const KV_TAG: u32 = 2;
const PREV_KV_TAG: u32 = 3;
const MOD_REVISION_TAG: u32 = 3;
const TYPE_DELETE: u64 = 1;

/// The encoded size of each field key above.
const KEY_BYTES: usize = 1;
const _: () = assert!(EVENTS_TAG < 16, "a tag below 16 is encoded in one byte");

/// A slice keeps its whole segment in memory. A chunk smaller than this fraction of the segment is copied instead.
const SLICED_PART: usize = 4;

/// Encodes the events of one run on demand.
pub(crate) struct Encoder<'a> {
    run: &'a Run,
    view: &'a View,
    segments: Vec<Bytes>,
    /// For each change the offset of its encoded event, without and with the previous value.
    spans: Vec<[Option<Span>; 2]>,
    /// The changes whose previous value is corrupt, with its revision. They are encoded without it.
    corrupt: BTreeMap<usize, Revision>,
}

#[derive(Clone, Copy)]
struct Span {
    segment: usize,
    start: usize,
    end: usize,
}

impl<'a> Encoder<'a> {
    /// `view` is the one that the run was read from.
    pub fn new(run: &'a Run, view: &'a View) -> Encoder<'a> {
        let spans = vec![[None; 2]; run.changes.len()];
        Encoder { run, view, segments: Vec::new(), spans, corrupt: BTreeMap::new() }
    }

    /// The first corrupt previous value in a chunk that was built, from revision `from` on. A watcher that would get it must
    /// not get the chunk.
    pub fn first_corrupt(
        &self,
        indexes: &ChangeIndexes,
        variant: Variant,
        from: i64,
    ) -> Option<Revision> {
        if self.corrupt.is_empty() || !variant.prev_kv {
            return None;
        }
        let is_sent = |change: &Change| change.revision.main >= from && variant.wants(change);
        let sent = indexes.iter().filter(|index| self.run.changes.get(*index).is_some_and(is_sent));
        sent.filter_map(|index| self.corrupt.get(&index)).next().copied()
    }

    /// Builds the chunk of events that a watcher receives for the changes at `indexes`; `None` if it wants none of
    /// them.
    pub fn chunk(
        &mut self,
        indexes: &ChangeIndexes,
        variant: Variant,
    ) -> Result<Option<Chunk>, FileError> {
        self.encode(indexes, variant)?;
        let (mut revision_ends, mut bytes_end): (Vec<RevisionEnd>, usize) = (Vec::new(), 0);
        let mut slice: Option<Span> = None;
        let mut is_slice = true;
        for (count, (span, change)) in self.requested(indexes, variant).enumerate() {
            bytes_end += span.end - span.start;
            match &mut slice {
                None => slice = Some(span),
                Some(slice) if slice.segment == span.segment && slice.end == span.start => {
                    slice.end = span.end;
                }
                Some(_) => is_slice = false,
            }
            let revision = change.revision.main;
            let revision_end = RevisionEnd { revision, bytes_end, count_end: count + 1 };
            match revision_ends.last_mut() {
                Some(last) if last.revision == revision => *last = revision_end,
                _ => revision_ends.push(revision_end),
            }
        }
        let Some(slice) = slice else { return Ok(None) };
        let segment = &self.segments[slice.segment];
        let bytes = if is_slice && bytes_end.saturating_mul(SLICED_PART) >= segment.len() {
            segment.slice(slice.start..slice.end)
        } else {
            self.copy(indexes, variant, bytes_end)
        };
        debug_assert_eq!(bytes.len(), bytes_end, "a chunk ends with its last revision");
        debug_assert!(
            revision_ends.is_sorted_by(|one, next| one.revision < next.revision),
            "the revisions of a chunk do not ascend: {revision_ends:?}"
        );
        Ok(Some(Chunk { bytes, revision_ends: revision_ends.into() }))
    }

    /// Encodes the requested events that are not encoded yet.
    fn encode(&mut self, indexes: &ChangeIndexes, variant: Variant) -> Result<(), FileError> {
        let run = self.run;
        let which = usize::from(variant.prev_kv);
        let missing = |spans: &[[Option<Span>; 2]], index: usize| {
            let change = run.changes.get(index)?;
            (variant.wants(change) && spans[index][which].is_none()).then_some((index, change))
        };
        let known = &self.spans;
        let lens = indexes.iter().filter_map(|index| missing(known, index));
        // This is the exact size if no previous values are included.
        let bytes: usize = lens.map(|(_, change)| nested_len(event_len(change, None))).sum();
        if bytes == 0 {
            return Ok(());
        }
        let mut fresh = Vec::with_capacity(bytes);
        for index in indexes.iter() {
            if let Some((index, change)) = missing(&self.spans, index) {
                self.encode_one(&mut fresh, index, change, variant.prev_kv)?;
            }
        }
        self.segments.push(fresh.into());
        Ok(())
    }

    /// Appends an event to the segment being built.
    fn encode_one(
        &mut self,
        fresh: &mut Vec<u8>,
        index: usize,
        change: &Change,
        prev_kv: bool,
    ) -> Result<(), FileError> {
        let before = if prev_kv { self.before(index, change)? } else { None };
        let [plain, whole] = &mut self.spans[index];
        // Without a previous value, both encodings of the event are the same.
        let is_plain = before.is_none();
        let known = if is_plain { *plain } else { None };
        let span = known.unwrap_or_else(|| {
            let start = fresh.len();
            encode(fresh, change, before.as_ref());
            Span { segment: self.segments.len(), start, end: fresh.len() }
        });
        if is_plain {
            *plain = Some(span);
        }
        if prev_kv {
            *whole = Some(span);
        }
        Ok(())
    }

    /// The record of a key before a change; `None` if the key did not exist, or that revision is compacted or corrupt.
    fn before(&mut self, index: usize, change: &Change) -> Result<Option<Record>, FileError> {
        let main = change.revision.main;
        let is_create = !change.is_tombstone && change.record.create_revision() == main;
        if is_create {
            return Ok(None);
        }
        match self.view.get(change.record.key(), main - 1) {
            Ok(found) => Ok(found),
            Err(ReadError::Compacted) => Ok(None),
            Err(ReadError::Corrupt { revision }) => {
                self.corrupt.insert(index, revision);
                Ok(None)
            }
            Err(ReadError::File(error)) => Err(error),
            // These errors are impossible: the change was read from this view, and the view's reads are not metered.
            Err(error) => {
                Err(FileError::Corrupt { what: format!("before a change that there is: {error}") })
            }
        }
    }

    /// The requested changes, with the offsets of their encoded events.
    fn requested<'b>(
        &'b self,
        indexes: &'b ChangeIndexes,
        variant: Variant,
    ) -> impl Iterator<Item = (Span, &'b Change)> {
        indexes.iter().filter_map(move |index| {
            let change = self.run.changes.get(index).filter(|change| variant.wants(change))?;
            let span = self.spans.get(index)?[usize::from(variant.prev_kv)]?;
            Some((span, change))
        })
    }

    fn copy(&self, indexes: &ChangeIndexes, variant: Variant, bytes_count: usize) -> Bytes {
        let mut bytes = Vec::with_capacity(bytes_count);
        for (span, _) in self.requested(indexes, variant) {
            bytes.extend_from_slice(&self.segments[span.segment][span.start..span.end]);
        }
        bytes.into()
    }
}

/// Appends the event of a change, framed as a field of a response.
fn encode(out: &mut Vec<u8>, change: &Change, before: Option<&Record>) {
    let kv = change.record.bytes();
    let mod_revision = change.revision.main.cast_unsigned();
    let more = kv_more_len(change);
    let event_bytes = event_len(change, before);
    out.reserve(nested_len(event_bytes));
    let end = out.len() + nested_len(event_bytes);
    put_head(out, EVENTS_TAG, event_bytes);
    if change.is_tombstone {
        encode_key(TYPE_TAG, WireType::Varint, out);
        encode_varint(TYPE_DELETE, out);
    }
    put_head(out, KV_TAG, kv.len() + more);
    out.extend_from_slice(kv);
    if change.is_tombstone {
        encode_key(MOD_REVISION_TAG, WireType::Varint, out);
        encode_varint(mod_revision, out);
    }
    if let Some(before) = before {
        put_head(out, PREV_KV_TAG, before.bytes().len());
        out.extend_from_slice(before.bytes());
    }
    debug_assert_eq!(out.len(), end, "the length of an event at revision {mod_revision}");
}

/// The size of an event without its field key and length.
fn event_len(change: &Change, before: Option<&Record>) -> usize {
    let type_bytes = if change.is_tombstone { KEY_BYTES + 1 } else { 0 };
    let prev_bytes = before.map_or(0, |before| nested_len(before.bytes().len()));
    type_bytes + nested_len(change.record.bytes().len() + kv_more_len(change)) + prev_bytes
}

/// The size of the fields that an event's key-value has in addition to its record. The record of a tombstone holds only
/// the key.
fn kv_more_len(change: &Change) -> usize {
    let mod_revision = change.revision.main.cast_unsigned();
    if change.is_tombstone { KEY_BYTES + encoded_len_varint(mod_revision) } else { 0 }
}

/// Appends a put event for an existing key, framed as a field of a response.
pub(crate) fn encode_state(out: &mut Vec<u8>, record: &Record) {
    put_head(out, EVENTS_TAG, nested_len(record.bytes().len()));
    put_head(out, KV_TAG, record.bytes().len());
    out.extend_from_slice(record.bytes());
}

/// The size of a nested message of `bytes` bytes, including its field key and length.
fn nested_len(bytes: usize) -> usize {
    KEY_BYTES + encoded_len_varint(bytes as u64) + bytes
}

fn put_head(out: &mut Vec<u8>, tag: u32, bytes: usize) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(bytes as u64, out);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kvorum_disk::FaultyDisk;
    use kvorum_mvcc::{Config, Opened, SegmentDirectory, create};
    use kvorum_proto::api::mvccpb::event::EventType;
    use kvorum_proto::wire::{Event, KeyValue, WatchResponse};
    use kvorum_types::KeyRange;
    use prost::Message;

    use super::*;
    use crate::inbox::Filters;

    fn store() -> Opened {
        let disk = Arc::new(FaultyDisk::new());
        create(&SegmentDirectory::open(disk, "/".as_ref(), Config::default()).unwrap())
    }

    fn indexes(indexes: impl IntoIterator<Item = u32>) -> ChangeIndexes {
        let mut all = ChangeIndexes::default();
        indexes.into_iter().for_each(|index| all.push(index));
        all
    }

    fn key_value(record: &Record) -> KeyValue {
        KeyValue::from_encoded(record.bytes().clone()).unwrap()
    }

    #[test]
    fn events_are_encoded_as_a_response_encodes_them() {
        let Opened { mut store, maintainer: _maintainer, .. } = store();
        for value in ["one", "two"] {
            let mut txn = store.begin();
            txn.put(b"key", value.as_bytes(), 77);
            txn.commit();
        }
        let mut txn = store.begin();
        txn.delete_range(&KeyRange::point(Bytes::from_static(b"key")));
        txn.put(b"other", b"", 0);
        txn.commit();
        store.publish();

        let view = store.reader().view();
        let run = Run::read(&view, Revision::new(2, 0), 1 << 20).unwrap();
        let mut encoder = Encoder::new(&run, &view);
        for prev_kv in [false, true] {
            let variant = Variant { filters: Filters::default(), prev_kv };
            let chunk = encoder.chunk(&indexes(0..4), variant).unwrap().unwrap();
            let old = |at| Some(key_value(&view.get(b"key", at).unwrap().unwrap()));
            let record = |index: usize| key_value(&run.changes[index].record);
            let mut tombstone = run.changes[2].record.bytes().to_vec();
            tombstone.extend([0x18, 4]);
            let events = [
                (EventType::Put, record(0), None),
                (EventType::Put, record(1), old(2)),
                (EventType::Delete, KeyValue::from_encoded(tombstone.into()).unwrap(), old(3)),
                (EventType::Put, record(3), None),
            ];
            let events = events
                .map(|(kind, kv, prev)| Event::new(kind, &kv, prev.filter(|_| prev_kv).as_ref()));
            let response = WatchResponse { events: events.into(), ..WatchResponse::default() };
            assert_eq!(chunk.bytes, response.encode_to_vec());
            let revision_ends: Vec<(i64, usize)> = chunk
                .revision_ends
                .iter()
                .map(|revision_end| (revision_end.revision, revision_end.count_end))
                .collect();
            assert_eq!(revision_ends, [(2, 1), (3, 2), (4, 4)]);
        }
    }

    #[test]
    fn overlapping_ranges_share_the_memory_of_a_large_revision() {
        let Opened { mut store, maintainer: _maintainer, .. } = store();
        let mut txn = store.begin();
        for number in 0..100 {
            txn.put(format!("key{number:03}").as_bytes(), &[b'v'; 100], 0);
        }
        txn.commit();
        store.publish();
        let view = store.reader().view();
        let run = Run::read(&view, Revision::new(2, 0), 1 << 20).unwrap();
        let mut encoder = Encoder::new(&run, &view);
        let mut chunk = |indexes: ChangeIndexes, prev_kv| {
            let variant = Variant { filters: Filters::default(), prev_kv };
            encoder.chunk(&indexes, variant).unwrap().unwrap().bytes
        };
        let whole = chunk(indexes(0..100), false);
        let is_shared = |part: &Bytes| whole.as_ptr_range().contains(&part.as_ptr());
        let same = [(0, false), (0, true), (40, false)]
            .map(|(first, prev_kv)| chunk(indexes(first..100), prev_kv));
        assert!(same.iter().all(is_shared));
        assert_eq!(same[2], whole[whole.len() / 100 * 40..]);
        // Ranges that want a small part, or events that are not adjacent, must not keep the whole segment in memory.
        let apart = [indexes(0..10), indexes((0..100).step_by(2))];
        let apart = apart.map(|indexes| chunk(indexes, false));
        assert!(!apart.iter().any(is_shared));
        assert_eq!(apart.each_ref().map(Bytes::len), [whole.len() / 10, whole.len() / 2]);
    }
}
