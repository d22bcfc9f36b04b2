//! The files of a member on its disk.

use std::path::{Path, PathBuf};

use kvorum_disk::{Disk, FaultyDisk};

pub(super) const DATA_DIR: &str = "/data/member";
pub(super) const WAL_DIR: &str = "/data/member/wal";
const SEPARATE_WAL_DIR: &str = "/log";
pub(super) const STATE_DIR: &str = "/data/member/state";

/// The beginnings of the names of segments, of manifests that are being written, and of complete ones.
pub(super) const SEGMENT: &str = "segment-";
pub(super) const NEW_MANIFEST: &str = "new-manifest";
pub(super) const MANIFEST: &str = "manifest-";

/// The place of the log after `--wal-dir` was added or dropped.
pub(super) fn other_wal_dir(wal_dir: &Path) -> &'static Path {
    Path::new(if wal_dir == Path::new(WAL_DIR) { SEPARATE_WAL_DIR } else { WAL_DIR })
}

/// The place of a log that a member with autopilot has set aside.
pub(super) fn set_aside_wal_dir(wal_dir: &Path) -> &'static Path {
    Path::new(if wal_dir == Path::new(WAL_DIR) {
        "/data/member.old/wal"
    } else {
        "/log/kvorum.old"
    })
}

/// The files of a member's state whose names have this prefix, the newest last.
pub(super) fn state_files(disk: &FaultyDisk, prefix: &str) -> Vec<PathBuf> {
    let dir = Path::new(STATE_DIR);
    let mut names = disk.list(dir).unwrap_or_default();
    names.retain(|name| name.starts_with(prefix));
    names.sort_unstable();
    names.iter().map(|name| dir.join(name)).collect()
}

/// The log indices of the manifests on a member's disk, the newest last.
pub(super) fn checkpoints(disk: &FaultyDisk) -> Vec<u64> {
    let index = |path: &PathBuf| path.file_name()?.to_str()?.split('-').nth(1)?.parse().ok();
    state_files(disk, MANIFEST).iter().filter_map(index).collect()
}
