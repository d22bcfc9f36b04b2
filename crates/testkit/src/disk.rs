//! A layer between a member and its disk, through which a test slows the disk down and makes it fail.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use kvorum_disk::{Disk, DiskFile, wrap_files};

/// The faults of one member's disk. Clones are the same faults.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskFaults(Arc<Faults>);

#[derive(Debug, Default)]
struct Faults {
    /// Time that each sync takes in addition, in microseconds.
    sync_delay_micros: AtomicU64,
    fails_next_sync: AtomicBool,
}

impl DiskFaults {
    /// The disk with these faults.
    pub(crate) fn of(&self, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        let faults = self.clone();
        wrap_files(disk, move |path, file| {
            let is_log = path.extension().is_some_and(|extension| extension == "wal");
            Box::new(TestedFile { file, is_log, faults: faults.clone() })
        })
    }

    /// Makes each sync take this much longer.
    pub(crate) fn set_sync_delay(&self, delay: Duration) {
        let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        self.0.sync_delay_micros.store(micros, Ordering::Relaxed);
    }

    /// Makes the next sync of a log file fail. A member survives a failed sync of some other files.
    pub(crate) fn fail_next_sync(&self) {
        self.0.fails_next_sync.store(true, Ordering::Relaxed);
    }

    fn before_sync(&self, is_log: bool) -> io::Result<()> {
        let delay = Duration::from_micros(self.0.sync_delay_micros.load(Ordering::Relaxed));
        if !delay.is_zero() {
            thread::sleep(delay);
        }
        if is_log && self.0.fails_next_sync.swap(false, Ordering::Relaxed) {
            return Err(io::Error::other("the test made this sync fail"));
        }
        Ok(())
    }
}

struct TestedFile {
    file: Box<dyn DiskFile>,
    is_log: bool,
    faults: DiskFaults,
}

#[warn(clippy::missing_trait_methods, reason = "a default method would not reach the file")]
impl DiskFile for TestedFile {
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
        self.file.write_all_at(offset, parts)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.file.allocate(bytes)
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        self.file.truncate(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.faults.before_sync(self.is_log)?;
        self.file.sync_data()
    }

    fn start_writing(&self, offset: u64, bytes: u64) {
        self.file.start_writing(offset, bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use kvorum_disk::{FaultyDisk, OpenMode};

    use super::*;

    #[test]
    fn only_the_log_takes_a_failed_sync() {
        let faults = DiskFaults::default();
        let disk = faults.of(Arc::new(FaultyDisk::new()));
        disk.create_dir_all(Path::new("/member")).unwrap();
        let sync = |path: &str| disk.open(Path::new(path), OpenMode::Replace)?.sync_data();
        faults.fail_next_sync();
        sync("/member/starts").unwrap();
        sync("/member/0000000000000001.wal").unwrap_err();
        sync("/member/0000000000000001.wal").unwrap();
    }
}
