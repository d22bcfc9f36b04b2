//! Frees the space of large removed files in small chunks.
//!
//! Some file systems tell the device immediately which blocks are free (ext4 mounted with `discard`). Removing a file
//! of several gigabytes is then a single device command, and every sync waits behind it: half a second for 3.7 GB. Many
//! small commands without a pause have the same effect for as long as they last: with chunks of 8 MiB the log got 330
//! syncs a second instead of 1,000. Chunks of 2 MiB every 5 ms have no measurable effect.

use std::io;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;

use crate::{Disk, DiskFile, OpenMode};

/// The number of bytes freed at once.
const CHUNK_BYTES: u64 = 2 << 20;

/// Removed files whose space is still to be freed. Nobody reads them any more. [`RemovedFiles::free_chunk`] frees it
/// chunk by chunk; dropping this value frees all of it at once.
#[derive(Default)]
pub struct RemovedFiles {
    files: Mutex<Vec<Box<dyn DiskFile>>>,
}

impl RemovedFiles {
    /// A pause between two chunks that is long enough for other disk users not to notice.
    pub const PAUSE: Duration = Duration::from_millis(5);

    /// Removes a file; durable on return. `is_read` is called after the name is removed. If it returns true, the
    /// content is left intact until its readers close it.
    pub fn remove(
        &self,
        disk: &dyn Disk,
        path: &Path,
        is_read: impl FnOnce() -> bool,
    ) -> io::Result<()> {
        let file = disk.open(path, OpenMode::Write)?;
        disk.remove(path)?;
        if !is_read() {
            self.add(file);
        }
        Ok(())
    }

    /// Takes a file whose name has been removed, and that nobody reads any more.
    pub fn add(&self, file: Box<dyn DiskFile>) {
        self.files.lock().push(file);
    }

    /// Removes a directory that nobody uses; durable on return. Large files should be directly in it, because only
    /// those are freed chunk by chunk.
    pub fn remove_dir_all(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        // Subdirectories cannot be opened for writing and are skipped.
        let open = |name| disk.open(&dir.join(name), OpenMode::Write).ok();
        let files: Vec<_> = disk.list(dir)?.into_iter().filter_map(open).collect();
        disk.remove_dir_all(dir)?;
        self.files.lock().extend(files);
        Ok(())
    }

    /// Frees one chunk. Returns true if there is more to free.
    pub fn free_chunk(&self) -> bool {
        let mut files = self.files.lock();
        let Some(file) = files.last() else { return false };
        let left = file.len().unwrap_or(0).saturating_sub(CHUNK_BYTES);
        // The last chunk too is cut off, since the file may be open elsewhere.
        if file.truncate(left).is_err() || left == 0 {
            files.pop();
        }
        !files.is_empty()
    }
}
