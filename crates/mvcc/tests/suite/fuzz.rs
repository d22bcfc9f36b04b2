//! Tests with invalid blocks and listings that have correct checksums. `tests/faults/fuzz` found the cases named `fuzz_`.

use crate::support::{Files, Rig, blocks, contents, small_options};
use bytes::Bytes;
use kvorum_mvcc::{FileError, Listing, Opened, Read, RestoreError, Revisions, open};

const CHECKSUM: std::ops::Range<usize> = 8..12;
const SERIAL: usize = 16;
const FIRST_CHANGE: usize = 24;
const SPAN_START: usize = 32;
const SPAN_END: usize = 40;
const LISTING_REVISION: usize = 0;
const LISTING_COMPACT_REVISION: usize = 8;
const LISTING_NEXT_CHANGE: usize = 24;
const LISTING_FIRST_SERIAL: usize = 32;
const SEAL_BYTES: usize = 36;

/// A small store of two segments at revision 61, and its encoded listing.
fn stored() -> (Rig, Vec<u8>) {
    let mut rig = Rig::new(small_options());
    for number in 0..60 {
        rig.put(&format!("key{}", number % 7), b"some value");
        if number == 30 {
            rig.seal();
        }
    }
    let listing = rig.seal().listing().encode();
    (rig, listing)
}

fn with(bytes: &[u8], numbers: &[(usize, u64)]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for (offset, number) in numbers {
        bytes[*offset..offset + 8].copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

/// Replaces numbers in a block and corrects its checksum.
fn block_with(block: &[u8], numbers: &[(usize, u64)]) -> Bytes {
    let mut bytes = with(block, numbers);
    let checksum = crc32c::crc32c(&bytes[CHECKSUM.end..]);
    bytes[CHECKSUM].copy_from_slice(&checksum.to_le_bytes());
    bytes.into()
}

fn opened(rig: &Rig, listing: &[u8]) -> Result<Opened, FileError> {
    open(&rig.files.after_power_loss().directory, &Listing::decode(listing)?)
}

fn restored(blocks: &[Bytes], revision: i64) -> Result<Opened, RestoreError> {
    Files::new(small_options()).restore(blocks, Revisions { revision, ..Revisions::default() })
}

/// The history table has an entry for every change number, so a change with a distant number took all memory. Two
/// blocks with one serial gave readers the wrong block.
#[test]
fn fuzz_the_numbers_in_restored_blocks_do_not_matter() {
    let (rig, _) = stored();
    let (blocks, expected) = (blocks(rig.view().export()), contents(&rig.view()).unwrap());
    let (last, others) = blocks.split_last().unwrap();
    let far: u64 = 1 << 40;
    let moved = [(FIRST_CHANGE, far), (SPAN_START, far), (SPAN_END, far + 100)];
    for numbers in [&moved[..], &[(SERIAL, 1)]] {
        let opened = restored(&[others, &[block_with(last, numbers)]].concat(), 61).unwrap();
        assert_eq!(contents(&opened.store.reader().view()).unwrap(), expected);
        assert_eq!(
            opened.sealed.listing().encode()[LISTING_NEXT_CHANGE..][..8],
            60u64.to_le_bytes()
        );
    }
}

/// The next write overflowed: a development build panicked, a release build continued at the lowest number.
#[test]
fn fuzz_a_store_at_the_last_revision_is_refused() {
    let (rig, listing) = stored();
    assert!(opened(&rig, &listing).is_ok());
    for revision in [i64::MAX, i64::MAX - 1, 60, 0, -1, i64::MIN] {
        let listing = with(&listing, &[(LISTING_REVISION, revision.cast_unsigned())]);
        assert!(opened(&rig, &listing).is_err(), "revision {revision}");
    }
    let refused = restored(&blocks(rig.view().export()), i64::MAX).unwrap_err();
    assert!(matches!(refused, RestoreError::Invalid { .. }), "{refused}");
}

/// Every read of such a store failed.
#[test]
fn fuzz_a_store_that_is_compacted_beyond_its_revision_is_refused() {
    let (rig, listing) = stored();
    let at = |compact: i64| {
        opened(&rig, &with(&listing, &[(LISTING_COMPACT_REVISION, compact.cast_unsigned())]))
    };
    assert!(at(61).unwrap().store.reader().view().get(b"key1", 0).unwrap().is_some());
    for compact in [62, i64::MAX, -2, i64::MIN] {
        assert!(at(compact).is_err(), "compacted at {compact}");
    }
}

/// The next write overflowed the number of the next change or file.
#[test]
fn fuzz_a_store_whose_numbers_run_out_is_refused() {
    let (rig, listing) = stored();
    for offset in [LISTING_NEXT_CHANGE, LISTING_FIRST_SERIAL] {
        for number in [u64::MAX, u64::MAX - 1, 1 << 63] {
            assert!(
                opened(&rig, &with(&listing, &[(offset, number)])).is_err(),
                "{number} at {offset}"
            );
        }
    }
}

/// The first write allocated entries for all changes between the last one and its own.
#[test]
fn fuzz_a_next_change_far_away_is_refused() {
    let (rig, listing) = stored();
    assert!(opened(&rig, &with(&listing, &[(LISTING_NEXT_CHANGE, 1 << 40)])).is_err());
}

#[test]
fn a_listing_with_segments_out_of_order_or_twice_is_refused() {
    let (rig, listing) = stored();
    let (head, seals) = listing.split_at(LISTING_FIRST_SERIAL);
    let (first, second) = seals.split_at(SEAL_BYTES);
    for seals in [[second, first], [first, first]] {
        assert!(opened(&rig, &[head, &seals.concat()].concat()).is_err());
    }
}

#[test]
fn a_listing_with_any_byte_changed_is_refused_or_opened_without_a_panic() {
    let (rig, listing) = stored();
    for (offset, mask) in (0..listing.len()).flat_map(|offset| [(offset, 1), (offset, 0x80)]) {
        let mut changed = listing.clone();
        changed[offset] ^= mask;
        if let Ok(opened) = opened(&rig, &changed) {
            let record = opened.store.reader().view().get(b"key1", 0).unwrap().unwrap();
            assert_eq!(record.mod_revision(), 59, "byte {offset}");
        }
    }
}
