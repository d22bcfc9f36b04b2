//! Encodes changes in the format of [`Block`](super::block::Block).

use bytes::Bytes;

use super::block::{
    CHECKED_OFFSET, CHECKSUM_OFFSET, FORMAT_VERSION, HEADER_BYTES, MAGIC, TOMBSTONE_BIT,
};
use crate::change::StoredChange;

/// Collects the changes of one block.
#[derive(Debug, Default)]
pub(crate) struct BlockBuilder {
    table: Vec<u8>,
    data: Vec<u8>,
    first: Option<(u64, i64)>,
    record_count: u32,
}

impl BlockBuilder {
    /// The size of the block if it were finished now.
    fn bytes(&self) -> usize {
        HEADER_BYTES + self.table.len() + self.data.len()
    }

    /// Adds a change that [`BlockFill`](super::pack::BlockFill) has admitted.
    pub fn push(&mut self, stored: &StoredChange) {
        let (first_change, first_main) =
            *self.first.get_or_insert((stored.change, stored.revision.main));
        let change = u32::try_from(stored.change - first_change);
        let main = u32::try_from(stored.revision.main - first_main);
        let end = u32::try_from(self.data.len() + stored.record.bytes().len());
        let sub = u32::try_from(stored.revision.sub).ok().filter(|sub| sub & TOMBSTONE_BIT == 0);
        let (Ok(change), Ok(main), Ok(end), Some(sub)) = (change, main, end, sub) else {
            panic!("revision {} does not fit into the table of a block", stored.revision);
        };
        let sub = if stored.is_tombstone { sub | TOMBSTONE_BIT } else { sub };
        for word in [change, main, sub, end] {
            self.table.extend_from_slice(&word.to_le_bytes());
        }
        self.data.extend_from_slice(stored.record.bytes());
        self.record_count += 1;
    }

    /// Encodes the block. At least one change must have been added.
    pub fn finish(self, serial: u64, span_start: u64, span_end: u64) -> Bytes {
        let (first_change, first_main) = self.first.expect("a block is finished with a change");
        let mut bytes = Vec::with_capacity(self.bytes());
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&[0; size_of::<u32>()]);
        bytes.extend_from_slice(&self.record_count.to_le_bytes());
        for word in [serial, first_change, span_start, span_end] {
            bytes.extend_from_slice(&word.to_le_bytes());
        }
        bytes.extend_from_slice(&first_main.to_le_bytes());
        debug_assert_eq!(bytes.len(), HEADER_BYTES, "header");
        bytes.extend_from_slice(&self.table);
        bytes.extend_from_slice(&self.data);
        let checksum = crc32c::crc32c(bytes.get(CHECKED_OFFSET..).unwrap_or_default());
        if let Some(place) = bytes.get_mut(CHECKSUM_OFFSET..CHECKED_OFFSET) {
            place.copy_from_slice(&checksum.to_le_bytes());
        }
        bytes.into()
    }
}
