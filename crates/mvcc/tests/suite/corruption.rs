//! Tests of corrupt segments: no read is wrong, the loss is one record, and a copy or a compaction ends it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::{Disk, OpKind};
use kvorum_mvcc::{
    Config, Listing, Losses, MissingRecord, Read, ReadError, RepairStatus, Restore, Scrub, View,
    open,
};
use kvorum_types::Revision;

use crate::support::{Files, Random, Rig, contents, object, random_value, uncached_options};

fn options() -> Config {
    uncached_options(128 * 400)
}

/// A store with puts, a put of an empty value and deletions, each at its own revision and second.
fn history() -> Rig {
    let mut rig = Rig::new(options());
    for number in 0..12 {
        rig.store.set_second(1_800_000_000 + number / 2);
        let key = format!("key{}", number % 5);
        match number {
            6 | 9 => rig.delete(&key),
            7 => _ = rig.put(&key, b""),
            _ => _ = rig.put(&key, format!("value-{number:02}").as_bytes()),
        }
    }
    rig
}

/// A store whose last records are compressed.
fn compressed_history() -> Rig {
    let (mut rig, mut random) = (Rig::new(options()), Random::new(1));
    (0..24).for_each(|number| _ = rig.put(&format!("key{number}"), &object(&mut random, 800)));
    rig
}

/// Reads each record alone, and compares it with the peer's. Returns the number of corrupt ones.
fn corrupt_count(view: &View, peer: &View) -> usize {
    let is_corrupt = |revision: &Revision| match view.record_at(*revision) {
        Err(ReadError::Corrupt { revision: named }) if named == *revision => true,
        read => {
            assert_eq!(read.unwrap(), peer.record_at(*revision).unwrap(), "{revision}");
            assert_eq!(view.time_of(revision.main), peer.time_of(revision.main));
            false
        }
    };
    (2..=peer.revision()).map(|main| Revision::new(main, 0)).filter(is_corrupt).count()
}

/// Scrubs and repairs a store, and checks that its files are whole afterwards.
fn repair(rig: &mut Rig, peer: &View) {
    rig.scrub();
    rig.settle();
    rig.repair_from(peer);
    assert_eq!(contents(&rig.view()).unwrap(), contents(peer).unwrap(), "at once");
    rig.settle();
    assert_eq!((rig.reader().corrupt_segment_count(), rig.missing()), (0, Vec::new()));
    let reopened = rig.reopened();
    assert_eq!(reopened.scrub(), 0);
    assert_eq!(contents(&reopened.view()).unwrap(), contents(peer).unwrap());
}

/// Flips each byte of a segment, before a start or while the store runs.
fn flip_each(is_running: bool) {
    let mut peer = history();
    let listing = peer.seal().listing();
    let mut lost_count = 0;
    for offset in 0..listing.file_bytes() {
        let files = peer.files.after_power_loss();
        let disk = files.disk.clone();
        let flip = || disk.flip(&Files::path(1), offset, 1 << (offset % 8)).unwrap();
        (!is_running).then(flip);
        let mut rig = Rig::open(files, &listing);
        is_running.then(flip);
        let count = corrupt_count(&rig.view(), &peer.view());
        assert!(count <= 1, "byte {offset} takes {count} records");
        assert!(rig.scrub() >= count as u64, "byte {offset}");
        lost_count += count;
        repair(&mut rig, &peer.view());
    }
    assert!(lost_count > 100, "{lost_count}");
}

#[test]
fn any_flipped_byte_costs_at_most_one_record_and_is_repaired() {
    flip_each(false);
    flip_each(true);
}

#[test]
fn any_flipped_byte_of_a_compressed_segment_costs_at_most_one_record() {
    let mut peer = compressed_history();
    let listing = peer.seal().listing();
    let (mut lost_count, mut harmless_count) = (0, 0);
    // The first 16,000 bytes are records without compression.
    for offset in 16_000..listing.file_bytes() {
        let files = peer.files.after_power_loss();
        files.disk.flip(&Files::path(1), offset, 1 << (offset % 8)).unwrap();
        let rig = Rig::open(files, &listing);
        let count = corrupt_count(&rig.view(), &peer.view());
        assert!(count <= 1, "byte {offset} takes {count} records");
        lost_count += count;
        harmless_count += usize::from(rig.scrub() == 0);
    }
    // zstd's format has a few bits that change nothing.
    assert!(lost_count > 100 && harmless_count < 20, "{lost_count}, {harmless_count}");
}

