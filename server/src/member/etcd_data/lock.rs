//! The lock of an etcd's database: a running etcd holds it, and none starts while it is held here.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use kvorum_disk::FileLock;

/// Holds the lock until it is dropped.
pub(crate) struct DatabaseLock(
    #[expect(dead_code, reason = "dropping the field ends the lock")] Option<FileLock>,
);

impl DatabaseLock {
    /// Takes the lock of a database, without changing the file. An error of the kind `WouldBlock` means that an etcd runs.
    pub(crate) fn take(database: &Path) -> io::Result<DatabaseLock> {
        let file = match File::open(database) {
            Ok(file) => file,
            // A simulated disk has no such file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(DatabaseLock(None)),
            Err(error) => return Err(error),
        };
        match FileLock::try_shared(file) {
            Ok(lock) => Ok(DatabaseLock(Some(lock))),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            // Some network file systems have no locks.
            Err(TryLockError::Error(_)) => Ok(DatabaseLock(None)),
        }
    }
}
