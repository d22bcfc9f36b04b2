//! A ballast file: disk space that other programs cannot take.
//!
//! Freeing space needs some space. If another program has filled the disk, only a file that was allocated before can give it.
//! The ballast shrinks when a write of its owner finds the disk full, and never for anybody else. To its owner it counts as
//! free space.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Disk, DiskFile, DiskLock, LockError, OpenMode, is_out_of_space};

/// A disk with this much free space gets no ballast while the data is smaller than the ballast divided by `DATA_PART`.
/// Deleting so little would not make a full disk usable.
const AMPLE_BYTES: u64 = 4 << 30;
const DATA_PART: u64 = 4;

/// The ballast shrinks in steps of its full size divided by this number.
const STEP_PART: u64 = 32;

/// The ballast grows only as far as its full size divided by this number stays free beside it.
const MARGIN_PART: u64 = 4;

/// A [`Disk`] with a ballast file for everything in one directory. Clones share it.
#[derive(Clone)]
pub struct BallastDisk(Arc<Ballast>);

struct Ballast {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    path: PathBuf,
    full_bytes: u64,
    /// The length of the file. None until it has been looked at.
    bytes: Mutex<Option<u64>>,
}

struct BallastedFile {
    file: Box<dyn DiskFile>,
    ballast: Arc<Ballast>,
}

impl BallastDisk {
    /// The name of the file.
    pub const FILE: &str = "ballast";

    /// Wraps a disk. The file in `dir` is created by [`BallastDisk::refill`], and has at most `full_bytes`.
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, full_bytes: u64) -> BallastDisk {
        let path = dir.join(BallastDisk::FILE);
        let dir = dir.to_owned();
        BallastDisk(Arc::new(Ballast { disk, dir, path, full_bytes, bytes: Mutex::new(None) }))
    }

    /// Lets the ballast grow back, as far as the disk has space. Call it regularly, with the size of the data that
    /// could be deleted.
    pub fn refill(&self, data_bytes: u64) -> io::Result<()> {
        let Ballast { disk, dir, path, full_bytes, bytes } = &*self.0;
        let mut bytes = bytes.lock();
        // Somebody may have deleted the file.
        if !disk.exists(path)? {
            *bytes = Some(0);
        }
        let held = *bytes.get_or_insert_with(|| self.0.measure());
        let free = disk.available_bytes(dir)?.saturating_add(held);
        let target = free.saturating_sub(full_bytes / MARGIN_PART).min(*full_bytes);
        if (free >= AMPLE_BYTES && data_bytes < full_bytes / DATA_PART) || target <= held {
            return Ok(());
        }
        let file = disk.open(path, if held == 0 { OpenMode::Replace } else { OpenMode::Write })?;
        let allocated = file.allocate(target).inspect_err(|_| drop(file.truncate(held)));
        *bytes = Some(file.len()?);
        allocated
    }
}

impl Ballast {
    /// The bytes that the file really takes. One that was copied may be sparse, so it is allocated anew, or else emptied.
    fn measure(&self) -> u64 {
        let allocated = self.disk.open(&self.path, OpenMode::Write).and_then(|file| {
            let bytes = file.len()?;
            file.allocate(bytes).inspect_err(|_| drop(file.truncate(0))).map(|()| bytes)
        });
        allocated.unwrap_or(0)
    }

    /// True if the ballast can free space for this directory. One with a file system of another size is a mount point.
    fn is_beside(&self, dir: &Path) -> bool {
        let size_of = |dir| self.disk.total_bytes(dir).ok();
        dir.starts_with(&self.dir) && size_of(dir) == size_of(&self.dir)
    }

    fn bytes(&self) -> u64 {
        *self.bytes.lock().get_or_insert_with(|| self.measure())
    }

    /// Frees a step of the ballast. False if nothing is left of it.
    fn shrink(&self) -> bool {
        let mut bytes = self.bytes.lock();
        let held = *bytes.get_or_insert_with(|| self.measure());
        let left = held.saturating_sub(self.full_bytes.div_ceil(STEP_PART));
        let truncate = || self.disk.open(&self.path, OpenMode::Write)?.truncate(left);
        let has_shrunk = left < held && truncate().is_ok();
        *bytes = Some(if has_shrunk { left } else { 0 });
        has_shrunk
    }

    /// Repeats an operation that finds the disk full, for as long as the ballast can shrink.
    fn retry<T>(&self, operation: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            match operation() {
                Err(error) if is_out_of_space(error.kind()) && self.shrink() => {}
                result => return result,
            }
        }
    }
}