#[test]
fn a_corrupt_key_table_is_rebuilt_and_its_segment_rewritten() {
    for mut peer in [history(), compressed_history()] {
        let listing = peer.seal().listing();
        let files = peer.files.after_power_loss();
        files.disk.flip(&Files::path(1), listing.file_bytes() - 20, 0xff).unwrap();
        let mut rig = Rig::open(files, &listing);
        assert_eq!(rig.reader().corrupt_segment_count(), 1);
        assert_eq!(corrupt_count(&rig.view(), &peer.view()), 0);
        rig.settle();
        assert_eq!(rig.files.paths(), [Files::path(2)]);
        assert_eq!(rig.reopened().scrub(), 0);
    }
}

#[test]
fn a_segment_cut_at_any_length_is_refused_at_a_start_unless_it_has_all_records() {
    let mut peer = history();
    let listing = peer.seal().listing();
    let whole = peer.files.disk.contents(&Files::path(1)).unwrap();
    let records_end = whole.windows(8).position(|bytes| bytes == b"value-11").unwrap() + 8;
    for length in 0..whole.len() {
        let files = peer.files.after_power_loss();
        let mut running = Rig::open(peer.files.after_power_loss(), &listing);
        for disk in [&files.disk, &running.files.disk] {
            disk.set_contents(&Files::path(1), &whole[..length]).unwrap();
        }
        assert_eq!(open(&files.directory, &listing).is_ok(), length >= records_end, "{length}");
        assert_eq!(corrupt_count(&running.view(), &peer.view()) == 0, length >= records_end);
        repair(&mut running, &peer.view());
    }
}

#[test]
fn a_missing_or_foreign_segment_is_refused_at_a_start() {
    let mut rig = history();
    rig.seal();
    rig.put("more", b"value");
    let listing = rig.seal().listing();
    let error = open(&Files::new(options()).directory, &listing).unwrap_err();
    assert!(error.to_string().contains("segment 1 is missing"), "{error}");
    let files = rig.files.after_power_loss();
    files
        .disk
        .set_contents(&Files::path(2), &files.disk.contents(&Files::path(1)).unwrap())
        .unwrap();
    assert!(open(&files.directory, &listing).is_err());
}

#[test]
fn any_lost_or_misdirected_write_is_found_and_repaired() {
    let write = |rig: &mut Rig| {
        let mut random = Random::new(1);
        for number in 0..60 {
            rig.put(&format!("key{}", number % 9), &random_value(&mut random, 60));
            if number % 20 == 19 {
                rig.seal();
            }
        }
    };
    let mut peer = Rig::new(options());
    write(&mut peer);
    for nth in 1..=peer.files.disk.counts().writes {
        for seed in 0..4 {
            let mut rig = Rig::new(options());
            match seed {
                0 => rig.files.disk.lose_nth_write("segment-", nth),
                _ => rig.files.disk.misdirect_nth_write("segment-", nth, 4 * nth + seed),
            }
            write(&mut rig);
            assert!(rig.scrub() >= corrupt_count(&rig.view(), &peer.view()).max(1) as u64);
            repair(&mut rig, &peer.view());
        }
    }
}

#[test]
fn a_read_that_fails_once_needs_no_copy() {
    let (mut rig, peer) = (history(), history());
    rig.seal();
    rig.files.disk.fail_nth(Some(OpKind::Read), 1, ErrorKind::Other);
    let Err(ReadError::Corrupt { revision }) = rig.view().get(b"key0", 0) else { panic!("read") };
    assert_eq!(rig.reader().repair_status(revision), RepairStatus::Inspecting);
    rig.settle();
    assert_eq!(rig.reader().repair_status(revision), RepairStatus::Over);
    assert_eq!((corrupt_count(&rig.view(), &peer.view()), rig.missing()), (0, Vec::new()));
}

/// The store of [`history`], in which the newest value of `key0` is missing.
fn with_loss(is_sealed: bool) -> (Rig, MissingRecord) {
    let mut rig = history();
    rig.maintainer.flush().unwrap();
    is_sealed.then(|| rig.seal());
    rig.files.corrupt(b"value-10");
    assert_eq!(rig.scrub(), 1);
    rig.settle();
    let lost = MissingRecord { revision: Revision::new(12, 0), key: "key0".into() };
    assert_eq!(rig.reader().repair_status(lost.revision), RepairStatus::Missing(lost.clone()));
    (rig, lost)
}

#[test]
fn a_wrong_copy_is_refused() {
    for is_sealed in [false, true] {
        let ((mut rig, lost), peer) = (with_loss(is_sealed), history().view());
        let copy = |main| peer.record_at(Revision::new(main, 0)).unwrap().unwrap().bytes().to_vec();
        for offset in 0..copy(12).len() {
            let mut changed = copy(12);
            changed[offset] ^= 1;
            assert!(!rig.reader().repair(lost.revision, &changed), "byte {offset}");
            assert!(!rig.reader().repair(lost.revision, &copy(12)[..offset]), "cut at {offset}");
        }
        assert!(!rig.reader().repair(lost.revision, &copy(7)), "an older version");
        assert!(
            !rig.reader().repair(Revision::new(7, 0), &copy(7)),
            "a record that is not missing"
        );
        assert_eq!(rig.missing(), [lost]);
        repair(&mut rig, &peer);
    }
}

