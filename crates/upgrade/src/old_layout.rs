//! The files in which releases 0.1.0 and 0.2.0 keep their state.
//!
//! ```text
//! member/
//!   checkpoint/
//!     00000000000000000116.ckpt    a whole snapshot of the state after applying that index
//!     00000000000000000086.ckpt    its predecessor
//!   store-0000000001/              a copy of the state, in the files of a storage backend
//!   CURRENT                        the name of that directory
//! ```

use std::io;
use std::path::Path;

use kvorum_disk::{Disk, KnownFiles};
use kvorum_machine::{CheckpointError, SnapshotFile};

/// The patterns of the old layout's files below a member's directory, for [`KnownFiles`]. The checkpoints come last: the
/// store is only a copy of them.
pub const FILE_PATTERNS: &[&str] = &[
    "CURRENT",
    "CURRENT.tmp",
    "store-#/index",
    "store-#/index.tmp",
    "store-#/blocks",
    "store-#/db",
    "store-#/conf",
    "store-#/spare",
    "store-#/snap.????????????????",
    "store-#/snap.????????????????.generating",
    "store-#/blobs/#",
    "checkpoint/backup-#.tmp",
    "checkpoint/received-#.tmp",
    "checkpoint/#.tmp",
    "checkpoint/#.ckpt.tmp",
    "checkpoint/#.ckpt.refused",
    "checkpoint/#.ckpt",
];

const CHECKPOINT_DIR: &str = "checkpoint";
const CHECKPOINT_SUFFIX: &str = ".ckpt";

/// The further suffix that those releases give to a checkpoint that they found corrupt.
const REFUSED_SUFFIX: &str = ".refused";

/// Deletes the old layout, and leaves the files of others in its directories. Durable on return.
pub fn remove(disk: &dyn Disk, member_dir: &Path) -> io::Result<()> {
    KnownFiles::find(disk, member_dir, FILE_PATTERNS)?.remove(disk)
}

/// True if the member's directory has a part of the old layout.
pub(crate) fn is_present(disk: &dyn Disk, member_dir: &Path) -> Result<bool, CheckpointError> {
    let known = KnownFiles::find(disk, member_dir, FILE_PATTERNS);
    known.and_then(|known| known.has_any(disk)).map_err(CheckpointError::io(member_dir))
}

/// The checkpoints, corrupt ones included; newest last.
pub(crate) fn checkpoints(
    disk: &dyn Disk,
    member_dir: &Path,
) -> Result<Vec<SnapshotFile>, CheckpointError> {
    let dir = member_dir.join(CHECKPOINT_DIR);
    let checkpoint = |name: &String| {
        let intact_name = name.strip_suffix(REFUSED_SUFFIX).unwrap_or(name);
        let index = intact_name.strip_suffix(CHECKPOINT_SUFFIX)?.parse().ok()?;
        Some(SnapshotFile { index, path: dir.join(name) })
    };
    Ok(names_in(disk, &dir)?.iter().filter_map(checkpoint).collect())
}

/// The sorted names in a directory; none if it is missing.
pub(crate) fn names_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, CheckpointError> {
    let io = CheckpointError::io(dir);
    if disk.exists(dir).map_err(&io)? { disk.list(dir).map_err(io) } else { Ok(Vec::new()) }
}
