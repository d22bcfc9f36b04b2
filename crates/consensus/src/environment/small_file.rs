//! The small files in a member's directory, which are read and written whole. All functions block.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, vec};

use kvorum_disk::{Disk, OpenMode, write_atomically};

/// The most bytes that are read of a text, far more than any has.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// A file that a running member writes on a worker.
#[derive(Clone)]
pub(crate) struct SmallFile {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) path: PathBuf,
}

impl SmallFile {
    /// Replaces the content. Durable on return.
    pub(crate) fn write(&self, bytes: &[u8]) -> io::Result<()> {
        write_atomically(&*self.disk, &self.path, &[bytes])
    }

    /// Deletes the file, if it exists. Durable on return.
    pub(crate) fn remove(&self) -> io::Result<()> {
        if !self.disk.exists(&self.path)? {
            return Ok(());
        }
        self.disk.remove(&self.path)?;
        self.path.parent().map_or(Ok(()), |dir| self.disk.sync_dir(dir))
    }
}

/// The first `bytes_max` bytes of a file. None if it is missing.
pub(crate) fn read(disk: &dyn Disk, path: &Path, bytes_max: usize) -> io::Result<Option<Vec<u8>>> {
    if !disk.exists(path)? {
        return Ok(None);
    }
    let mut bytes = vec![0; bytes_max];
    let length = disk.open(path, OpenMode::Read)?.read_at(0, &mut bytes)?;
    bytes.truncate(length);
    Ok(Some(bytes))
}

/// The text of a file. None if it is missing.
pub(crate) fn read_text(disk: &dyn Disk, path: &Path) -> io::Result<Option<String>> {
    Ok(read(disk, path, TEXT_BYTES_MAX)?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
}

/// Deletes a file, if it exists.
pub(crate) fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.exists(path)? { disk.remove(path) } else { Ok(()) }
}
