//! The order of steps between the data directory of versions 0.1.0 and 0.2.0 and that of this version.
//!
//! The log's identity file decides which versions open a directory. Its format version is raised after the new layout is
//! durable, and before the old one is removed. The way back lowers it between the same two steps. So after a crash at
//! any point, every version that opens the directory finds all of its data.

use std::path::Path;
use std::sync::Arc;

use kvorum_disk::{Disk, OpenMode};
use kvorum_machine::{self as machine, CheckpointError, LogExtent, old_layout};
use kvorum_types::Position;
use kvorum_wal::{IdentityFormat, inspect, set_identity_format};

use crate::environment::StartError;

/// Returns an error if the directory has to be converted, and the disk is too full for that. Changes nothing.
pub(crate) fn check(disk: &dyn Disk, data_dir: &Path, wal_dir: &Path) -> Result<(), StartError> {
    if !old_layout::is_present(disk, data_dir).map_err(machine::OpenError::from)? {
        return Ok(());
    }
    let length = |name: &String| disk.open(&wal_dir.join(name), OpenMode::Read)?.len();
    let log_bytes = disk.list(wal_dir).unwrap_or_default().iter().flat_map(length).sum();
    old_layout::check_space(disk, data_dir, log_bytes)?;
    tracing::info!(dir = %data_dir.display(), "converting the data directory to segments");
    Ok(())
}

/// Locks out the old versions and removes their files. Call it once the state is open.
pub(crate) fn finish(disk: &dyn Disk, data_dir: &Path, wal_dir: &Path) -> Result<(), StartError> {
    set_identity_format(disk, wal_dir, IdentityFormat::V2)?;
    if old_layout::is_present(disk, data_dir).map_err(machine::OpenError::from)? {
        old_layout::remove(disk, data_dir).map_err(machine::OpenError::from)?;
        tracing::info!("converted the data directory: older versions now refuse it");
    }
    Ok(())
}

/// The reason why the old layout was not written. This version still opens the directory.
#[derive(Debug, thiserror::Error)]
pub enum OldLayoutError {
    /// The log could not be read, or its identity could not be written.
    #[error(transparent)]
    Log(#[from] kvorum_wal::OpenError),
    /// The state could not be opened or written.
    #[error(transparent)]
    State(#[from] machine::OpenError),
    /// The new layout could not be removed.
    #[error(transparent)]
    Files(#[from] CheckpointError),
}

/// Rewrites the directory of a stopped member in the layout of versions 0.1.0 and 0.2.0. Returns the position of its
/// checkpoint; None if the log has everything. It can be repeated after an interruption.
pub fn write_old_layout(
    disk: Arc<dyn Disk>,
    data_dir: &Path,
    wal_dir: &Path,
) -> Result<Option<Position>, OldLayoutError> {
    let purged = inspect::verify(&*disk, wal_dir)?.purged.map(|purged| purged.index);
    let position = old_layout::write_checkpoint(disk.clone(), data_dir, LogExtent { purged })?;
    set_identity_format(&*disk, wal_dir, IdentityFormat::V1)?;
    old_layout::remove_new(&*disk, data_dir)?;
    Ok(position)
}
