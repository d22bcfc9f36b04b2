//! Lists the files of a member's directory, and finds the checkpoints of the [old layout](crate::old_layout) among them.

use std::path::{Path, PathBuf};

use kvorum_disk::Disk;

use super::format::CheckpointError;
use crate::layout::Layout;

pub(crate) const OLD_SUFFIX: &str = ".ckpt";
/// The suffix that 0.1.0 and 0.2.0 give to a checkpoint that they found damaged.
const REFUSED_SUFFIX: &str = ".refused";

/// The files of all old checkpoints, damaged ones included, each with the index in its name; newest last.
pub(crate) fn old_checkpoint_files(
    disk: &dyn Disk,
    layout: &Layout,
) -> Result<Vec<(u64, PathBuf)>, CheckpointError> {
    let dir = layout.old_checkpoints();
    let file = |name: &String| {
        let index = name.strip_suffix(REFUSED_SUFFIX).unwrap_or(name).strip_suffix(OLD_SUFFIX)?;
        Some((index.parse().ok()?, dir.join(name)))
    };
    Ok(names_in(disk, &dir)?.iter().filter_map(file).collect())
}

/// The names in a directory; none if it is missing.
pub(crate) fn names_in(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, CheckpointError> {
    let io = CheckpointError::io(dir);
    if disk.exists(dir).map_err(&io)? { disk.list(dir).map_err(io) } else { Ok(Vec::new()) }
}
