//! Encodes many records into few allocations.

use bytes::{Bytes, BytesMut};

use crate::index::Key;
use crate::record::Fields;

/// The size in bytes of one allocation for records.
const ARENA_BYTES: usize = 64 << 10;

/// Encodes records into shared allocations. An allocation is freed when no record in it is needed any more.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    free: BytesMut,
    /// The size of the next allocation. It starts small and doubles, because some users need only one record.
    next_bytes: usize,
    key: Vec<u8>,
}

impl Arena {
    pub fn encode(&mut self, fields: &Fields<'_>) -> Bytes {
        let length = fields.encoded_len();
        if self.free.capacity() < length {
            self.free = BytesMut::with_capacity(self.next_bytes.max(length));
            self.next_bytes = (2 * self.free.capacity()).min(ARENA_BYTES);
        }
        fields.encode(&mut self.free);
        self.free.split().freeze()
    }

    /// Encodes a record with a key of the index in place of the key in `fields`.
    pub fn encode_with_key(&mut self, key: Key<'_>, fields: Fields<'_>) -> Bytes {
        let mut buffer = std::mem::take(&mut self.key);
        let record = self.encode(&Fields { key: key.join_in(&mut buffer), ..fields });
        self.key = buffer;
        record
    }

    pub fn encode_tombstone(&mut self, key: Key<'_>) -> Bytes {
        self.encode_with_key(key, Fields::default())
    }
}
