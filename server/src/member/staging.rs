//! The directory in which a restore or an offline migration writes its member.
//!
//! It is `member.new` from the first step on, and becomes `member` with the last. No member starts beside it, so an
//! interrupted restore never serves an empty store, and the same command can be repeated.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_consensus::{Bootstrap, bootstrap_member, clear_member_dir};
use kvorum_disk::{Disk, RealDisk};
use kvorum_machine::InitialState;

use crate::config::RestoreArguments;
use crate::member::etcd_data::{MEMBER, NEW};
use crate::member::restore::RestoreError;

/// The directories of an unfinished restore.
pub(crate) struct Staging {
    pub(crate) member_dir: PathBuf,
    data_dir: PathBuf,
    wal_dir: PathBuf,
    /// The directories that this restore has created, the innermost first. A refused restore leaves none behind.
    created: Vec<PathBuf>,
    /// Keeps a second restore out of the data directory.
    _lock: File,
}

impl Staging {
    /// Fails unless the data directory is empty, or holds only an interrupted restore. That is deleted.
    pub(crate) fn begin(settings: &RestoreArguments) -> Result<Staging, RestoreError> {
        let storage = &settings.member.storage;
        Staging::begin_in(&storage.data_dir, storage.wal_dir.as_deref())
    }

    /// Like [`Staging::begin`]. Without `wal_dir`, the log is in the data directory.
    pub(crate) fn begin_in(
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<Staging, RestoreError> {
        check_unused(data_dir)?;
        if let Some(wal_dir) = wal_dir.filter(|dir| dir.exists()) {
            return Err(RestoreError::WalDirExists(wal_dir.to_owned()));
        }
        Staging::create(data_dir, wal_dir)
            .map_err(|error| RestoreError::Unwritable(data_dir.to_owned(), error))
    }

    /// Writes the member, and lets it start. Durable on return.
    pub(crate) fn finish(
        self,
        state: &dyn InitialState,
        bootstrap: Bootstrap,
    ) -> Result<(), RestoreError> {
        let Staging { data_dir, member_dir, wal_dir, .. } = &self;
        let disk = Arc::new(RealDisk::new());
        bootstrap_member(disk.clone(), member_dir, wal_dir, Default::default(), state, bootstrap)
            .map_err(|error| RestoreError::of_bootstrap(error, data_dir))?;
        let renamed = disk.rename(member_dir, &data_dir.join(MEMBER));
        renamed.map_err(|error| RestoreError::Io(data_dir.clone(), error))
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
        clear_member_dir(&disk, &member_dir)?;
        let wal_dir = match wal_dir {
            None => member_dir.join("wal"),
            // A log within the member's directory is renamed with that.
            Some(dir) => {
                within_member(data_dir, dir).map_or(dir.to_owned(), |it| member_dir.join(it))
            }
        };
        Ok(Staging { data_dir: data_dir.to_owned(), member_dir, wal_dir, created, _lock: lock })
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

/// The rest of a path that leads into the member's directory, however it spells the data directory.
fn within_member<'a>(data_dir: &Path, path: &'a Path) -> Option<&'a Path> {
    let data_dir = data_dir.canonicalize().ok()?;
    let is_data_dir =
        |dir: &&Path| Path::new(".").join(dir).canonicalize().is_ok_and(|it| it == data_dir);
    path.strip_prefix(path.ancestors().find(is_data_dir)?.join(MEMBER)).ok()
}

/// Fails unless a data directory is missing, or holds nothing but an interrupted restore or conversion.
fn check_unused(data_dir: &Path) -> Result<(), RestoreError> {
    match fs::read_dir(data_dir).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
        Ok(entries) if entries.iter().all(|entry| entry.file_name() == NEW) => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        _ => Err(RestoreError::DataDirInUse(data_dir.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_log_within_the_member_is_staged_with_it_and_a_second_restore_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let [real, link] = ["real", "link"].map(|name| root.path().join(name));
        fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let staging = Staging::begin_in(&link, Some(&real.join("member/log"))).unwrap();
        assert_eq!(staging.wal_dir, link.join("member.new/log"));
        assert_eq!(within_member(&link, &real.join("log")), None);
        assert!(
            Staging::begin_in(&real, None)
                .is_err_and(|it| it.to_string().contains("another restore"))
        );
        assert!(staging.member_dir.exists());
        drop(staging);
        assert_eq!(real.read_dir().unwrap().count(), 0);
    }

    /// Regression: it was deleted and created again. After a kill in between, a member started empty.
    #[test]
    fn a_repeated_restore_keeps_the_directory_that_prevents_a_start() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join(NEW);
        fs::create_dir_all(dir.join("state")).unwrap();
        fs::write(dir.join("state/segment-1"), "").unwrap();
        // While it is open, its inode is not reused.
        let before = File::open(&dir).unwrap();
        let _staging = Staging::begin_in(root.path(), None).unwrap();
        assert_eq!(dir.metadata().unwrap().ino(), before.metadata().unwrap().ino());
        assert_eq!(dir.read_dir().unwrap().count(), 0);
    }
}
