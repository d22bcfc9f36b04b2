//! A disk whose files are wrapped, to measure them or to make them fail.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, DiskLock, LockError, OpenMode};

type Wrap = dyn Fn(&Path, Box<dyn DiskFile>) -> Box<dyn DiskFile> + Send + Sync;

/// Returns a disk that passes each opened file through `wrap`, and leaves all else to `disk`.
pub fn wrap_files(
    disk: Arc<dyn Disk>,
    wrap: impl Fn(&Path, Box<dyn DiskFile>) -> Box<dyn DiskFile> + Send + Sync + 'static,
) -> Arc<dyn Disk> {
    Arc::new(WrappedDisk { disk, wrap: Box::new(wrap) })
}

struct WrappedDisk {
    disk: Arc<dyn Disk>,
    wrap: Box<Wrap>,
}

impl Disk for WrappedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        Ok((self.wrap)(path, self.disk.open(path, mode)?))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.available_bytes(dir)
    }

    fn total_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.disk.total_bytes(dir)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, LockError> {
        self.disk.lock(path)
    }
}
