//! Checks that hold for any store and any machine state that was accepted, wherever its bytes came from.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::LogExtent;
use kvorum_mvcc::{
    Listing, Opened, REVISION_MAX, RangeOptions, Read, Restore, SealStatus, SegmentDirectory, View,
    open,
};
use kvorum_types::{KeyRange, Revision};

use crate::rig::{Rig, options};
use crate::seal::{LISTING_HEAD_BYTES, SEAL_BYTES};

/// The directory of a store that has no machine.
pub const SEGMENTS_DIR: &str = "/segments";

/// The size limit of one read of changes, in bytes.
const CHANGES_BYTES: usize = 1 << 20;
/// The most steps that the maintenance of a short input may take.
const STEPS_MAX: usize = 100_000;

/// The offsets of the revision and of the next change in a listing.
const LISTING_NUMBERS: [usize; 2] = [0, 24];
/// Numbers from here on leave no headroom for the writes of a check.
const NEAR_THE_END: u64 = REVISION_MAX.unsigned_abs() - 64;

/// Reads everything: accepted data must not turn out corrupt later. Returns the hash of the history.
pub fn view(view: &View) -> u32 {
    let (revision, compact_revision) = (view.revision(), view.compact_revision());
    assert!(revision >= 1 && compact_revision <= revision, "{compact_revision} of {revision}");
    for at in [0, revision, compact_revision] {
        let read = view.range(&KeyRange::all(), at, &RangeOptions::default());
        let read = read.unwrap_or_else(|error| panic!("a range at {at} of {revision}: {error}"));
        assert_eq!(read.count, read.records.len() as u64, "keys at {at}");
        for record in &read.records {
            assert!(record.mod_revision() <= revision, "{record:?} beyond {revision}");
            view.get(record.key(), at).expect("a key that a range found is there");
        }
    }
    let from = Revision::new(compact_revision.max(1), 0);
    let changes = view.changes(from, CHANGES_BYTES).expect("history can be read");
    let ascend = changes.changes.windows(2).all(|pair| pair[0].revision < pair[1].revision);
    assert!(ascend, "revisions do not ascend");
    view.hash(0).expect("history can be hashed").hash
}

/// Checks an opened store: its export restores to the same state, it accepts writes, and it opens again.
pub fn store(mut opened: Opened, directory: &SegmentDirectory) {
    let reader = opened.store.reader();
    let before = view(&reader.view());
    let (again, _) =
        restored(&reader.view()).expect("what was let in can be exported and restored");
    assert_eq!(view(&again.store.reader().view()), before, "an export of the store");
    let Some(listing) = write(&mut opened) else { return };
    let after = view(&reader.view());
    let listing = Listing::decode(&listing.encode()).expect("its own listing is sound");
    let opened = open(directory, &listing).expect("what was sealed opens again");
    assert_eq!(view(&opened.store.reader().view()), after, "the store, opened again");
}

/// Checks a store whose records may be corrupt, or differ from its key tables. Reads may fail, but nothing may panic.
pub fn corrupt_store(mut opened: Opened) {
    let view = opened.store.reader().view();
    for at in [0, view.compact_revision()] {
        drop(view.range(&KeyRange::all(), at, &RangeOptions::default()));
    }
    drop(view.changes(Revision::new(view.compact_revision().max(1), 0), CHANGES_BYTES));
    drop(view.hash(0));
    if let Some((copy, directory)) = restored(&view) {
        store(copy, &directory);
    }
    write(&mut opened);
}

/// Puts a key, seals the store and runs its maintenance. None if its numbers are too large for that, which does not
/// occur in practice.
fn write(opened: &mut Opened) -> Option<Listing> {
    let listing = opened.sealed.listing().encode();
    let serials = (LISTING_HEAD_BYTES..listing.len()).step_by(SEAL_BYTES);
    let number = |offset: usize| listing[offset..].first_chunk().copied().map(u64::from_le_bytes);
    if LISTING_NUMBERS.into_iter().chain(serials).any(|offset| number(offset) >= Some(NEAR_THE_END))
    {
        return None;
    }
    let Opened { store, maintainer, .. } = opened;
    let revision = store.revision();
    let mut txn = store.begin();
    txn.put(b"key of the check", b"value", 0);
    txn.commit();
    store.publish();
    assert_eq!(store.revision(), revision + 1);
    let sealing = store.seal(Arc::new(|| ()));
    maintainer.flush().expect("what was let in can be written behind");
    let SealStatus::Done(sealed) = sealing.status() else { panic!("it is not sealed") };
    let mut steps = (0..STEPS_MAX).map(|_| maintainer.step(Duration::ZERO));
    assert!(steps.any(|step| step.map_or(true, |done| done.idle)), "maintenance does not end");
    Some(sealed.listing())
}

/// Restores a store from the export of a view. None if a record is unreadable or refused.
fn restored(view: &View) -> Option<(Opened, SegmentDirectory)> {
    let (mut export, (_, directory)) = (view.export(), new_directory(&[]));
    let mut restore = Restore::new(&directory);
    while let Some(block) = export.next_block().ok()? {
        restore.push(block).ok()?;
    }
    let (listing, _files) = restore.finish(view.revisions()).ok()?;
    Some((open(&directory, &listing).expect("what was restored opens"), directory))
}

/// A directory with these segments, each with its serial.
pub fn new_directory(segments: &[(u64, Vec<u8>)]) -> (FaultyDisk, SegmentDirectory) {
    let (disk, dir) = (FaultyDisk::new(), Path::new(SEGMENTS_DIR));
    disk.create_dir_all(dir).expect("the disk works");
    for (serial, bytes) in segments {
        disk.set_contents(&dir.join(format!("segment-{serial:012}")), bytes)
            .expect("the disk works");
    }
    let directory = SegmentDirectory::open(Arc::new(disk.clone()), dir, options());
    (disk, directory.expect("the disk works"))
}

/// Checks a machine with foreign state: it applies a write, and its own checkpoint restores to the same state.
pub fn machine(rig: &mut Rig) {
    let there = rig.machine.reader().store().view();
    view(&there);
    let mut export = there.export();
    while export.next_block().expect("what was let in can be exported").is_some() {}
    if there.revision().unsigned_abs() >= NEAR_THE_END {
        return;
    }
    rig.put("key of the check", "value", 0);
    let hash = view(&rig.machine.reader().store().view());
    let leases = rig.machine.reader().leases().len();
    let info = rig.checkpoint();
    rig.snapshot(&info, None);
    let again = Rig::open(rig.disk.fork(), LogExtent { purged: Some(info.position.index) });
    let again = again.unwrap_or_else(|error| panic!("its own checkpoint: {error}"));
    assert_eq!(view(&again.machine.reader().store().view()), hash);
    assert_eq!(again.machine.reader().leases().len(), leases);
    assert_eq!(again.machine.applied(), rig.machine.applied());
}
