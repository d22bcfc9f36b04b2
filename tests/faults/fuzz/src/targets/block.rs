//! Blocks of the store, as they come from another member, a checkpoint or a backup.
//!
//! Input: flag for correct checksums; revision and compaction revision; up to eight blocks.
//!
//! - A block is refused, or holds no more changes than fit into its bytes.
//! - Blocks and revisions are refused as a store, or make a store that can be read, exported and written.

use bytes::Bytes;
use kvorum_mvcc::{Restore, Revisions, check_block, open};

use crate::input::{Input, Writer, raw_and_sealed};
use crate::samples::{sample, stores};
use crate::{examine, seal};

const BLOCKS_MAX: usize = 8;
const HEADER_BYTES: usize = 56;
const ENTRY_BYTES: u64 = 16;

/// Runs the target.
pub fn block(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (is_sealed, revision, compact_revision) = (input.flag(), input.i64(), input.i64());
    let (_, directory) = examine::new_directory(&[]);
    let mut restore = Restore::new(&directory);
    for block in input.sections(BLOCKS_MAX) {
        let mut block = block.to_vec();
        if is_sealed {
            seal::block(&mut block);
        }
        let capacity = block.len().saturating_sub(HEADER_BYTES) as u64 / ENTRY_BYTES;
        let block = Bytes::from(block);
        let changes = check_block(block.clone()).map_or(0, |changes| changes);
        assert!(changes <= capacity, "{changes} changes where {capacity} have room");
        if restore.push(block).is_err() {
            return;
        }
        assert!(changes > 0, "a block was taken that the check refuses");
    }
    let revisions = Revisions { revision, compact_revision, deletions_after: compact_revision };
    if let Ok((listing, _files)) = restore.finish(revisions) {
        examine::store(open(&directory, &listing).expect("what was restored opens"), &directory);
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let sample = sample();
    let of = |revision: i64, compact_revision: i64, blocks: &[Bytes]| {
        let begin = Writer::new().i64(revision).i64(compact_revision);
        blocks.iter().fold(begin, |writer, block| writer.section(block))
    };
    let pinned = include_bytes!("../../pinned/block_v1.bin");
    let all = [
        of(sample.revision, sample.compact_revision, &sample.blocks),
        of(41, 20, &stores()[0].blocks),
        of(4, 2, &[Bytes::from_static(pinned)]),
    ];
    all.iter().flat_map(raw_and_sealed).collect()
}
