//! Tests of the import of a snapshot file at a start.

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{OpenError, Origin, SnapshotFile};
use kvorum_mvcc::Read;

use crate::checkpoint::{pinned_path, pinned_state, populated};
use crate::faults::{crashes_during, for_each_fault, kills_during};
use crate::fixture::{
    Fixture, files, manifest_indexes, member_dir, position, tiny_options, unnamed_files, used_bytes,
};
use crate::scene::{Scene, state};

/// The index of the pinned snapshots that have leases.
const PINNED_INDEX: u64 = 18;

pub fn add_file(disk: &FaultyDisk, index: u64, snapshot: &[u8]) -> SnapshotFile {
    let dir = member_dir().join("snapshots");
    disk.create_dir_all(&dir).unwrap();
    let path = dir.join(index.to_string());
    disk.set_contents(&path, snapshot).unwrap();
    SnapshotFile { index, path }
}

fn pinned_disk(version: &str, index: u64) -> (FaultyDisk, [SnapshotFile; 1]) {
    let disk = FaultyDisk::new();
    let name = format!("checkpoint_v{version}.ckpt");
    let file = add_file(&disk, index, &std::fs::read(pinned_path(&name)).unwrap());
    (disk, [file])
}

pub fn import(
    disk: &FaultyDisk,
    purged: Option<u64>,
    offered: &[SnapshotFile],
) -> Result<Fixture, OpenError> {
    Fixture::importing(disk.clone(), tiny_options(), Vec::new(), purged, offered)
}

/// Imports a pinned snapshot, and checks that the state is one manifest with its segments.
fn check_import(disk: &FaultyDisk, offered: &[SnapshotFile], expected: &str, context: &str) {
    let imported = import(disk, Some(PINNED_INDEX), offered);
    let fixture = imported.unwrap_or_else(|error| panic!("{context}: {error}"));
    assert!(fixture.refused.is_empty(), "{context}: {:?}", fixture.refused);
    assert_eq!(state(&fixture.machine), expected, "{context}");
    assert_eq!(
        (manifest_indexes(disk), unnamed_files(disk)),
        (vec![PINNED_INDEX], vec![]),
        "{context}"
    );
}

#[test]
fn the_pinned_snapshots_are_imported() {
    // The first is from before there were leases, the second from before snapshots recorded which deletions are complete.
    for (version, expected) in
        [("1", populated(12)), ("2", pinned_state()), ("2_deletions", pinned_state())]
    {
        let position = expected.machine.applied().unwrap();
        let (disk, offered) = pinned_disk(version, position.index);
        let imported = import(&disk, Some(position.index), &offered).unwrap();
        assert_eq!(imported.origin, Origin::Imported(position));
        assert_eq!(state(&imported.machine), state(&expected.machine), "{version}");

        disk.power_loss_taking_all();
        let opened = imported.reopen().unwrap();
        assert_eq!(opened.origin, Origin::Checkpoint(position));
        assert_eq!(state(&opened.machine), state(&expected.machine), "{version}");
        let deletions_after =
            if version == "2_deletions" { -1 } else { expected.view().compact_revision() };
        assert_eq!(opened.view().deletions_after(), deletions_after, "{version}");
    }
}

#[test]
fn an_import_is_repeated_after_a_crash_at_any_step() {
    let (disk, offered) = pinned_disk("2", PINNED_INDEX);
    let expected = state(&pinned_state().machine);
    let crashes = crashes_during(&disk, || check_import(&disk, &offered, &expected, "no crash"));
    assert!(crashes.len() > 40, "only {} crashes", crashes.len());
    crashes.iter().for_each(|(disk, context)| check_import(disk, &offered, &expected, context));
}

#[test]
fn two_imports_that_are_interrupted_in_a_row_take_the_space_of_one() {
    let (disk, offered) = pinned_disk("2", PINNED_INDEX);
    let expected = state(&pinned_state().machine);
    let kills_of = |disk: &FaultyDisk| {
        kills_during(disk, || drop(import(disk, Some(PINNED_INDEX), &offered).unwrap()))
    };
    let kills = kills_of(&disk);
    let bytes_max = kills.iter().map(|(disk, _)| used_bytes(disk)).max().unwrap();
    for (disk, first) in kills {
        for ((disk, second), seed) in kills_of(&disk).into_iter().zip(0..) {
            let context = format!("{first}, then {second}");
            assert!(used_bytes(&disk) <= bytes_max, "{context}");
            disk.power_loss(seed);
            check_import(&disk, &offered, &expected, &context);
        }
    }
}

