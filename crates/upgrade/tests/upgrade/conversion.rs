//! A start on a released directory finds all data, whichever operation of the disk fails and whenever the power does.

use std::io;
use std::path::Path;

use kvorum_disk::{Disk, FaultyDisk, KnownFiles};
use kvorum_machine::{OpenError, Origin};
use kvorum_upgrade::{ConversionError, old_layout};

use crate::released::{
    Directory, MEMBER, OLD_LAYOUT, SEGMENTS, WAL, admits_old_releases, files, hash_line,
};

fn has_old_layout(disk: &FaultyDisk) -> bool {
    let known = KnownFiles::find(disk, Path::new(MEMBER), old_layout::FILE_PATTERNS).unwrap();
    known.has_any(disk).unwrap()
}

/// Starts on a disk, and describes the opened state. Nothing of the old layout may be left, and nothing may be corrupt.
fn state_after_start(directory: &Directory, disk: &FaultyDisk, context: &str) -> String {
    let opened = directory.start(disk).unwrap_or_else(|error| panic!("{context}: {error}"));
    assert!(opened.refused.is_empty(), "{context}: {:?}", opened.refused);
    assert!(!has_old_layout(disk) && !admits_old_releases(disk), "{context}");
    format!("{:?}, {}", opened.machine.applied(), hash_line(&opened.machine.reader()))
}

/// Checks that an old release that may still open the directory finds all of its files as it has left them.
fn assert_old_release_can_start(directory: &Directory, disk: &FaultyDisk, context: &str) {
    if admits_old_releases(disk) {
        for (path, bytes) in files(&directory.copy(), Path::new(MEMBER)) {
            assert!(disk.contents(&path).ok() == Some(bytes), "{context}: {}", path.display());
        }
    }
}

#[test]
fn the_old_layout_is_converted_once() {
    for directory in OLD_LAYOUT.map(Directory::of) {
        let disk = directory.copy();
        assert!(has_old_layout(&disk) && admits_old_releases(&disk));
        let mut converted = directory.start(&disk).unwrap();
        let Origin::Imported(position) = converted.origin else { panic!("{}", converted.origin) };
        directory.replay(&mut converted);
        directory.assert_has_data(&converted.machine.reader(), "converted");
        drop(converted);

        disk.power_loss_taking_all();
        assert!(!has_old_layout(&disk) && !admits_old_releases(&disk));
        let mut opened = directory.start(&disk).unwrap();
        assert_eq!(opened.origin, Origin::Checkpoint(position));
        directory.replay(&mut opened);
        directory.assert_has_data(&opened.machine.reader(), "opened again");
    }
}

#[test]
fn segments_are_opened_as_they_are() {
    for directory in SEGMENTS.map(Directory::of) {
        let disk = directory.copy();
        let mut opened = directory.start(&disk).unwrap();
        assert!(matches!(opened.origin, Origin::Checkpoint(_)), "{}", opened.origin);
        assert!(files(&disk, Path::new(MEMBER)) == files(&directory.copy(), Path::new(MEMBER)));
        directory.replay(&mut opened);
        directory.assert_has_data(&opened.machine.reader(), "opened");
    }
}

/// Fails the `nth` operation of a start, and starts again. False if the start has fewer operations.
fn survives_failure(directory: &Directory, expected: &str, nth: u64, kind: io::ErrorKind) -> bool {
    let disk = directory.copy();
    disk.list_ops();
    disk.fail_nth(None, nth, kind);
    let started = directory.start(&disk).map(drop);
    disk.clear_faults();
    let Some(failed) = disk.take_ops().into_iter().find(|op| op.failed) else { return false };
    let context = format!("{}: {kind:?} at {failed}", directory.path.display());
    let error = started.as_ref().err().and_then(|error| error.downcast_ref());
    assert!(
        !matches!(error, Some(OpenError::NeedsSnapshot { .. })),
        "{context}: taken for corruption"
    );
    assert_old_release_can_start(directory, &disk, &context);
    assert_eq!(state_after_start(directory, &disk, &context), expected, "{context}");
    true
}

#[test]
fn every_directory_opens_after_a_failure_of_any_operation() {
    let mut directory_count = 0;
    for directory in Directory::all() {
        let expected = state_after_start(&directory, &directory.copy(), "without a failure");
        for kind in [io::ErrorKind::Other, io::ErrorKind::StorageFull] {
            let survives = |nth: &u64| survives_failure(&directory, &expected, *nth, kind);
            let operation_count = (1..).take_while(survives).count();
            assert!(operation_count > 10, "{}: {operation_count}", directory.path.display());
        }
        directory_count += 1;
    }
    assert!(directory_count > OLD_LAYOUT.len() + SEGMENTS.len(), "the clusters are missing");
}

