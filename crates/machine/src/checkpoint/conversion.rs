//! Converts a checkpoint file of the [old layout](crate::old_layout): it is received as if a peer had sent it.

use std::path::Path;

use kvorum_disk::{Disk, OpenMode};

use super::files::Checkpoints;
use super::format::CheckpointError;
use super::receiver::Checkpoint;

/// The bytes that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// Writes the segments and the manifest of a checkpoint file. Durable on return.
pub(crate) fn convert(
    disk: &dyn Disk,
    path: &Path,
    checkpoints: &Checkpoints,
) -> Result<Checkpoint, CheckpointError> {
    let io = CheckpointError::io(path);
    let file = disk.open(path, OpenMode::Read).map_err(&io)?;
    let mut receiver = checkpoints.receive_file(path);
    let mut piece = vec![0; READ_BYTES];
    loop {
        let read = file.read_at(receiver.received_bytes(), &mut piece).map_err(&io)?;
        match piece.get(..read) {
            Some([]) | None => return receiver.finish(),
            Some(bytes) => receiver.write(bytes)?,
        }
    }
}
