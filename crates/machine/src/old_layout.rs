//! The data directory of versions 0.1.0 and 0.2.0: its conversion, and the way back.
//!
//! These versions keep whole checkpoints, in the format of a snapshot, and a store that is a copy of them and the log. A
//! conversion receives the newest checkpoint as if a peer had sent it, and the log brings the state up to date. The
//! store is not read.
//!
//! Neither direction has a step that must not be interrupted. [`open`](crate::open) takes the newest state of either
//! layout, and one layout is removed only when the other one is durable.

use std::path::Path;
use std::sync::Arc;

use kvorum_disk::{Disk, KnownFiles, OpenMode};
use kvorum_mvcc as mvcc;
use kvorum_types::Position;

use crate::checkpoint::{
    CheckpointError, OLD_SUFFIX, Output, manifest_files, names_in, old_checkpoint_files, read_state,
};
use crate::layout::Layout;
use crate::open::{LogExtent, OpenError, open};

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

/// The bytes of a checkpoint that are copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// True if the member's directory has a part of the old layout.
pub fn is_present(disk: &dyn Disk, member_dir: &Path) -> Result<bool, CheckpointError> {
    let known = KnownFiles::find(disk, member_dir, FILE_PATTERNS);
    known.and_then(|known| known.has_any(disk)).map_err(CheckpointError::io(member_dir))
}

/// Returns an error if a conversion is due, and the disk has too little free space for the newest checkpoint and
/// `log_bytes` of log after it. Changes nothing.
pub fn check_space(disk: &dyn Disk, member_dir: &Path, log_bytes: u64) -> Result<(), OpenError> {
    let layout = Layout { dir: member_dir.to_owned() };
    let newest = old_checkpoint_files(disk, &layout)?.pop();
    let converted = manifest_files(disk, &layout)?.pop().map(|(name, _)| name.index);
    let is_converted = converted.is_some() && converted >= newest.as_ref().map(|(index, _)| *index);
    if is_converted || !is_present(disk, member_dir)? {
        return Ok(());
    }
    let length = |path: &Path| {
        let bytes = disk.open(path, OpenMode::Read).and_then(|file| file.len());
        bytes.map_err(CheckpointError::io(path))
    };
    let bytes = newest.map_or(Ok(0), |(_, path)| length(&path))?.saturating_add(log_bytes);
    let mut available_bytes = disk.available_bytes(member_dir).unwrap_or(u64::MAX);
    // The segments of an interrupted conversion are deleted first. Those of a manifest stay until a newer state is open.
    if converted.is_none() {
        for name in names_in(disk, &layout.state())? {
            available_bytes = available_bytes.saturating_add(length(&layout.state().join(name))?);
        }
    }
    // Key tables take some more.
    let needed_bytes = bytes.saturating_add(bytes / 8);
    if available_bytes < needed_bytes {
        let dir = member_dir.to_owned();
        return Err(OpenError::NoSpaceToConvert { dir, needed_bytes, available_bytes });
    }
    Ok(())
}

/// Deletes the old layout. Call it after [`open`](crate::open), once the old versions refuse the directory.
pub fn remove(disk: &dyn Disk, member_dir: &Path) -> Result<(), CheckpointError> {
    remove_known(disk, member_dir, FILE_PATTERNS)
}

/// Writes the state of a stopped member as a checkpoint of the old layout, and verifies it. Returns its position; None
/// if the log has everything. Durable on return. A directory that has only the old layout stays as it is.
pub fn write_checkpoint(
    disk: Arc<dyn Disk>,
    member_dir: &Path,
    log: LogExtent,
) -> Result<Option<Position>, OpenError> {
    let layout = Layout { dir: member_dir.to_owned() };
    if manifest_files(&*disk, &layout)?.is_empty() && is_present(&*disk, member_dir)? {
        let newest = old_checkpoint_files(&*disk, &layout)?.pop();
        return Ok(newest
            .map(|(_, path)| read_state(&*disk, &path))
            .transpose()?
            .and_then(|state| state.applied));
    }
    let checkpoints = open(disk.clone(), member_dir, mvcc::Config::default(), log)?.checkpoints;
    let Some(info) = checkpoints.latest() else { return Ok(None) };
    let dir = layout.old_checkpoints();
    let path = dir.join(format!("{:020}{OLD_SUFFIX}", info.position.index));
    let temporary = path.with_extension("tmp");
    // An interrupted attempt may have left it.
    let _ = disk.remove(&temporary);
    let mut reader = checkpoints.read(&info, None)?;
    let needed_bytes = reader.bytes();
    let available_bytes = checkpoints.available_bytes().unwrap_or(u64::MAX);
    if available_bytes < needed_bytes {
        return Err(OpenError::NoSpaceForOldLayout { dir, needed_bytes, available_bytes });
    }
    disk.create_dir_all(&dir).map_err(CheckpointError::io(&dir))?;
    let mut copy = || {
        let mut output = Output::open(&*disk, &temporary, OpenMode::Replace)?;
        while output.written_bytes() < reader.bytes() {
            output.write(&reader.read_at(output.written_bytes(), COPY_BYTES)?)?;
        }
        output.sync()?;
        output.verify()?;
        disk.rename(&temporary, &path).map_err(CheckpointError::io(&path))
    };
    copy().inspect_err(|_| drop(disk.remove(&temporary)))?;
    Ok(Some(info.position))
}

/// Deletes the segments and manifests, after [`write_checkpoint`].
pub fn remove_new(disk: &dyn Disk, member_dir: &Path) -> Result<(), CheckpointError> {
    remove_known(disk, member_dir, Layout::FILE_PATTERNS)
}

fn remove_known(disk: &dyn Disk, dir: &Path, patterns: &[&str]) -> Result<(), CheckpointError> {
    let known = KnownFiles::find(disk, dir, patterns);
    known.and_then(|known| known.remove(disk)).map_err(CheckpointError::io(dir))
}