#[test]
fn an_overwrite_or_a_deletion_and_a_compaction_end_a_loss() {
    for (is_sealed, is_deleted) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut rig, lost) = with_loss(is_sealed);
        rig.compact();
        rig.settle();
        assert_eq!(rig.missing(), std::slice::from_ref(&lost), "the record is live");
        match is_deleted {
            true => rig.delete("key0"),
            false => _ = rig.put("key0", b"new"),
        }
        rig.settle();
        assert_eq!(rig.missing(), std::slice::from_ref(&lost), "the record is history");
        rig.compact();
        rig.settle();
        assert_eq!(rig.reader().repair_status(lost.revision), RepairStatus::Over);
        let reopened = rig.reopened();
        assert_eq!(reopened.scrub(), 0);
        assert_eq!(reopened.view().get(b"key0", 0).unwrap().is_none(), is_deleted);
    }
}

/// The list of corrupt records holds 256 MiB. While it was full no corrupt segment was replaced, so it stayed full.
#[test]
fn a_loss_that_overflows_the_list_of_corrupt_records_ends_too() {
    let (mut rig, value) = (Rig::new(options()), vec![0; 4 << 20]);
    for number in 0..66 {
        rig.put(&format!("key{number}"), &value);
        rig.settle();
    }
    rig.seal();
    rig.files.paths().iter().for_each(|path| rig.files.disk.set_contents(path, &[]).unwrap());
    rig.scrub();
    rig.settle();
    assert_eq!(rig.missing().len(), 64);
    (0..66).for_each(|number| rig.delete(&format!("key{number}")));
    rig.compact();
    rig.settle();
    assert_eq!((rig.reader().corrupt_segment_count(), rig.missing()), (0, Vec::new()));
}

#[test]
fn a_repair_brings_no_deleted_key_back() {
    let mut rig = Rig::new(Config { tombstone_bytes_min: 0, ..options() });
    let mut peer = Rig::new(options());
    for rig in [&mut rig, &mut peer] {
        rig.put("deleted", b"value");
        rig.put("damaged", &[b'v'; 100]);
        rig.seal();
        rig.delete("deleted");
        for _ in 0..30 {
            rig.put("event", b"");
            rig.delete("event");
        }
        rig.put("last", b"");
        rig.seal();
    }
    // The old version of the deleted key cannot be dropped from its segment, so its tombstone must stay.
    rig.files.corrupt(&[b'v'; 100]);
    rig.compact();
    rig.settle();
    assert_eq!((rig.missing().len(), rig.view().deletions_after()), (1, -1));
    assert_eq!(rig.reopened().view().get(b"deleted", 0).unwrap(), None);
    // The peer has dropped the tombstone, and ours is corrupt too.
    peer.compact();
    peer.settle();
    assert_eq!(peer.view().record_at(Revision::new(4, 0)).unwrap(), None);
    let path = rig.files.paths().pop().unwrap();
    rig.files.disk.flip(&path, 20, 1).unwrap();
    assert!(matches!(rig.view().record_at(Revision::new(4, 0)), Err(ReadError::Corrupt { .. })));
    repair(&mut rig, &peer.view());
    assert_eq!(rig.reopened().view().get(b"deleted", 0).unwrap(), None);
}

/// A store whose second segment has a corrupt tombstone and a corrupt key table. Each segment has a dead version, but too
/// few dead bytes to be due.
fn with_corrupt_tombstone(is_compacted: bool) -> Rig {
    let mut rig = Rig::new(options());
    rig.put("deleted", b"value");
    rig.put("first", &[b'1'; 400]);
    rig.seal();
    rig.delete("deleted");
    rig.put("second", b"old");
    rig.put("second", &[b'2'; 400]);
    rig.seal();
    if is_compacted {
        rig.compact();
        rig.settle();
    }
    let path = rig.files.paths().pop().unwrap();
    let bytes = rig.files.disk.contents(&path).unwrap();
    let keys: Vec<usize> =
        (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"deleted")).collect();
    assert_eq!(keys.len(), 2, "in the record and in the key table");
    keys.into_iter().for_each(|at| rig.files.disk.flip(&path, at as u64, 1).unwrap());
    rig
}

