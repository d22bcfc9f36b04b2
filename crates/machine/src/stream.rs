//! Splits the response to a range request into chunks, for etcd's RangeStream.
//!
//! The chunks together equal the response of [`range`](crate::range::range). Every chunk contains key-values, and only
//! the last one contains the header, `more` and `count`. All chunks are read from one view, so writes made during the
//! stream are not seen. If the view expires before the stream ends, the stream fails with an error instead of returning
//! a short response.
//!
//! The first chunk has at most [`FIRST_CHUNK_KEYS`] key-values. As in etcd, that number doubles after each chunk that is smaller
//! than half the target size. But a chunk also ends before a record that would take it above twice the target size. The index knows the
//! length of each value, so this holds even where large values follow thousands of small ones.
//!
//! A sort target without an order needs all records before the first one is known, so its response is a single chunk.
//! etcd sorts each chunk by itself, and repeats keys if there are several.

use kvorum_mvcc::{Read, Selected, Selection, View};
use kvorum_proto::wire::range_request::SortTarget;
use kvorum_proto::wire::{RangeRequest, RangeResponse, RangeStreamResponse};
use kvorum_types::{KeyRange, RangeEnd, key_after};
use prost::Message;

use crate::range::{self, RangeError};
use crate::validate;

/// The most key-values in the first chunk.
pub const FIRST_CHUNK_KEYS: usize = 10;

/// Reads the response to one range request chunk by chunk.
///
/// - `keys` has the keys that were not sent yet.
/// - `sent_count <= limit`.
#[derive(Debug)]
pub struct Chunks<R> {
    view: R,
    request: RangeRequest,
    keys: KeyRange,
    /// The most key-values to return in all chunks together.
    limit: usize,
    /// The most key-values in the next chunk.
    chunk_keys: usize,
    /// The target size of a chunk.
    chunk_bytes: usize,
    sent_count: usize,
    done: bool,
}

impl<R: Read> Chunks<R> {
    /// Starts a stream over `view` with a target chunk size of `chunk_bytes`.
    pub fn new(
        view: R,
        request: RangeRequest,
        chunk_bytes: usize,
    ) -> Result<Chunks<R>, RangeError> {
        validate::range_stream(&request)?;
        let keys = KeyRange::from_wire(request.key.clone(), request.range_end.clone());
        let limit = range::key_count_max(&request);
        let sent_count = 0;
        let done = false;
        let chunk_keys = FIRST_CHUNK_KEYS;
        Ok(Chunks { view, request, keys, limit, chunk_keys, chunk_bytes, sent_count, done })
    }

    /// Reads the next chunk. None after the last one. After a corrupt record the call can be repeated.
    pub fn next_chunk(&mut self) -> Result<Option<RangeStreamResponse>, RangeError> {
        if self.done {
            return Ok(None);
        }
        let chunk = if is_one_chunk(&self.request) {
            let whole = range::range(&self.view, &self.request)?;
            self.done = true;
            whole
        } else {
            self.read_chunk()?
        };
        Ok(Some(RangeStreamResponse { range_response: Some(chunk) }))
    }

    fn read_chunk(&mut self) -> Result<RangeResponse, RangeError> {
        let selection = Selection {
            key_count_max: self.next_keys_max(),
            bytes_max: self.next_bytes_max(),
            keys_only: range::reads_index_alone(&self.request),
            ..Selection::default()
        };
        let revision = self.request.revision;
        let Selected { records, has_more } = self.view.select(&self.keys, revision, &selection)?;
        let next_start = records.last().filter(|_| has_more).map(|last| key_after(last.key()));
        let kvs = range::key_values(&self.view, records, &self.request)?;
        self.sent_count += kvs.len();
        assert!(self.sent_count <= self.limit, "{} keys of {}", self.sent_count, self.limit);
        let mut chunk = RangeResponse { kvs, ..RangeResponse::default() };
        if chunk.encoded_len() < self.chunk_bytes / 2 {
            self.chunk_keys = self.chunk_keys.saturating_mul(2);
        }
        if let Some(start) = next_start {
            self.keys.start = start;
        }
        if !has_more || self.sent_count == self.limit {
            self.finish(&mut chunk, has_more)?;
        }
        Ok(chunk)
    }

    fn next_keys_max(&self) -> usize {
        self.chunk_keys.min(self.limit - self.sent_count)
    }

    fn next_bytes_max(&self) -> u64 {
        (self.chunk_bytes as u64).saturating_mul(2)
    }

    /// Adds the fields that only the last chunk has.
    fn finish(&mut self, chunk: &mut RangeResponse, more: bool) -> Result<(), RangeError> {
        self.done = true;
        let rest_count = match more {
            true => self.view.count(&self.keys, self.request.revision)?,
            false => 0,
        };
        let count = rest_count.saturating_add(self.sent_count as u64);
        chunk.header = range::header(self.view.revision());
        chunk.more = more;
        chunk.count = i64::try_from(count).unwrap_or(i64::MAX);
        debug_assert!(!more || self.keys.end != RangeEnd::Point, "one key has no rest");
        Ok(())
    }
}

impl Chunks<View> {
    /// The estimated size of the next chunk in bytes, unless the response [is one chunk](is_one_chunk). Nothing is read for it.
    pub fn next_bytes(&self) -> usize {
        if self.done || range::reads_index_alone(&self.request) {
            return 0;
        }
        let bytes = self.view.estimated_bytes(&self.keys, self.next_keys_max() as u64);
        usize::try_from(bytes.min(self.next_bytes_max())).unwrap_or(usize::MAX)
    }
}

/// True if the whole response is read at once: a count, or records that are sorted by something other than their key.
pub fn is_one_chunk(request: &RangeRequest) -> bool {
    request.count_only || request.sort_target != SortTarget::Key as i32
}