#[test]
fn an_import_is_repeated_after_a_failure_at_any_step() {
    let expected = state(&pinned_state().machine);
    let operation_count = for_each_fault(|fault| {
        let (disk, offered) = pinned_disk("2", PINNED_INDEX);
        let ended = fault.during(&disk, || import(&disk, Some(PINNED_INDEX), &offered).map(drop));
        assert!(!matches!(ended, Err(OpenError::NeedsSnapshot { .. })), "{fault}: {ended:?}");
        check_import(&disk, &offered, &expected, &fault.to_string());
    });
    assert!(operation_count > 20, "{operation_count}");
}

#[test]
fn an_import_that_fills_the_disk_frees_it_again() {
    let (disk, offered) = pinned_disk("2", PINNED_INDEX);
    let before = files(&disk, &member_dir());
    disk.set_capacity(Some(used_bytes(&disk) + 300));
    let ended = import(&disk, None, &offered).map(drop);
    assert!(
        matches!(&ended, Err(OpenError::Checkpoint(error)) if error.is_out_of_space()),
        "{ended:?}"
    );
    assert_eq!(files(&disk, &member_dir()), before);
}

#[test]
fn an_import_takes_at_most_an_eighth_more_space_than_its_file() {
    let mut large = Fixture::new();
    let mut random = kvorum_random::Random::new(1);
    for _ in 0..200 {
        let key = format!("{:016x}{:016x}", random.number(), random.number());
        large.put(&key, &key.repeat(2)).unwrap();
    }
    let index = large.checkpoint().unwrap().position.index;
    let disk = FaultyDisk::new();
    let snapshot = large.snapshot();
    let offered = [add_file(&disk, index, &snapshot)];
    let file_bytes = snapshot.len() as u64;
    disk.set_capacity(Some(used_bytes(&disk) + file_bytes + file_bytes / 8));
    let imported = Fixture::importing(disk, large.options.clone(), Vec::new(), None, &offered);
    assert_eq!(imported.unwrap().origin, Origin::Imported(position(index)));
}

#[test]
fn a_corrupt_file_gives_way_to_the_older_one_or_nothing_is_changed() {
    let scene = Scene::new(30);
    let disk = FaultyDisk::new();
    let add = |index: u64| add_file(&disk, index, &scene.member(index as usize + 1).snapshot());
    let offered = [19, 29].map(add);
    // The corruption is found only when the segments are nearly complete.
    let length = disk.contents(&offered[1].path).unwrap().len() as u64;
    disk.flip(&offered[1].path, length - 1, 1).unwrap();
    let before = files(&disk, &member_dir());
    assert!(matches!(import(&disk, Some(20), &offered), Err(OpenError::NeedsSnapshot { .. })));
    assert_eq!(files(&disk, &member_dir()), before, "the directory is as it was");

    let imported = import(&disk, Some(19), &offered).unwrap();
    assert_eq!((imported.origin, imported.refused.len()), (Origin::Imported(position(19)), 1));
    scene.check_state(&imported.machine, "imported");
    assert!(unnamed_files(&disk).is_empty());
}

#[test]
fn a_corrupt_manifest_is_imported_again_and_is_no_fallback() {
    for is_in_header in [false, true] {
        let (disk, offered) = pinned_disk("2", PINNED_INDEX);
        let info = import(&disk, None, &offered).unwrap().checkpoints.latest().unwrap();
        disk.flip(&info.path, if is_in_header { 20 } else { info.bytes - 1 }, 1).unwrap();
        let again = import(&disk, Some(PINNED_INDEX), &offered).unwrap();
        assert_eq!((again.origin, again.refused.len()), (Origin::Imported(info.position), 1));
        assert!(again.checkpoints.fallback().is_none(), "in the header: {is_in_header}");
        assert_eq!((manifest_indexes(&disk), unnamed_files(&disk)), (vec![PINNED_INDEX], vec![]));
    }
}

#[test]
fn a_file_is_imported_only_if_it_is_newer_than_the_manifests() {
    let scene = Scene::new(40);
    for (index, origin) in [
        (19, Origin::Checkpoint(position(29))),
        (29, Origin::Checkpoint(position(29))),
        (39, Origin::Imported(position(39))),
    ] {
        let disk = scene.member(30).disk;
        let file = add_file(&disk, index, &scene.member(index as usize + 1).snapshot());
        assert_eq!(import(&disk, Some(19), &[file]).unwrap().origin, origin);
        scene.check_manifests(&disk, &origin.to_string());
    }
}
