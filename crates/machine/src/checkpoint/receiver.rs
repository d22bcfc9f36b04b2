//! The receiving side of a snapshot transfer: writes a checkpoint sent by another member.

use std::path::PathBuf;
use std::sync::Arc;

use kvorum_disk::{DiskFile, OpenMode};

use super::files::{Checkpoints, Shared};
use super::format::CheckpointError;
use super::reader::Checkpoint;

/// The most bytes written between two syncs, so that no single sync takes long.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;

impl Checkpoints {
    /// Starts to receive a checkpoint from another member.
    pub fn receive(&self) -> Result<CheckpointReceiver, CheckpointError> {
        CheckpointReceiver::new(self.shared.clone(), self.shared.next_temporary("received"))
    }
}

/// A checkpoint being received. If dropped before [`CheckpointReceiver::finish`], its file is deleted.
pub struct CheckpointReceiver {
    shared: Arc<Shared>,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    received_bytes: u64,
    synced_bytes: u64,
}

impl CheckpointReceiver {
    pub(super) fn new(
        shared: Arc<Shared>,
        path: PathBuf,
    ) -> Result<CheckpointReceiver, CheckpointError> {
        let file =
            shared.disk.open(&path, OpenMode::Replace).map_err(CheckpointError::io(&path))?;
        Ok(CheckpointReceiver { shared, path, file, received_bytes: 0, synced_bytes: 0 })
    }

    /// The number of bytes received: the offset at which an interrupted transfer resumes.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Appends the next bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), CheckpointError> {
        let io = CheckpointError::io(&self.path);
        self.file.write_all_at(self.received_bytes, &[bytes]).map_err(&io)?;
        self.file.start_writing(self.received_bytes, bytes.len() as u64);
        self.received_bytes += bytes.len() as u64;
        if self.received_bytes - self.synced_bytes >= SYNC_BYTES {
            self.file.sync_data().map_err(&io)?;
            self.synced_bytes = self.received_bytes;
        }
        Ok(())
    }

    /// Verifies the received file and adds it to the member's checkpoints. Durable on return.
    pub fn finish(self) -> Result<Checkpoint, CheckpointError> {
        self.file.sync_data().map_err(CheckpointError::io(&self.path))?;
        let reading = self.shared.reading();
        let checkpoint = Checkpoint::verify(&*self.shared.disk, &self.path)?.mark_in_use(reading);
        let info = self.shared.complete(&self.path, checkpoint.position(), checkpoint.life())?;
        Ok(checkpoint.renamed(info.path))
    }
}

impl Drop for CheckpointReceiver {
    fn drop(&mut self) {
        self.shared.remove_if_there(&self.path);
    }
}
