//! A released directory is read in either layout without a change.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::Checkpoints;
use kvorum_machine::salvage::{Losses, SalvageError, Salvaged};
use kvorum_types::ClusterId;

use crate::released::{Directory, MEMBER, OLD_LAYOUT, SEGMENTS};

const SCRATCH: &str = "/scratch";

/// Salvages a directory. Checks that only the scratch directory is changed, and returns true too if an operation has failed.
fn salvage(directory: &Directory, disk: &FaultyDisk) -> (Result<Salvaged, SalvageError>, bool) {
    let (member, scratch) = (Path::new(MEMBER), Path::new(SCRATCH));
    let mut log = directory.read_log();
    disk.list_ops();
    let shared = Arc::new(disk.clone());
    let salvaged = kvorum_upgrade::salvage(shared, member, scratch, ClusterId(7), &mut log);
    let ops = disk.take_ops();
    assert_eq!(ops.iter().find(|op| op.kind.changes() && !op.path.starts_with(scratch)), None);
    (salvaged, ops.iter().any(|op| op.failed))
}

#[test]
fn a_salvage_finds_all_data_of_every_release() {
    for directory in OLD_LAYOUT.into_iter().chain(SEGMENTS).map(Directory::of) {
        let salvaged = salvage(&directory, &directory.copy()).0.unwrap();
        assert_eq!(salvaged.losses, Losses::default());
        assert!(salvaged.rejected.is_empty(), "{:?}", salvaged.rejected);
        directory.assert_has_data(&salvaged.reader, "salvaged");
    }
}

#[test]
fn a_salvage_of_the_old_layout_fails_or_finds_all_data_whichever_operation_fails() {
    for directory in OLD_LAYOUT.map(Directory::of) {
        for nth in 1.. {
            let disk = directory.copy();
            disk.fail_nth(None, nth, io::ErrorKind::Other);
            let (salvaged, has_failed) = salvage(&directory, &disk);
            disk.clear_faults();
            if let Ok(salvaged) = salvaged {
                directory.assert_has_data(&salvaged.reader, &format!("operation {nth}"));
            }
            if !has_failed {
                assert!(nth > 10, "only {nth} operations");
                break;
            }
        }
    }
}

#[test]
fn the_state_of_every_release_proves_that_its_member_has_had_a_log() {
    for commit in OLD_LAYOUT.into_iter().chain(SEGMENTS) {
        let disk = Directory::of(commit).copy();
        let change_count = disk.counts().changes;
        let evidence = kvorum_upgrade::log_evidence(&disk, Path::new(MEMBER)).unwrap();
        assert!(evidence.has_state(), "{commit}");
        assert_eq!(evidence.synced_index().is_some(), SEGMENTS.contains(&commit), "{commit}");
        assert_eq!(disk.counts().changes, change_count, "{commit}");
    }
}

#[test]
fn the_checkpoints_of_every_release_name_the_members() {
    for commit in OLD_LAYOUT.into_iter().chain(SEGMENTS) {
        let (disk, member) = (Directory::of(commit).copy(), Path::new(MEMBER));
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let checkpoints = Checkpoints::find(shared, member, Default::default()).unwrap();
        assert_eq!(kvorum_upgrade::memberships(&disk, member, &checkpoints).len(), 2, "{commit}");
    }
}
