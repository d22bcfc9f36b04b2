//! A store on disk: its listing and its segments.
//!
//! Input: flag for correct checksums; the listing; for each of its first four segments the frames and the key table. With
//! the flag the key table is given without compression, and the listing gets its length and checksum.
//!
//! - The listing or its segments are refused, or open as a store that can be read, exported and written.
//! - If a segment is not one that a store has written, reads may fail. The records that can be read make a sound store.
//! - A salvage of the same files is refused, or makes a sound store.

use kvorum_mvcc::{Listing, Restore, SegmentDirectory, open};

use crate::input::{Input, Writer};
use crate::samples::{SampleStore, stores};
use crate::seal::{LISTING_HEAD_BYTES, SEAL_BYTES};
use crate::{examine, seal};

const SEGMENTS_MAX: usize = 4;

/// Runs the target.
pub fn store(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (is_sealed, mut listing, mut segments) =
        (input.flag(), input.section().to_vec(), Vec::new());
    let seals = listing.get_mut(LISTING_HEAD_BYTES..).unwrap_or_default();
    for seal in seals.chunks_exact_mut(SEAL_BYTES).take(SEGMENTS_MAX) {
        let serial = Input::new(seal).u64();
        let (mut frames, mut table) = (input.section().to_vec(), input.section().to_vec());
        if is_sealed {
            seal::frames(&mut frames, serial);
            table = seal::key_table(seal, frames.len(), &table);
        }
        segments.push((serial, [frames, table].concat()));
    }
    let Ok(listing) = Listing::decode(&listing) else { return };
    let (_, directory) = examine::new_directory(&segments);
    salvage(&directory, &listing);
    let Ok(opened) = open(&directory, &listing) else { return };
    let is_written = |(serial, bytes): &(u64, Vec<u8>)| {
        stores()
            .iter()
            .any(|store| (1..).zip(&store.segments).any(|written| written == (*serial, bytes)))
    };
    if segments.iter().all(is_written) {
        examine::store(opened, &directory);
    } else {
        examine::corrupt_store(opened);
    }
}

fn salvage(from: &SegmentDirectory, listing: &Listing) {
    let (_, to) = examine::new_directory(&[]);
    let mut restore = Restore::new(&to);
    if restore.salvage(from, listing).is_ok()
        && let Ok((listing, _files)) = restore.finish(listing.revisions())
    {
        let opened = open(&to, &listing).expect("what was salvaged opens");
        examine::view(&opened.store.reader().view());
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    stores().iter().flat_map(|store| [seed(store, false), seed(store, true)]).collect()
}

fn seed(store: &SampleStore, is_sealed: bool) -> Vec<u8> {
    let mut writer = Writer::new().byte(is_sealed.into()).section(&store.listing);
    for (seal, segment) in
        store.listing[LISTING_HEAD_BYTES..].chunks(SEAL_BYTES).zip(&store.segments)
    {
        let (frames, stored) = segment.split_at(Input::new(&seal[8..]).u64() as usize);
        let table = zstd::decode_all(stored).expect("a store has compressed it");
        writer = writer.section(frames).section(if is_sealed { &table } else { stored });
    }
    writer.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seal_puts_the_checksums_of_a_segment_where_a_store_puts_them() {
        for store in stores() {
            let seals = store.listing[LISTING_HEAD_BYTES..].chunks(SEAL_BYTES);
            for ((serial, expected), segment) in (1..).zip(seals).zip(&store.segments) {
                let (frames, stored) = segment.split_at(Input::new(&expected[8..]).u64() as usize);
                let mut sealed = frames.to_vec();
                seal::frames(&mut sealed, serial + 1);
                assert!(
                    !sealed.ends_with(&frames[frames.len() - 600..]),
                    "the last frames are sealed too"
                );
                seal::frames(&mut sealed, serial);
                assert_eq!(sealed, frames);
                let mut found = expected.to_vec();
                found[8..24].fill(0);
                found[28..].fill(0);
                let table = zstd::decode_all(stored).unwrap();
                assert_eq!(seal::key_table(&mut found, frames.len(), &table), stored);
                assert_eq!(found, expected);
            }
        }
        let compressed = &stores()[1];
        let exported_bytes: usize = compressed.blocks.iter().map(|block| block.len()).sum();
        assert!(compressed.segments.concat().len() < exported_bytes * 3 / 4);
    }
}
