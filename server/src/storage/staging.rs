//! The directory in which a restore or an offline migration writes its member.
//!
//! It is `member.new` from the first step on, and becomes `member` with the last. No member starts beside it, so an
//! interrupted restore never serves an empty store, and the same command can be repeated.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_consensus::{Bootstrap, bootstrap_member, clear_member_dir};
use kvorum_disk::{Disk, DiskLock, FileLock, RealDisk};
use kvorum_machine::InitialState;

use crate::config::MemberConfig;
use crate::storage::dirs::{Dirs, LOCK, MEMBER, NEW};
use crate::storage::leftovers;
use crate::storage::permissions::give_to_owner_of;
use crate::storage::restore::RestoreError;

type LastStep = Box<dyn FnOnce() -> io::Result<()> + Send + Sync>;

/// The directories of an unfinished restore.
pub(crate) struct Staging {
    pub(crate) member_dir: PathBuf,
    data_dir: PathBuf,
    wal_dir: PathBuf,
    /// The directories that this restore has created, the innermost first. A refused restore leaves none behind.
    created: Vec<PathBuf>,
    /// Runs once the member's files are complete. The member may start only if it succeeds.
    last_step: Option<LastStep>,
    /// Keeps a second restore out of the data directory. None if the file system cannot lock a directory.
    _lock: Option<FileLock>,
    _member_locks: Vec<Box<dyn DiskLock>>,
}

impl Staging {
    /// Fails unless the data directory is empty, or holds only [`leftovers`]. An interrupted restore is deleted.
    pub(crate) fn begin(config: &MemberConfig) -> Result<Staging, RestoreError> {
        let storage = &config.storage;
        Staging::begin_in(&storage.data_dir, storage.wal_dir.as_deref())
    }

    /// Like [`Staging::begin`]. Without `wal_dir`, the log is in the data directory.
    pub(crate) fn begin_in(
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<Staging, RestoreError> {
        let dirs = Dirs::at(data_dir, wal_dir);
        let unwritable = |error| RestoreError::Unwritable(data_dir.to_owned(), error);
        // A refusal names the data, and not the lock of the member that runs on it.
        let member_locks = lock_out_members(&dirs);
        leftovers::check(&dirs)?;
        Staging::create(&dirs, member_locks.map_err(unwritable)?).map_err(unwritable)
    }

    /// Adds a step that must not happen if the restore fails, and without which the member must not start.
    pub(crate) fn end_with(
        &mut self,
        step: impl FnOnce() -> io::Result<()> + Send + Sync + 'static,
    ) {
        self.last_step = Some(Box::new(step));
    }

    /// Writes the member, and lets it start. Durable on return.
    pub(crate) fn finish(
        mut self,
        state: &dyn InitialState,
        bootstrap: Bootstrap,
    ) -> Result<(), RestoreError> {
        let last_step = self.last_step.take();
        let Staging { data_dir, member_dir, wal_dir, .. } = &self;
        let disk = Arc::new(RealDisk::new());
        bootstrap_member(disk.clone(), member_dir, wal_dir, Default::default(), state, bootstrap)
            .map_err(|error| RestoreError::of_bootstrap(error, data_dir))?;
        for (dir, written) in [(data_dir, member_dir), (wal_dir, wal_dir)] {
            // Root may lack the right to do so, on NFS for example. The start then names the files.
            let _ = give_to_owner_of(dir, written);
        }
        let stepped = last_step.map_or(Ok(()), |step| step());
        let renamed = stepped.and_then(|()| disk.rename(member_dir, &data_dir.join(MEMBER)));
        renamed.map_err(|error| RestoreError::Io(data_dir.clone(), error))
    }

    fn create(dirs: &Dirs, member_locks: Vec<Box<dyn DiskLock>>) -> io::Result<Staging> {
        let disk = RealDisk::new();
        let data_dir = &dirs.data;
        let member_dir = data_dir.join(NEW);
        let mut created = vec![member_dir.clone(), data_dir.to_owned()];
        created.retain(|dir| !dir.exists());
        disk.create_dir_all(data_dir)?;
        let lock = match FileLock::try_exclusive(File::open(data_dir)?) {
            Ok(lock) => Some(lock),
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("another restore is running there"));
            }
            // Some network file systems cannot lock a directory, which is no reason to refuse a restore.
            Err(TryLockError::Error(_)) => None,
        };
        leftovers::clear(dirs)?;
        disk.create_dir_all(&member_dir)?;
        clear_member_dir(&disk, &member_dir)?;
        // A log within the member's directory is renamed with that.
        let wal_dir =
            within_member(data_dir, &dirs.wal).map_or(dirs.wal.clone(), |it| member_dir.join(it));
        Ok(Staging {
            data_dir: data_dir.to_owned(),
            member_dir,
            wal_dir,
            created,
            last_step: None,
            _lock: lock,
            _member_locks: member_locks,
        })
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // The log is written first. From then on the directory has to keep a member from starting.
        if matches!(kvorum_wal::identity(&RealDisk::new(), &self.wal_dir), Ok(None)) {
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

/// Keeps members out of the directories, and refuses one that runs there. Without a lock file, no member has run there.
fn lock_out_members(dirs: &Dirs) -> io::Result<Vec<Box<dyn DiskLock>>> {
    let mut files = vec![dirs.data.join(LOCK), dirs.wal.join(LOCK)];
    files.retain(|file| file.exists());
    files.iter().map(|file| RealDisk::new().lock(file).map_err(io::Error::other)).collect()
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
