//! A file that is written from its beginning to its end.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use kvorum_disk::{Disk, DiskFile, OpenMode};

use super::format::CheckpointError;

/// The most bytes written between two syncs, so that no single sync takes long and delays the log's own syncs.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// The file of a manifest or a backup.
pub(super) struct Output {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    written_bytes: u64,
    synced_bytes: u64,
}

impl Output {
    /// Opens a file to write behind what it has.
    pub(super) fn open(
        disk: &dyn Disk,
        path: &Path,
        mode: OpenMode,
    ) -> Result<Output, CheckpointError> {
        let io = CheckpointError::io(path);
        let file = disk.open(path, mode).map_err(&io)?;
        let bytes = file.len().map_err(io)?;
        Ok(Output { file, path: path.to_owned(), written_bytes: bytes, synced_bytes: bytes })
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Writes the next bytes, and syncs the file if enough was written since the last sync. After an error they count as
    /// not written.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        let written = self.file.write_all_at(self.written_bytes, &[bytes]);
        written.map_err(CheckpointError::io(&self.path))?;
        let before = self.written_bytes;
        self.written_bytes += bytes.len() as u64;
        // The disk gets each part at once, so that a sync of the log never finds megabytes in the queue.
        self.file.start_writing(before, bytes.len() as u64);
        if self.written_bytes - self.synced_bytes >= SYNC_BYTES {
            self.sync().inspect_err(|_| self.written_bytes = before)?;
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<(), CheckpointError> {
        self.file.sync_data().map_err(CheckpointError::io(&self.path))?;
        self.synced_bytes = self.written_bytes;
        Ok(())
    }

    /// Reads at most `bytes_max` bytes from `offset` on. Returns no bytes at the end.
    pub(super) fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, CheckpointError> {
        let left = usize::try_from(self.written_bytes - offset).unwrap_or(usize::MAX);
        let mut bytes = vec![0; bytes_max.min(left)];
        let read =
            self.file.read_at(offset, &mut bytes).map_err(CheckpointError::io(&self.path))?;
        bytes.truncate(read);
        Ok(bytes.into())
    }

    pub(super) fn into_file(self) -> Box<dyn DiskFile> {
        self.file
    }
}
