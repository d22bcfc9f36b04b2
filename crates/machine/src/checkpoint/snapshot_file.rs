//! A snapshot that lies in a file, and can be imported as if a peer had sent it.

use std::path::PathBuf;

use bytes::Bytes;
use kvorum_disk::{Disk, OpenMode};

use super::files::Checkpoints;
use super::format::{CheckpointError, Kind};
use super::receiver::Checkpoint;
use super::scanner::{Ending, Scanner};
use crate::state::State;

/// The number of bytes that an import reads at a time.
const READ_BYTES: usize = 1 << 20;

/// A file with the bytes of a whole snapshot. The caller finds and deletes such files; the machine only reads them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SnapshotFile {
    /// The index of the last log entry in the snapshot, as far as it is known without reading the file.
    pub index: u64,
    /// The path of the file.
    pub path: PathBuf,
}

impl SnapshotFile {
    /// The state in the file's header, without users and roles.
    pub(crate) fn read_state(&self, disk: &dyn Disk) -> Result<State, CheckpointError> {
        let file =
            disk.open(&self.path, OpenMode::Read).map_err(CheckpointError::io(&self.path))?;
        Ok(Scanner::begin(&*file, &self.path, Kind::Stream, Ending::Bare)?.2)
    }

    /// Writes the snapshot as segments and a manifest among `checkpoints`. Durable on return.
    pub(crate) fn import(
        &self,
        disk: &dyn Disk,
        checkpoints: &Checkpoints,
    ) -> Result<Checkpoint, CheckpointError> {
        let io = CheckpointError::io(&self.path);
        let file = disk.open(&self.path, OpenMode::Read).map_err(&io)?;
        let mut receiver = checkpoints.receive_file(&self.path);
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let read = file.read_at(receiver.received_bytes(), &mut buffer).map_err(&io)?;
            match buffer.get(..read) {
                Some([]) | None => return receiver.finish(),
                Some(bytes) => receiver.write(bytes)?,
            }
        }
    }
}

impl Checkpoints {
    /// The memberships in all checkpoints and in `files`, as far as their headers are readable; newest last.
    pub fn memberships(&self, files: &[SnapshotFile]) -> Vec<Bytes> {
        let states = files.iter().filter_map(|file| file.read_state(&*self.shared.disk).ok());
        let own = self.newest_first().into_iter().map(|info| info.membership);
        let mut all: Vec<_> = states.map(|state| state.membership).chain(own).flatten().collect();
        all.sort_by_key(|(position, _)| *position);
        all.into_iter().map(|(_, encoded)| encoded).collect()
    }
}
