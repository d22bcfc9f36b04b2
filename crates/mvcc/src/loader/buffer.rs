//! Compact lists in which a start keeps what it has read, until it is needed.

use crate::index::Head;
use crate::varint;

/// The size of one allocation. The index that is being built can use freed blocks of this size at once.
const BLOCK_BYTES: usize = 16 << 10;

/// The most bytes of an encoded head, with a few numbers beside it.
pub(super) const NUMBERS_BYTES_MAX: usize = 80;

/// A list of encoded items that grows in blocks, so it is never copied, and never twice as large as needed.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    full: Vec<Vec<u8>>,
    last: Vec<u8>,
    full_bytes: usize,
}

impl Buffer {
    /// The length of all items.
    pub fn bytes(&self) -> usize {
        self.full_bytes + self.last.len()
    }

    /// Returns the block to which the caller appends an item of at most this length.
    #[inline]
    pub fn block_for(&mut self, item_bytes_max: usize) -> &mut Vec<u8> {
        if self.last.capacity() - self.last.len() < item_bytes_max {
            // The first blocks are smaller, because some lists stay short.
            let block_bytes = (2 * self.last.capacity()).clamp(BLOCK_BYTES / 32, BLOCK_BYTES);
            let next = Vec::with_capacity(block_bytes.max(item_bytes_max));
            self.full_bytes += self.last.len();
            self.full.push(std::mem::replace(&mut self.last, next));
        }
        &mut self.last
    }

    /// The blocks in order. Each has whole items.
    pub fn blocks(&self) -> impl Iterator<Item = &[u8]> {
        self.full.iter().chain([&self.last]).map(Vec::as_slice)
    }
}

#[inline]
pub(super) fn put_head(into: &mut Vec<u8>, head: Head) {
    head.to_row().into_iter().for_each(|number| varint::put(into, number));
}

#[inline]
pub(super) fn take_head(from: &mut &[u8]) -> Head {
    Head::from_row(std::array::from_fn(|_| take_number(from)))
}

#[inline]
pub(super) fn take_number(from: &mut &[u8]) -> u64 {
    varint::take(from).expect("a buffer has whole items")
}
