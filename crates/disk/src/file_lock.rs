//! An advisory lock on a real file or directory, which ends as soon as it is dropped.
//!
//! A lock of `flock` belongs to an open file, and closing the file ends the lock only with the last copy of its descriptor. A child
//! process has copies of all descriptors from its fork to its exec. So if a program embeds kvorum and starts a child on another
//! thread, a lock that is merely closed may outlast its owner, and refuse the next restore or start. [`FileLock`] unlocks the file
//! explicitly, which ends the lock for all copies.

use std::fs::{File, TryLockError};

use crate::DiskLock;

/// Holds the lock of an open file. It also keeps out another open file of the same process.
#[derive(Debug)]
pub struct FileLock {
    file: File,
}

impl FileLock {
    /// Takes a lock that keeps all others out. Does not wait.
    pub fn try_exclusive(file: File) -> Result<FileLock, TryLockError> {
        file.try_lock()?;
        Ok(FileLock { file })
    }

    /// Takes a lock that keeps only exclusive locks out. Does not wait.
    pub fn try_shared(file: File) -> Result<FileLock, TryLockError> {
        file.try_lock_shared()?;
        Ok(FileLock { file })
    }
}

impl DiskLock for FileLock {}

impl Drop for FileLock {
    fn drop(&mut self) {
        // If this fails, the lock still ends when the file is closed.
        let _ = self.file.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_ends_although_a_child_process_has_a_copy_of_its_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let open = || File::open(dir.path()).unwrap();
        for take in [FileLock::try_exclusive, FileLock::try_shared] {
            let file = open();
            let _copy_of_child = file.try_clone().unwrap();
            let lock = take(file).unwrap();
            assert!(matches!(FileLock::try_exclusive(open()), Err(TryLockError::WouldBlock)));
            drop(lock);
            FileLock::try_exclusive(open()).unwrap();
        }
    }
}