/// Regression, seed 8910: peers drop a compacted tombstone, so waiting for their copy left the segment corrupt.
#[test]
fn a_corrupt_tombstone_needs_no_copy_even_without_its_key_table() {
    for is_compacted in [false, true] {
        let mut rig = with_corrupt_tombstone(is_compacted);
        assert_eq!(rig.scrub(), 2);
        rig.settle();
        assert_eq!((rig.reader().corrupt_segment_count(), rig.missing()), (0, Vec::new()));
        let reopened = rig.reopened();
        assert_eq!(reopened.scrub(), 0);
        assert_eq!(reopened.view().get(b"deleted", 0).unwrap(), None);
        assert_eq!(reopened.view().deletions_after() >= 4, is_compacted);
        assert_eq!(contents(&reopened.view()).unwrap(), contents(&rig.view()).unwrap());
    }
}

#[test]
fn a_scrub_checks_every_byte_in_bounded_steps_and_can_be_resumed() {
    let (mut rig, mut random) = (Rig::new(uncached_options(128 * 100)), Random::new(1));
    (0..300)
        .for_each(|number| _ = rig.put(&format!("key{number}"), &random_value(&mut random, 100)));
    let total = rig.seal().listing().file_bytes();
    let (mut scrub, mut checked, mut last) = (Scrub::new(rig.reader(), 0), 0, 0);
    loop {
        let step = scrub.step();
        assert!(step.corrupt_count == 0 && step.checked_bytes < 2000, "{step:?}");
        checked += step.checked_bytes;
        assert!(scrub.progress().0 >= last && scrub.progress().1 == total);
        last = scrub.progress().0;
        if step.is_done {
            break;
        }
        scrub = Scrub::new(rig.reader(), scrub.position() + 1);
    }
    // Each segment also has a header of 16 bytes.
    assert_eq!((checked + 16 * rig.files.paths().len() as u64, last), (total, total));
}

#[test]
fn a_scrub_saves_segments_that_were_deleted_under_the_store() {
    let (mut rig, peer) = (history(), history().view());
    rig.seal();
    let paths = rig.files.paths();
    paths.iter().for_each(|path| rig.files.disk.remove(path).unwrap());
    assert_eq!(rig.scrub(), paths.len() as u64);
    rig.settle();
    assert_eq!(contents(&rig.reopened().view()).unwrap(), contents(&peer).unwrap());
}

#[test]
fn a_scrub_ends_while_the_store_is_written_and_rewritten() {
    let mut rig = history();
    rig.seal();
    let mut scrub = Scrub::new(rig.reader(), 0);
    for round in 0.. {
        assert!(round < 20, "it follows the writes");
        let step = scrub.step();
        assert_eq!(step.corrupt_count, 0);
        if step.is_done {
            break;
        }
        (0..30).for_each(|_| _ = rig.put("key0", b"new"));
        rig.compact();
        rig.store.seal(Arc::new(|| {}));
        rig.settle();
        rig.files.remove_unused(Duration::MAX);
    }
}

fn salvage(from: &Files, listing: &Listing) -> (View, Losses) {
    let (into, changes) = (Files::new(options()), from.disk.counts().changes);
    let mut restore = Restore::new(&into.directory);
    let losses = restore.salvage(&from.directory, listing).unwrap();
    let (salvaged, _files) = restore.finish(listing.revisions()).unwrap();
    assert_eq!(from.disk.counts().changes, changes, "the corrupt store is only read");
    (into.after_power_loss().open(&salvaged).store.reader().view(), losses)
}

#[test]
fn a_salvage_copies_all_that_is_left_and_names_the_rest() {
    let mut peer = history();
    let listing = peer.seal().listing();
    let files = peer.files.after_power_loss();
    let (view, losses) = salvage(&files, &listing);
    assert_eq!((corrupt_count(&view, &peer.view()), losses), (0, Losses::default()));

    files.corrupt(b"value-10");
    let (view, losses) = salvage(&files, &listing);
    let lost = MissingRecord { revision: Revision::new(12, 0), key: "key0".into() };
    assert_eq!(losses, Losses { emptied: vec![lost], dropped_count: 0 });
    let emptied = view.get(b"key0", 0).unwrap().unwrap();
    assert_eq!((emptied.value(), emptied.mod_revision(), emptied.version()), (&b""[..], 12, 3));

    files.disk.flip(&Files::path(1), listing.file_bytes() - 20, 0xff).unwrap();
    let (view, losses) = salvage(&files, &listing);
    assert_eq!(losses, Losses { emptied: Vec::new(), dropped_count: 1 });
    assert_eq!(view.get(b"key0", 0).unwrap().unwrap().value(), b"value-05");
    assert_eq!(view.get(b"key1", 0).unwrap(), peer.view().get(b"key1", 0).unwrap());

    let (view, losses) = salvage(&Files::new(options()), &listing);
    assert_eq!((view.revision(), losses.dropped_count), (13, 12));
}