impl Disk for BallastDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        if mode == OpenMode::Read || !path.starts_with(&self.0.dir) {
            return self.0.disk.open(path, mode);
        }
        let file = self.0.retry(|| self.0.disk.open(path, mode))?;
        Ok(Box::new(BallastedFile { file, ballast: self.0.clone() }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.disk.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let rename = || self.0.disk.rename(from, to);
        match rename() {
            // If the old name is gone, it was the sync that failed.
            Err(error) if is_out_of_space(error.kind()) && self.exists(from)? => {
                self.0.retry(rename)
            }
            renamed => renamed,
        }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.disk.list(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.disk.exists(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.disk.sync_dir(dir)
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        let held = if self.0.is_beside(dir) { self.0.bytes() } else { 0 };
        Ok(self.0.disk.available_bytes(dir)?.saturating_add(held))
    }

    fn total_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.0.disk.total_bytes(dir)
    }

    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, LockError> {
        self.0.disk.lock(path)
    }
}

impl DiskFile for BallastedFile {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, into)
    }

    fn read_cached_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_cached_at(offset, into)
    }

    fn drop_cached(&self, offset: u64, bytes: u64) {
        self.file.drop_cached(offset, bytes);
    }

    fn write_all_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.ballast.retry(|| self.file.write_all_at(offset, parts))
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.ballast.retry(|| self.file.allocate(bytes))
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.file.truncate(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    /// A second sync would prove nothing about the bytes of a failed one.
    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn start_writing(&self, offset: u64, bytes: u64) {
        self.file.start_writing(offset, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultyDisk;

    const DIR: &str = "/member";

    /// A disk of 1,000 bytes with a ballast of 320.
    fn disks() -> (FaultyDisk, BallastDisk) {
        let plain = FaultyDisk::new();
        plain.set_capacity(Some(1_000));
        plain.create_dir_all(Path::new(DIR)).unwrap();
        let disk = BallastDisk::new(Arc::new(plain.clone()), Path::new(DIR), 320);
        disk.refill(0).unwrap();
        (plain, disk)
    }

    fn free(disk: &dyn Disk) -> u64 {
        disk.available_bytes(Path::new(DIR)).unwrap()
    }

    fn write(disk: &dyn Disk, path: &str, bytes: usize) -> io::Result<()> {
        disk.open(Path::new(path), OpenMode::Replace)?.write_all_at(0, &[&vec![7; bytes]])
    }

    #[test]
    fn the_ballast_is_free_space_for_its_directory_alone() {
        let (plain, disk) = disks();
        assert_eq!((free(&plain), free(&disk)), (680, 1_000));
        write(&plain, "/foreign", 680).unwrap();
        assert!(write(&disk, "/elsewhere", 1).is_err());
        write(&disk, "/member/file", 295).unwrap();
        assert_eq!((free(&plain), free(&disk)), (5, 25));
        assert!(write(&disk, "/member/other", 26).is_err());
    }

    #[test]
    fn the_ballast_grows_back_and_is_found_after_a_restart() {
        let (plain, disk) = disks();
        write(&disk, "/member/file", 1_000).unwrap();
        write(&disk, "/member/file", 800).unwrap();
        disk.refill(0).unwrap();
        assert_eq!((free(&plain), free(&disk)), (80, 200));
        let restarted = BallastDisk::new(Arc::new(plain.clone()), Path::new(DIR), 320);
        assert_eq!(free(&restarted), 200);
    }

    #[test]
    fn a_ballast_that_was_deleted_no_longer_counts() {
        let (plain, disk) = disks();
        plain.remove(Path::new("/member/ballast")).unwrap();
        write(&plain, "/foreign", 1_000).unwrap();
        disk.refill(0).unwrap();
        assert_eq!(free(&disk), 0);
    }

    #[test]
    fn a_disk_with_ample_space_gets_a_ballast_once_there_is_data() {
        let plain = FaultyDisk::new();
        plain.create_dir_all(Path::new(DIR)).unwrap();
        let disk = BallastDisk::new(Arc::new(plain.clone()), Path::new(DIR), 320);
        disk.refill(79).unwrap();
        assert!(plain.list(Path::new(DIR)).unwrap().is_empty());
        disk.refill(80).unwrap();
        assert_eq!(plain.list(Path::new(DIR)).unwrap(), [BallastDisk::FILE]);
    }
}
