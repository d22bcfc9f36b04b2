//! The traits for disks, files and locks, and the atomic replacement of a file, which is built on them.

use std::io;
use std::path::{Path, PathBuf};

/// The free space reported for a file system that does not know its size. Such a disk counts as not full until a write
/// fails.
pub const UNKNOWN_BYTES: u64 = u64::MAX;

/// The suffix of a file that is still being written. A file found with it was left by a crash.
const TEMPORARY_SUFFIX: &str = ".tmp";

/// A disk or other storage for files, shared as `Arc<dyn Disk>`.
///
/// - Only one caller at a time changes a name. Files may be used from many threads.
/// - No call is retried here. Callers decide what to do about a failure.
pub trait Disk: Send + Sync + 'static {
    /// Opens a file. If this creates the file, its name is durable only after [`Disk::sync_dir`] of its directory.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>>;

    /// Creates a directory and its missing parents. Durable on return.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Renames a file, replacing any file at `to`. Durable on return.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file. Durable on return.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory and everything in it. Nobody may be reading it any more. Durable on return.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// The names in a directory, sorted. Bytes that are not UTF-8 are replaced: no such file is ours.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;

    /// True if a file or directory with this path exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Makes the names in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// The free space on the disk that holds `dir`, in bytes; [`UNKNOWN_BYTES`] if its file system does not report it.
    fn available_bytes(&self, dir: &Path) -> io::Result<u64>;

    /// The total size of the disk that holds `dir`, in bytes; 0 if its file system does not report it.
    fn total_bytes(&self, dir: &Path) -> io::Result<u64>;

    /// Takes an exclusive lock on `path`, creating the file if necessary. The lock excludes other processes and other
    /// callers in this one, until it is dropped or the process ends.
    fn lock(&self, path: &Path) -> Result<Box<dyn DiskLock>, LockError>;
}

/// An open file.
#[expect(clippy::len_without_is_empty, reason = "nobody asks whether a file is empty")]
pub trait DiskFile: Send + Sync {
    /// Reads from `offset` on until `into` is full or the file ends. Returns the number of bytes read.
    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize>;

    /// Like [`DiskFile::read_at`], but fails with [`io::ErrorKind::WouldBlock`] instead of waiting for the medium, and
    /// if the file system cannot tell.
    fn read_cached_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.read_at(offset, into)
    }

    /// Drops these bytes from the kernel's cache, so that the next read gets them from the medium. May do nothing.
    fn drop_cached(&self, _offset: u64, _bytes: u64) {}

    /// Writes the parts one after the other from `offset` on, in a single system call if that takes so many parts.
    /// After a failure any part of the data may have been written.
    fn write_all_at(&self, offset: u64, parts: &[&[u8]]) -> io::Result<()>;

    /// Allocates blocks for the first `bytes` bytes of the file, so that writing them never runs out of space. Bytes
    /// not written before read as zero, and the file is at least that long afterwards. Use [`is_out_of_space`] to
    /// recognize a lack of space.
    fn allocate(&self, bytes: u64) -> io::Result<()>;

    /// Sets the length of the file and drops everything beyond it.
    fn truncate(&self, bytes: u64) -> io::Result<()>;

    /// The length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Makes the file's bytes and its length durable.
    fn sync_data(&self) -> io::Result<()>;

    /// Starts writing these bytes to the medium and does not wait for that, so that bytes that need no sync do not
    /// pile up in memory. Makes nothing durable, and may do nothing.
    fn start_writing(&self, _offset: u64, _bytes: u64) {}
}

/// A lock that is released when this value is dropped.
pub trait DiskLock: Send + Sync {}

/// The access that [`Disk::open`] gives, and its handling of existing and missing files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OpenMode {
    /// Read an existing file.
    Read,
    /// Read and write an existing file.
    Write,
    /// Create a file and read and write it. Fails if it exists.
    Create,
    /// Read and write a file, created if missing and emptied if it exists.
    Replace,
}

/// The error when a lock cannot be taken.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process or caller holds the lock and is using the directory.
    #[error("{path} is locked: another process or member is using this directory")]
    Held {
        /// The lock file.
        path: PathBuf,
    },
    /// The lock file could not be created or locked.
    #[error("cannot lock {path}: {source}")]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// True if an operation failed because the disk or a quota is full. The same operation may succeed later.
pub fn is_out_of_space(kind: io::ErrorKind) -> bool {
    matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Replaces the content of `path` with `parts`, by writing and syncing a temporary file next to it and renaming that.
///
/// On return the new content is durable under its name. A failure or crash at any point leaves the old content.
pub fn write_atomically(disk: &dyn Disk, path: &Path, parts: &[&[u8]]) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(TEMPORARY_SUFFIX);
    let temporary = PathBuf::from(name);
    let file = disk.open(&temporary, OpenMode::Replace)?;
    file.write_all_at(0, parts)?;
    file.sync_data()?;
    drop(file);
    disk.rename(&temporary, path)
}
