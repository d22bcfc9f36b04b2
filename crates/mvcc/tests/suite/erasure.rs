//! After a defragmentation no file holds anything of the changes that a compaction has removed.

use std::time::Duration;

use kvorum_mvcc::DefragmentationStatus;

use crate::support::{Random, Rig, contents, object, uncached_options};

/// The part that all secret keys and values share, so that dictionaries learn it.
const SECRET: &str = "d41d8cd98f00b204e9800998ecf8427e";

const KEY_COUNT: usize = 100;

fn write_objects(rig: &mut Rig, prefix: &str) {
    let mut random = Random::new(rig.store.revision().cast_unsigned());
    for number in 0..KEY_COUNT {
        rig.put(&format!("{prefix}{number}"), &object(&mut random, 800));
    }
    rig.seal();
}

/// A store whose secrets are deleted and compacted. A later segment has a dictionary that was trained on them, and another
/// one has nothing else than their tombstones.
fn with_deleted_secrets() -> Rig {
    let mut rig = Rig::new(uncached_options(1 << 20));
    let mut random = Random::new(1);
    let key = |number| format!("{SECRET}/{number}");
    for number in 0..KEY_COUNT {
        rig.put(&key(number), &[SECRET.as_bytes(), &object(&mut random, 800)].concat());
    }
    rig.seal();
    write_objects(&mut rig, "kept");
    (0..KEY_COUNT / 50).for_each(|number| rig.delete(&key(number)));
    rig.seal();
    (KEY_COUNT / 50..KEY_COUNT).for_each(|number| rig.delete(&key(number)));
    rig.put("later", b"value");
    rig.compact();
    rig.settle();
    rig
}

fn has_secret(rig: &Rig) -> bool {
    let mut files = rig.files.paths().into_iter().map(|path| rig.files.disk.contents(&path));
    files.any(|file| file.unwrap().windows(SECRET.len()).any(|bytes| bytes == SECRET.as_bytes()))
}

fn defragment(rig: &mut Rig) {
    let defragmentation = rig.reader().defragment();
    rig.settle();
    assert_eq!(defragmentation.status(), DefragmentationStatus::Done);
}

#[test]
fn a_defragmentation_erases_deleted_keys_and_values_and_later_files_get_none() {
    for is_restarted in [false, true] {
        let mut rig = with_deleted_secrets();
        if is_restarted {
            rig = rig.reopened();
        }
        assert!(has_secret(&rig));
        let expected = contents(&rig.view()).unwrap();
        defragment(&mut rig);
        assert!(!has_secret(&rig));
        assert_eq!(contents(&rig.reopened().view()).unwrap(), expected);
        write_objects(&mut rig, "new");
        assert!(!has_secret(&rig));
    }
}

#[test]
fn records_stay_compressed_and_a_second_defragmentation_rewrites_nothing() {
    let mut rig = with_deleted_secrets();
    defragment(&mut rig);
    assert!(rig.files.bytes() < 500 * KEY_COUNT as u64, "{} bytes", rig.files.bytes());
    let paths = rig.files.paths();
    defragment(&mut rig);
    assert_eq!(rig.files.paths(), paths);
}

#[test]
fn erasing_one_record_of_ten_times_the_segments_rewrites_as_many() {
    let [few, many] = [3, 30].map(|segment_count| {
        // Segments of this size are not small, so none are joined.
        let mut rig = Rig::new(uncached_options(64 << 10));
        (0..segment_count).for_each(|number| write_objects(&mut rig, &format!("{number}/")));
        let mut rig = rig.reopened();
        assert!(2 * rig.files.bytes() < rig.reader().sizes().stored_bytes, "it is compressed");
        // This record is between the first two samples.
        rig.delete("0/50");
        rig.put("later", b"value");
        rig.compact();
        rig.settle();
        let request = rig.reader().defragment();
        let mut rewritten_count = 0;
        while request.status() != DefragmentationStatus::Done {
            rewritten_count += rig.maintainer.step(Duration::ZERO).unwrap().written_count;
            rig.files.remove_unused(Duration::ZERO);
        }
        rewritten_count
    });
    assert!(few >= KEY_COUNT - 1 && many <= few, "{few} records, then {many}");
}

#[test]
fn a_defragmentation_drops_the_only_tombstone_once_no_backup_needs_it() {
    let mut rig = Rig::new(uncached_options(1 << 20));
    let uploaded = rig.put(SECRET, b"value").main;
    rig.seal();
    rig.reader().hold_changes_after(Some(uploaded));
    rig.delete(SECRET);
    rig.put("later", b"value");
    rig.compact();
    let defragmentation = rig.reader().defragment();
    rig.settle();
    assert!(rig.view().deletions_after() <= uploaded);
    assert!(matches!(defragmentation.status(), DefragmentationStatus::Running { .. }));

    rig.reader().hold_changes_after(None);
    rig.settle();
    assert_eq!(defragmentation.status(), DefragmentationStatus::Done);
    assert!(!has_secret(&rig));
}

#[test]
fn a_defragmentation_can_keep_the_tombstones_that_later_increments_need() {
    let mut rig = with_deleted_secrets();
    let saved = rig.put("deleted later", b"value").main;
    rig.delete("deleted later");
    rig.put("last", b"value");
    rig.compact();
    for (revision, is_left) in [(0, true), (saved, false)] {
        let defragmentation = rig.reader().defragment_up_to(revision);
        rig.settle();
        assert_eq!(defragmentation.status(), DefragmentationStatus::Done);
        assert_eq!(has_secret(&rig), is_left);
        assert!(rig.view().deletions_after() <= revision);
    }
    assert!(rig.reopened().view().deletions_after() <= saved);
}
