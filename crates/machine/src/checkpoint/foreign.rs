//! The file of a backup in a foreign format, such as etcd's, which another crate writes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_disk::{DiskFile, OpenMode};

use super::files::{Checkpoints, Shared};
use super::format::CheckpointError;
use super::outgoing::Backup;

impl Checkpoints {
    /// Chooses a temporary name for a backup in a foreign format. Nothing is written yet.
    pub fn foreign_backup(&self) -> ForeignBackup {
        ForeignBackup { shared: self.shared.clone(), path: self.shared.next_temporary("backup") }
    }
}

/// A backup in a foreign format being written. If dropped before it is complete, its file is deleted.
pub struct ForeignBackup {
    shared: Arc<Shared>,
    path: PathBuf,
}

impl ForeignBackup {
    /// The temporary name of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates the empty file.
    pub fn create(&self) -> Result<Box<dyn DiskFile>, CheckpointError> {
        let file = self.shared.disk.open(&self.path, OpenMode::Replace);
        file.map_err(CheckpointError::io(&self.path))
    }

    /// Turns the complete file, with the state at `revision`, into a backup that a client can read.
    pub fn finish(&self, revision: i64) -> Result<Backup, CheckpointError> {
        Backup::in_file(&self.shared, &self.path, revision)
    }
}

impl Drop for ForeignBackup {
    fn drop(&mut self) {
        // The file of a complete backup has no name any more.
        self.shared.remove_if_there(&self.path);
    }
}
