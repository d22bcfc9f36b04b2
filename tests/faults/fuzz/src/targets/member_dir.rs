//! A member's directory: manifests, and checkpoints of the old layout. It always has the segments of the sample.
//!
//! Input: flag for correct checksums; the purged index of the log; flag for a purged log; up to three files, each as a flag
//! for the old layout, the index in its name and its content.
//!
//! - The member starts, or refuses with a reason. It then has all its files, and a second start refuses too.
//! - A member that has started can be started again.

use std::path::PathBuf;

use kvorum_disk::{Disk, FaultyDisk};
use kvorum_machine::{LogExtent, OpenError};

use crate::input::{Input, Writer, raw_and_sealed};
use crate::rig::{self, Rig};
use crate::samples::sample;
use crate::{examine, seal};

const FILES_MAX: usize = 3;

/// A disk with the directories of both layouts, and the segments of the sample.
pub(super) fn disk_with_segments() -> FaultyDisk {
    let disk = FaultyDisk::new();
    for dir in ["state", "checkpoint"] {
        disk.create_dir_all(&rig::member_dir().join(dir)).expect("the disk works");
    }
    for (path, bytes) in &sample().segments {
        disk.set_contents(path, bytes).expect("the disk works");
    }
    disk
}

pub(super) fn manifest_path(index: u64, number: usize) -> PathBuf {
    rig::member_dir().join(format!("state/manifest-{index:020}-{number:06}"))
}

/// Runs the target.
pub fn member_dir(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (is_sealed, purged, is_purged) = (input.flag(), input.u64(), input.flag());
    let (disk, mut paths) = (disk_with_segments(), Vec::new());
    while paths.len() < FILES_MAX && !input.is_at_end() {
        let (is_old, index, mut file) = (input.flag(), input.u64(), input.section().to_vec());
        if is_sealed {
            seal::checkpoint(&mut file);
        }
        let path = match is_old {
            true => rig::member_dir().join(format!("checkpoint/{index:020}.ckpt")),
            false => manifest_path(index, paths.len()),
        };
        disk.set_contents(&path, &file).expect("the disk works");
        paths.push(path);
    }
    let log = LogExtent { purged: is_purged.then_some(purged) };
    let mut rig = match Rig::open(disk.clone(), log) {
        Ok(rig) => rig,
        Err(error) => return check_refusal(disk, log, &paths, &error),
    };
    let applied = rig.machine.applied();
    assert!(applied.map(|applied| applied.index) >= log.purged, "started before the log begins");
    examine::machine(&mut rig);
    drop(rig);
    let again =
        Rig::open(disk, log).unwrap_or_else(|error| panic!("it started, and then: {error}"));
    assert!(again.machine.applied() >= applied, "started again at an earlier state");
}

fn check_refusal(disk: FaultyDisk, log: LogExtent, paths: &[PathBuf], error: &OpenError) {
    assert!(paths.iter().all(|path| disk.contents(path).is_ok()), "a file is gone after: {error}");
    assert!(Rig::open(disk, log).is_err(), "it starts after: {error}");
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let sample = sample();
    let of = |purged: u64, is_purged: u8, files: &[(u8, u64, &[u8])]| {
        let add = |writer: Writer, (is_old, index, file): &(u8, u64, &[u8])| {
            writer.byte(*is_old).u64(*index).section(file)
        };
        files.iter().fold(Writer::new().u64(purged).byte(is_purged), add)
    };
    let pinned = include_bytes!("../../pinned/checkpoint_v2.ckpt");
    let pinned_index = u64::from_le_bytes(*pinned[24..].first_chunk().expect("it has a header"));
    let manifest = (0, sample.index, sample.manifest.as_slice());
    let old = (1, sample.index, sample.checkpoint.as_slice());
    let all = [
        of(0, 0, &[]),
        of(sample.index, 1, &[manifest]),
        of(3, 1, &[manifest, manifest, (0, sample.index + 1, b"cut")]),
        of(sample.index, 1, &[old, manifest]),
        of(0, 0, &[old, (1, pinned_index, pinned)]),
        of(0, 0, &[(1, 3, b"cut"), old]),
    ];
    all.iter().flat_map(raw_and_sealed).collect()
}
