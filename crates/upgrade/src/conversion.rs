//! The three steps by which a start converts the old layout.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{Disk, OpenMode};
use kvorum_machine::checkpoint::newest_manifest_index;
use kvorum_machine::{CheckpointError, Layout, LogExtent, OpenError, Opened};
use kvorum_mvcc as mvcc;

use crate::old_layout::{self, names_in};

/// The key tables of segments take up to `1 / KEY_TABLE_DIVISOR` more space than the data itself.
const KEY_TABLE_DIVISOR: u64 = 8;

/// The reason why a conversion has not begun, or is not finished. The next start repeats it.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// The disk is too full for both layouts.
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    /// A file of either layout could not be listed or deleted.
    #[error(transparent)]
    Files(#[from] CheckpointError),
    /// The log's identity file could not be read or written.
    #[error(transparent)]
    Log(#[from] kvorum_wal::OpenError),
}

/// The free space that a conversion needs, and the space that the disk has.
#[derive(Debug, thiserror::Error)]
#[error(
    "converting {dir} to this version's layout needs {needed_bytes} bytes of free space, the disk has \
     {available_bytes}; nothing was changed. Add space, or delete store-* there, which is only a copy"
)]
pub struct NoSpace {
    /// The member's directory.
    pub dir: PathBuf,
    /// The free space that the conversion needs.
    pub needed_bytes: u64,
    /// The free space of the disk.
    pub available_bytes: u64,
}

/// Returns true if the directory has a part of the old layout. Fails if the disk lacks the space for the newest checkpoint and the
/// log after it. Changes nothing.
pub fn prepare(
    disk: &dyn Disk,
    member_dir: &Path,
    wal_dir: &Path,
) -> Result<bool, ConversionError> {
    if !old_layout::is_present(disk, member_dir)? {
        return Ok(false);
    }
    let newest = old_layout::checkpoints(disk, member_dir)?.pop();
    let manifest_index = newest_manifest_index(disk, member_dir)?;
    if manifest_index.is_some() && manifest_index >= newest.as_ref().map(|file| file.index) {
        return Ok(true);
    }

    // This is an estimate, so a log that cannot be read counts as empty. Opening it reports the error.
    let log_files = disk.list(wal_dir).unwrap_or_default();
    let log_bytes = log_files.iter().flat_map(|name| file_bytes(disk, &wal_dir.join(name))).sum();
    let checkpoint_bytes = newest.map_or(Ok(0), |file| file_bytes(disk, &file.path))?;
    let data_bytes = checkpoint_bytes.saturating_add(log_bytes);
    let needed_bytes = data_bytes.saturating_add(data_bytes / KEY_TABLE_DIVISOR);

    let mut available_bytes = disk.available_bytes(member_dir).unwrap_or(u64::MAX);
    // The segments of an interrupted conversion are deleted first. Those of a manifest stay until a newer state is open.
    if manifest_index.is_none() {
        let state_dir = Layout { dir: member_dir.to_owned() }.state();
        for name in names_in(disk, &state_dir)? {
            let freed_bytes = file_bytes(disk, &state_dir.join(name))?;
            available_bytes = available_bytes.saturating_add(freed_bytes);
        }
    }
    if available_bytes < needed_bytes {
        let dir = member_dir.to_owned();
        return Err(NoSpace { dir, needed_bytes, available_bytes }.into());
    }
    Ok(true)
}

/// Opens the newest intact state of either layout. A checkpoint of the old layout is imported, and stays where it is.
pub fn open(
    disk: Arc<dyn Disk>,
    member_dir: &Path,
    options: mvcc::Config,
    log: LogExtent,
) -> Result<Opened, OpenError> {
    let checkpoints = old_layout::checkpoints(&*disk, member_dir)?;
    kvorum_machine::open_or_import(disk, member_dir, options, log, &checkpoints)
}

/// Locks the old releases out, and then deletes their files. Returns true if there were any. Call it only after [`open`] has
/// succeeded. Durable on return.
pub fn finish(disk: &dyn Disk, member_dir: &Path, wal_dir: &Path) -> Result<bool, ConversionError> {
    kvorum_wal::raise_identity_format(disk, wal_dir)?;
    if !old_layout::is_present(disk, member_dir)? {
        return Ok(false);
    }
    old_layout::remove(disk, member_dir).map_err(CheckpointError::io(member_dir))?;
    Ok(true)
}

fn file_bytes(disk: &dyn Disk, path: &Path) -> Result<u64, CheckpointError> {
    let bytes = disk.open(path, OpenMode::Read).and_then(|file| file.len());
    bytes.map_err(CheckpointError::io(path))
}
