//! A member's directories, and the locks that keep other processes out of them.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvorum_consensus::Directory;
use kvorum_disk::{Disk, DiskLock, FileLock, LockError};
use tokio::time::{Instant, sleep};

use crate::config::MemberConfig;
use crate::storage::permissions::give_to_owner_of;

/// The file whose lock keeps other processes out of the data directory.
pub(crate) const LOCK: &str = "LOCK";

/// The directory of a member, in its data directory.
pub(crate) const MEMBER: &str = "member";
/// The new member's directory while it is written.
pub(crate) const NEW: &str = "member.new";
/// The directory of the etcd's data after it was converted in place.
pub(crate) const RETAINED: &str = "member.etcd";
/// Maximum number of originals of earlier restores beside one directory.
const RETAINED_COUNT_MAX: usize = 100;

/// Time to wait for a lock that another process holds, and the interval between attempts.
const LOCK_TIME_MAX: Duration = Duration::from_secs(1);
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The reason why a member's directories could not be locked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DirsError {
    #[error("cannot create {path}: {source}")]
    Create { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Lock(#[from] LockError),
}

/// The directories of a member.
pub(crate) struct Dirs {
    pub(crate) data: PathBuf,
    pub(crate) member: PathBuf,
    pub(crate) wal: PathBuf,
}

impl Dirs {
    pub(crate) fn of(config: &MemberConfig) -> Dirs {
        Dirs::at(&config.storage.data_dir, config.storage.wal_dir.as_deref())
    }

    /// Without `wal_dir`, the log is in the data directory.
    pub(crate) fn at(data_dir: &Path, wal_dir: Option<&Path>) -> Dirs {
        let member = data_dir.join("member");
        let wal = wal_dir.map_or_else(|| member.join("wal"), Path::to_owned);
        Dirs { data: data_dir.to_owned(), member, wal }
    }

    /// These directories on a disk, for the member's life cycle.
    pub(crate) fn on(&self, disk: Arc<dyn Disk>) -> Directory {
        Directory { disk, member_dir: self.member.clone(), wal_dir: self.wal.clone() }
    }

    /// Locks the data directory, and the log directory if it exists and lies elsewhere.
    pub(crate) async fn lock(&self, disk: &dyn Disk) -> Result<Vec<Box<dyn DiskLock>>, DirsError> {
        let created = disk.create_dir_all(&self.data);
        created.map_err(|source| DirsError::Create { path: self.data.clone(), source })?;
        let file = self.data.join(LOCK);
        let mut locks = vec![retry(|| disk.lock(&file)).await?];
        // A file of root would keep the owner of the directory from starting a member there.
        let _ = give_to_owner_of(&self.data, &file);
        locks.extend(retry(|| self.try_lock_log()).await?);
        Ok(locks)
    }

    /// Locks the directory of a separate log itself, without a file: there may be no space beside a mount point, and a refused start
    /// must leave nothing in the directory to which the operator moves the log. None if the directory is missing, or if its file system
    /// cannot lock directories.
    pub(crate) fn try_lock_log(&self) -> Result<Option<Box<dyn DiskLock>>, LockError> {
        let is_separate = !self.wal.starts_with(&self.data);
        let Some(dir) = File::open(&self.wal).ok().filter(|_| is_separate) else { return Ok(None) };
        match FileLock::try_exclusive(dir) {
            Ok(lock) => Ok(Some(Box::new(lock))),
            Err(TryLockError::WouldBlock) => Err(LockError::Held { path: self.wal.clone() }),
            Err(TryLockError::Error(_)) => Ok(None),
        }
    }
}

/// The path itself, or if that exists the first free one of `PATH.2`, `PATH.3` and so on.
pub(crate) fn free_name(disk: &dyn Disk, path: &Path) -> io::Result<PathBuf> {
    let numbered =
        (2..=RETAINED_COUNT_MAX).map(|number| path.with_added_extension(number.to_string()));
    for candidate in std::iter::once(path.to_owned()).chain(numbered) {
        if !disk.exists(&candidate)? {
            return Ok(candidate);
        }
    }
    let text = format!("too many originals of earlier restores: remove {}.*", path.display());
    Err(io::Error::new(io::ErrorKind::AlreadyExists, text))
}

/// Takes a lock, retrying for [`LOCK_TIME_MAX`]. It may still be held for a moment by a member that is stopping.
async fn retry<T>(take: impl Fn() -> Result<T, LockError>) -> Result<T, LockError> {
    let deadline = Instant::now() + LOCK_TIME_MAX;
    loop {
        match take() {
            Err(LockError::Held { .. }) if Instant::now() < deadline => {
                sleep(LOCK_RETRY_INTERVAL).await;
            }
            taken => return taken,
        }
    }
}