#[test]
fn a_conversion_loses_nothing_whenever_the_power_fails() {
    for directory in OLD_LAYOUT.map(Directory::of) {
        let expected = state_after_start(&directory, &directory.copy(), "without a crash");
        for change_count in 0.. {
            let killed = directory.copy();
            killed.halt_after(change_count);
            let is_complete = directory.start(&killed).is_ok();
            let emptied = killed.fork();
            let torn = killed.fork();
            emptied.power_loss_taking_all();
            torn.power_loss(change_count);
            killed.clear_faults();
            for disk in [emptied, torn, killed] {
                let context = format!("{}: {change_count} changes", directory.path.display());
                assert_old_release_can_start(&directory, &disk, &context);
                assert_eq!(state_after_start(&directory, &disk, &context), expected, "{context}");
            }
            if is_complete {
                assert!(change_count > 10, "only {change_count} changes");
                break;
            }
        }
    }
}

#[test]
fn a_corrupt_checkpoint_gives_way_to_the_older_one() {
    for directory in OLD_LAYOUT.map(Directory::of) {
        let disk = directory.copy();
        let (newest, bytes) =
            files(&disk, &Path::new(MEMBER).join("checkpoint")).pop_last().unwrap();
        disk.flip(&newest, bytes.len() as u64 - 40, 1).unwrap();
        let mut opened = directory.start(&disk).unwrap();
        assert_eq!(opened.refused.len(), 1);
        directory.replay(&mut opened);
        directory.assert_has_data(&opened.machine.reader(), "from the older checkpoint");
    }
}

/// Leaves this much free space on the disk, and returns the space that a conversion lacks then.
fn missing_bytes(disk: &FaultyDisk, free_bytes: u64) -> u64 {
    let member = Path::new(MEMBER);
    let used_bytes: usize = files(disk, member).values().map(Vec::len).sum();
    disk.set_capacity(Some(used_bytes as u64 + free_bytes));
    let change_count = disk.counts().changes;
    let prepared = kvorum_upgrade::prepare(disk, member, Path::new(WAL));
    assert_eq!(disk.counts().changes, change_count, "the check changes nothing");
    match prepared {
        Err(ConversionError::NoSpace(space)) => space.needed_bytes - space.available_bytes,
        prepared => prepared.map(|_| 0).unwrap(),
    }
}

#[test]
fn a_conversion_fits_into_the_space_that_it_asks_for() {
    for directory in OLD_LAYOUT.map(Directory::of) {
        let disk = directory.copy();
        let needed_bytes = missing_bytes(&disk, 0);
        let log_bytes: usize = files(&disk, Path::new(WAL)).values().map(Vec::len).sum();
        assert!(needed_bytes > log_bytes as u64, "the log and the checkpoint count");
        assert_eq!(missing_bytes(&disk, needed_bytes - 1), 1);
        assert_eq!(missing_bytes(&disk, needed_bytes), 0);
        drop(directory.open(&disk).unwrap());
        assert_eq!(missing_bytes(&disk, 0), 0, "the checkpoint is imported");
    }
}

#[test]
fn only_segments_without_a_manifest_count_as_free_space() {
    let directory = Directory::of(OLD_LAYOUT[1]);
    let needed_bytes = missing_bytes(&directory.copy(), 0);
    let (disk, state) = (directory.copy(), Path::new(MEMBER).join("state"));
    disk.create_dir_all(&state).unwrap();
    disk.set_contents(&state.join("segment-000000000001"), &[7; 100]).unwrap();
    assert_eq!(missing_bytes(&disk, 0), needed_bytes - 100);
    disk.set_capacity(None);
    disk.set_contents(&state.join("manifest-00000000000000000001-000001"), b"older").unwrap();
    assert_eq!(missing_bytes(&disk, 0), needed_bytes);
}

#[test]
fn a_conversion_leaves_the_files_of_others() {
    let directory = Directory::of(OLD_LAYOUT[1]);
    let disk = directory.copy();
    let foreign =
        ["state/notes.tmp", "checkpoint/notes", "store-0000000001/notes", "store-of-others/db"];
    let foreign = foreign.map(|name| Path::new(MEMBER).join(name));
    for path in &foreign {
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        disk.set_contents(path, b"").unwrap();
    }
    state_after_start(&directory, &disk, "with the files of others");
    assert_eq!(foreign.map(|path| disk.exists(&path).unwrap()), [true; 4]);
}
