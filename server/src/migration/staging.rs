//! The directory in which a restore writes its member.
//!
//! It is `member.new` from the first step on, and becomes `member` with the last. No member starts beside it, so an
//! interrupted restore never serves an empty store, and the same command can be repeated.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf, absolute};

use kvorum_consensus::remove_member_files;
use kvorum_disk::{Disk, RealDisk};

use crate::config::RestoreArguments;
use crate::member::etcd_data::{MEMBER, NEW};

/// The directories of an unfinished restore.
pub(crate) struct Staging {
    pub(crate) member_dir: PathBuf,
    pub(crate) wal_dir: PathBuf,
    /// The directories that this restore has created, the innermost first. A refused restore leaves none behind.
    created: Vec<PathBuf>,
    /// Keeps a second restore out of the data directory.
    _lock: File,
}

impl Staging {
    /// Fails unless the data directory is empty, or holds only an interrupted restore. That is deleted.
    pub(crate) fn begin(settings: &RestoreArguments) -> Result<Staging, String> {
        let storage = &settings.member.storage;
        let data_dir = &storage.data_dir;
        check_unused(data_dir)?;
        if let Some(wal_dir) = storage.wal_dir.as_ref().filter(|dir| dir.exists()) {
            return Err(format!("wal-dir {:?} exists", wal_dir.display().to_string()));
        }
        Staging::create(data_dir, storage.wal_dir.as_deref())
            .map_err(|error| format!("cannot restore into {}: {error}", data_dir.display()))
    }

    /// Lets the member start. Durable on return.
    pub(crate) fn finish(self) -> Result<(), String> {
        let renamed =
            RealDisk::new().rename(&self.member_dir, &self.member_dir.with_file_name(MEMBER));
        renamed.map_err(|error| format!("{}: {error}", self.member_dir.display()))
    }

    fn create(data_dir: &Path, wal_dir: Option<&Path>) -> io::Result<Staging> {
        let disk = RealDisk::new();
        let member_dir = data_dir.join(NEW);
        let mut created = vec![member_dir.clone(), data_dir.to_owned()];
        created.retain(|dir| !dir.exists());
        disk.create_dir_all(&member_dir)?;
        let lock = File::open(data_dir)?;
        // Some network file systems cannot lock a directory, which is no reason to refuse a restore.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(io::Error::other("another restore is running there"));
        }
        if !disk.list(&member_dir)?.is_empty() {
            remove_member_files(&disk, &member_dir)?;
            disk.create_dir_all(&member_dir)?;
        }
        let wal_dir = match wal_dir {
            None => member_dir.join("wal"),
            // A log within the member's directory is renamed with that.
            Some(dir) => match absolute(dir)?.strip_prefix(absolute(data_dir.join(MEMBER))?) {
                Ok(within) => member_dir.join(within),
                Err(_) => dir.to_owned(),
            },
        };
        Ok(Staging { member_dir, wal_dir, created, _lock: lock })
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The log is written first. From then on the directory has to keep a member from starting.
        if !self.wal_dir.exists() {
            self.created.iter().for_each(|dir| drop(fs::remove_dir(dir)));
        }
    }
}

/// Fails unless a data directory is missing, or holds nothing but an interrupted restore or conversion.
pub(crate) fn check_unused(data_dir: &Path) -> Result<(), String> {
    match fs::read_dir(data_dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Ok(entries) if entries.iter().all(|entry| entry.file_name() == NEW) => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        _ => Err(format!(
            "data-dir {:?} not empty or could not be read",
            data_dir.display().to_string()
        )),
    }
}
