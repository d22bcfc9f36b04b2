//! Splits a sequence of changes into blocks.

use bytes::Bytes;

use super::block::{ENTRY_BYTES, HEADER_BYTES};
use super::block_builder::BlockBuilder;
use crate::change::StoredChange;
use crate::config::Config;

/// The sizes at which a block is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct PackLimits {
    /// The size in bytes above which a block gets no further change.
    block_bytes: usize,
    /// The size in bytes above which a record gets its own block.
    value_block_bytes: usize,
}

impl PackLimits {
    pub fn of(config: &Config) -> PackLimits {
        let Config { block_bytes, value_block_bytes, .. } = *config;
        PackLimits { block_bytes, value_block_bytes }
    }
}

/// Decides which changes go into one block, by their numbers and lengths alone.
#[derive(Debug)]
pub(super) struct BlockFill {
    limits: PackLimits,
    /// The number and the main revision of the first change.
    first: Option<(u64, i64)>,
    bytes: usize,
    has_large: bool,
}

impl BlockFill {
    pub fn new(limits: PackLimits) -> BlockFill {
        BlockFill { limits, first: None, bytes: HEADER_BYTES, has_large: false }
    }

    /// The length of the block so far.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts the next change if it belongs into the block. The first one always does.
    pub fn admit(&mut self, change: u64, main: i64, record_bytes: usize) -> bool {
        let bytes = record_bytes + ENTRY_BYTES;
        let is_large = bytes > self.limits.value_block_bytes;
        if let Some((first_change, first_main)) = self.first {
            let distance = (change - first_change).max(main.abs_diff(first_main));
            let is_full = self.bytes + bytes > self.limits.block_bytes;
            if self.has_large || is_large || is_full || u32::try_from(distance).is_err() {
                return false;
            }
        }
        self.first.get_or_insert((change, main));
        self.bytes += bytes;
        self.has_large = is_large;
        true
    }
}

/// Packs changes, added in order, into blocks with adjacent spans.
#[derive(Debug)]
pub(super) struct Packer {
    fill: BlockFill,
    builder: BlockBuilder,
    span_start: u64,
    next_serial: u64,
    blocks: Vec<Bytes>,
}

impl Packer {
    /// Starts a sequence. The span of its first block begins at `span_start`.
    pub fn new(span_start: u64, next_serial: u64) -> Packer {
        let fill = BlockFill::new(PackLimits::of(&Config::default()));
        Packer {
            fill,
            builder: BlockBuilder::default(),
            span_start,
            next_serial,
            blocks: Vec::new(),
        }
    }

    /// Adds the next change.
    pub fn push(&mut self, stored: &StoredChange) {
        while !self.fill.admit(stored.change, stored.revision.main, stored.record.bytes().len()) {
            self.cut(stored.change);
        }
        self.builder.push(stored);
    }

    /// Takes the finished blocks.
    pub fn take_finished(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.blocks)
    }

    /// Finishes the sequence. The span of its last block ends at `span_end`.
    pub fn finish(mut self, span_end: u64) -> Vec<Bytes> {
        if self.fill.first.is_some() {
            self.cut(span_end);
        }
        self.blocks
    }

    /// Finishes the current block, with a span up to `span_end`.
    fn cut(&mut self, span_end: u64) {
        let builder = std::mem::take(&mut self.builder);
        self.blocks.push(builder.finish(self.next_serial, self.span_start, span_end));
        self.fill = BlockFill::new(self.fill.limits);
        self.next_serial = self.next_serial.saturating_add(1);
        self.span_start = span_end;
    }
}
