//! Readers of checkpoints: the raw bytes for a transfer, and a verified state for an install.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_disk::{Disk, DiskFile, OpenMode};
use kvorum_types::Position;

use super::format::CheckpointError;
use super::scanner::Scanner;

/// The bytes of a checkpoint, for a transfer.
///
/// The open file stays readable even if the checkpoint is deleted meanwhile.
pub struct CheckpointReader {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    bytes: u64,
    /// Marks the file as in use; see `Shared::reading`.
    _reading: Option<Arc<()>>,
}

impl CheckpointReader {
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<CheckpointReader, CheckpointError> {
        let file = disk.open(path, OpenMode::Read).map_err(CheckpointError::io(path))?;
        let bytes = file.len().map_err(CheckpointError::io(path))?;
        Ok(CheckpointReader { file, path: path.to_owned(), bytes, _reading: None })
    }

    /// Marks the file as in use for as long as this reader lives.
    pub(super) fn mark_in_use(self, reading: Arc<()>) -> CheckpointReader {
        CheckpointReader { _reading: Some(reading), ..self }
    }

    /// The length of the checkpoint file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads at most `bytes_max` bytes from `offset` on. Returns no bytes at the end. Any offset may be read at any
    /// time, so an interrupted transfer can resume.
    pub fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, CheckpointError> {
        let left = usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; bytes_max.min(left)];
        let read_count =
            self.file.read_at(offset, &mut bytes).map_err(CheckpointError::io(&self.path))?;
        bytes.truncate(read_count);
        Ok(bytes.into())
    }
}

/// A checkpoint that was read completely and found intact.
///
/// The open file stays readable even if the checkpoint is deleted meanwhile. A received checkpoint is not deleted while
/// this value lives, since it may still be installed.
pub struct Checkpoint {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    position: Position,
    membership: Option<(Position, Bytes)>,
    life: Arc<()>,
    /// Marks the file as in use; see `Shared::reading`.
    _reading: Option<Arc<()>>,
}

impl std::fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Checkpoint").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Checkpoint {
    pub(crate) fn verify(disk: &dyn Disk, path: &Path) -> Result<Checkpoint, CheckpointError> {
        let file = disk.open(path, OpenMode::Read).map_err(CheckpointError::io(path))?;
        let (mut scanner, header, state) = Scanner::begin(&*file, path)?;
        scanner.leases()?;
        while scanner.next_chunk()?.is_some() {}
        let (position, membership) = (header.position, state.membership);
        let (path, life) = (path.to_owned(), Arc::default());
        Ok(Checkpoint { file, path, position, membership, life, _reading: None })
    }

    /// Marks the file as in use for as long as this checkpoint lives.
    pub(super) fn mark_in_use(self, reading: Arc<()>) -> Checkpoint {
        Checkpoint { _reading: Some(reading), ..self }
    }

    /// A weak reference that is alive as long as this checkpoint.
    pub(super) fn life(&self) -> Weak<()> {
        Arc::downgrade(&self.life)
    }

    /// Returns this checkpoint with the new path of its file.
    pub(super) fn renamed(self, path: PathBuf) -> Checkpoint {
        Checkpoint { path, ..self }
    }

    /// The last log entry included in the checkpoint.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The membership at that position: the position of the entry that set it, and the consensus engine's own encoding.
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.membership.clone()
    }

    /// The path of the checkpoint file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn file(&self) -> &dyn DiskFile {
        &*self.file
    }
}
