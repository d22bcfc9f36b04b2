//! The files of a member on its disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{Disk, FaultyDisk, Op, OpKind, OpenMode};
use kvorum_machine::{Checkpoints, LogExtent};
use kvorum_wal::inspect::{self, Record};

pub const MEMBER: &str = "/data/member";
pub const STATE: &str = "/data/member/state";
pub const WAL: &str = "/data/member/wal";

/// The file that takes a member's first entries. Other threads sync other files at any time, so a fault
/// that is meant for an entry names this one.
pub const FIRST_LOG_FILE: &str = "0000000000000001.wal";

/// The names of the files below a directory.
pub fn files_in(disk: &FaultyDisk, dir: &str) -> Vec<String> {
    disk.list(Path::new(dir)).unwrap_or_default()
}

/// The complete manifests, the newest last.
pub fn manifests(disk: &FaultyDisk) -> Vec<PathBuf> {
    let names = files_in(disk, STATE).into_iter().filter(|name| name.starts_with("manifest-"));
    names.map(|name| Path::new(STATE).join(name)).collect()
}

/// The log indexes of these manifests.
pub fn checkpoints(disk: &FaultyDisk) -> Vec<u64> {
    let index = |path: &PathBuf| path.to_str()?.split('-').nth(1)?.parse().ok();
    manifests(disk).iter().filter_map(index).collect()
}

/// The segments with their lengths.
pub fn segments(disk: &FaultyDisk) -> BTreeMap<String, u64> {
    let names = files_in(disk, STATE).into_iter().filter(|name| name.starts_with("segment-"));
    let with_length = |name: String| {
        let file = disk.open(&Path::new(STATE).join(&name), OpenMode::Read).ok()?;
        Some((name, file.len().ok()?))
    };
    names.filter_map(with_length).collect()
}

/// The length of all segments.
pub fn segment_bytes(disk: &FaultyDisk) -> u64 {
    segments(disk).values().sum()
}

/// True for a write to a file of the state whose name has this prefix.
pub fn is_write_to(op: &Op, prefix: &str) -> bool {
    let name = op.path.strip_prefix(STATE).ok().and_then(Path::to_str);
    op.kind == OpKind::Write && name.is_some_and(|name| name.starts_with(prefix))
}

/// True for a sync of the file that takes a member's first entries.
pub fn is_log_sync(op: &Op) -> bool {
    op.kind == OpKind::Sync && op.path.ends_with(FIRST_LOG_FILE)
}

/// Flips a bit in the middle of a file.
pub fn corrupt(disk: &FaultyDisk, path: &Path) {
    let bytes = disk.contents(path).expect("the file is there").len() as u64;
    disk.flip(path, bytes / 2, 1).expect("the file is there");
}

/// The space that all files take.
pub fn used_bytes(disk: &FaultyDisk) -> u64 {
    let (total, available) = (disk.total_bytes("/".as_ref()), disk.available_bytes("/".as_ref()));
    total.expect("it works") - available.expect("it works")
}

/// The last index that was purged from the log.
pub fn purged(disk: &FaultyDisk) -> Option<u64> {
    let summary = inspect::verify(&disk.fork(), Path::new(WAL)).expect("the log is whole");
    summary.purged.map(|position| position.index)
}

/// The bytes of entries up to an index that the log holds beyond its purged part.
pub fn entry_bytes_up_to(disk: &FaultyDisk, last: u64) -> u64 {
    let disk = disk.fork();
    let (purged, mut bytes) = (purged(&disk), 0);
    let mut add = |inspected: inspect::InspectedRecord<'_>| {
        if let Record::Entry { position, .. } = inspected.record
            && Some(position.index) > purged
            && position.index <= last
        {
            bytes += inspected.bytes;
        }
    };
    inspect::dump(&disk, Path::new(WAL), &mut add).expect("the log is whole");
    bytes
}

/// Asserts that all manifests are intact, and that the newest one has its segments: no crash leaves another.
pub fn assert_manifests_are_intact(disk: &FaultyDisk) {
    let (copy, dir) = (Arc::new(disk.fork()), Path::new(MEMBER));
    let found = Checkpoints::find(copy.clone(), dir, Default::default()).expect("it works");
    assert!(found.examine().is_empty(), "{:?}", found.examine());
    let opened = kvorum_machine::open(copy, dir, Default::default(), LogExtent::default());
    let refused = opened.expect("it opens").refused;
    assert!(refused.is_empty(), "{refused:?}");
}

/// The files of the log and of the state that hold this text.
pub fn files_with(disk: &FaultyDisk, text: &str) -> Vec<PathBuf> {
    let paths_in = |dir| files_in(disk, dir).into_iter().map(move |name| Path::new(dir).join(name));
    let has_text = |path: &PathBuf| {
        let content = disk.contents(path).unwrap_or_default();
        content.windows(text.len()).any(|bytes| bytes == text.as_bytes())
    };
    [WAL, STATE].into_iter().flat_map(paths_in).filter(has_text).collect()
}
