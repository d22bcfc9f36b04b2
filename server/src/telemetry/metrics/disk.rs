//! A disk wrapper that measures writes and syncs of the log, syncs of manifests, and the progress of a start or a shutdown.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use kvorum_disk::{Disk, DiskFile, DiskLock, LockError, OpenMode};
use kvorum_machine::Layout;

use super::Metrics;
use crate::telemetry::start_progress::StartProgress;

/// Forwards all calls, and measures those to files below `wal`. While the member starts, the bytes of all files count as
/// its progress.
pub(crate) struct ObservedDisk {
    disk: Arc<dyn Disk>,
    wal: PathBuf,
    metrics: Arc<Metrics>,
    progress: Arc<StartProgress>,
}

impl ObservedDisk {
    /// Wraps `disk`, and measures files below `wal`.
    pub(crate) fn observe(
        disk: Arc<dyn Disk>,
        wal: &Path,
        metrics: Arc<Metrics>,
        progress: Arc<StartProgress>,
    ) -> Arc<dyn Disk> {
        Arc::new(ObservedDisk { disk, wal: wal.to_owned(), metrics, progress })
    }
}

impl Disk for ObservedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let file = self.disk.open(path, mode)?;
        let is_log = path.starts_with(&self.wal);
        let is_manifest = Layout::is_new_manifest(path);
        let (metrics, progress) = (self.metrics.clone(), self.progress.clone());
        Ok(Box::new(ObservedFile { file, is_log, is_manifest, metrics, progress }))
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

struct ObservedFile {
    file: Box<dyn DiskFile>,
    is_log: bool,
    is_manifest: bool,
    metrics: Arc<Metrics>,
    progress: Arc<StartProgress>,
}

#[warn(clippy::missing_trait_methods, reason = "a default method would not reach the file")]
impl DiskFile for ObservedFile {
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(offset, into)?;
        self.progress.count(read);
        Ok(read)
    }

    fn read_cached_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_cached_at(offset, into)
    }

    fn drop_cached(&self, offset: u64, bytes: u64) {
        self.file.drop_cached(offset, bytes);
    }

    fn write_all_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.progress.count(parts.iter().map(|part| part.len()).sum());
        let (events, begun) = (&self.metrics.events, Instant::now());
        let written = self.file.write_all_at(offset, parts);
        self.progress.record_write();
        if !self.is_log {
            return written;
        }
        events.wal_write.observe(begun.elapsed());
        if written.is_ok() {
            events.wal_write_bytes.add(parts.iter().map(|part| part.len() as u64).sum());
        }
        written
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
        let begun = Instant::now();
        let synced = self.file.sync_data();
        self.progress.record_write();
        if self.is_manifest {
            self.metrics.observed.manifest_syncs.observe(begun.elapsed());
        } else if self.is_log {
            self.metrics.events.wal_sync.observe(begun.elapsed());
        }
        synced
    }

    fn start_writing(&self, offset: u64, bytes: u64) {
        self.file.start_writing(offset, bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{SyncSender, sync_channel};

    use super::*;

    /// A file that reports the calls of `start_writing`, and expects no others.
    struct Reporting(SyncSender<(u64, u64)>);

    impl DiskFile for Reporting {
        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<usize> {
            unreachable!()
        }

        fn write_all_at(&self, _: u64, _: &[&[u8]]) -> io::Result<()> {
            unreachable!()
        }

        fn allocate(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }

        fn truncate(&self, _: u64) -> io::Result<()> {
            unreachable!()
        }

        fn len(&self) -> io::Result<u64> {
            unreachable!()
        }

        fn sync_data(&self) -> io::Result<()> {
            unreachable!()
        }

        fn start_writing(&self, offset: u64, bytes: u64) {
            self.0.send((offset, bytes)).unwrap();
        }
    }

    /// Regression: the blocks of the store that a member opens at its start reached the disk 64 MiB at a time, and the
    /// log's syncs waited for them.
    #[test]
    fn an_observed_file_starts_writing_when_it_is_told_to() {
        let (calls, called) = sync_channel(1);
        let (file, (metrics, _)) = (Box::new(Reporting(calls)), Metrics::new());
        ObservedFile { file, is_log: false, is_manifest: false, metrics, progress: Arc::default() }
            .start_writing(1, 2);
        assert_eq!(called.try_recv(), Ok((1, 2)));
    }
}
