//! The entries that may lie in the directories of a member that a command is about to create.
//!
//! A restore or a conversion refuses a directory with data, or with files of somebody else: its path may be a mistake. It accepts
//! a freshly formatted disk, and the files that remain when an operator has removed `member`, or when a start has failed.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use kvorum_consensus::{has_member_data, remove_member_files};
use kvorum_disk::{Disk, KnownFiles, RealDisk};
use kvorum_etcd_data::database_in;
use kvorum_machine::RESTORED_AT;

use super::dirs::{Dirs, LOCK, MEMBER, NEW, RETAINED, free_name};
use super::restore::RestoreError;

/// The entries that a file system makes by itself.
const OF_FILE_SYSTEMS: [&str; 3] = ["lost+found", ".snapshot", ".zfs"];

/// The beginnings of the names of kvorum's files that mean nothing to a new member. They stay.
const HARMLESS: [&str; 7] =
    [LOCK, "member.", "kvorum.", "heap.settings", "fixtures", "migrate.sock", "etcd-backup.db"];

/// The files that describe an earlier member, and would mislead a new one. They are deleted, so only their exact names count.
const MISLEADING: [&str; 3] = ["forced", "followed-etcd", "upstream"];

/// True if a data directory has the data of a kvorum or of an etcd.
pub(crate) fn has_data(data_dir: &Path) -> bool {
    let disk = RealDisk::new();
    !matches!(database_in(&disk, data_dir), Ok(None))
        || (data_dir.join(MEMBER).exists() && has_member_data(&disk, &data_dir.join(MEMBER)))
}

/// Fails unless a new member may be written to these directories. Changes nothing.
pub(crate) fn check(dirs: &Dirs) -> Result<(), RestoreError> {
    let is_allowed = |name: &str| {
        name == MEMBER || is_misleading(name) || dirs.wal.starts_with(dirs.data.join(name))
    };
    if !has_only_leftovers(&dirs.data, is_allowed) || has_data(&dirs.data) {
        return Err(RestoreError::DataDirInUse(dirs.data.clone()));
    }
    let is_separate = !dirs.wal.starts_with(&dirs.member);
    if is_separate && !is_log_dir_free(dirs) {
        return Err(RestoreError::WalDirExists(dirs.wal.clone()));
    }
    Ok(())
}

/// Removes the leftovers that stand in a new member's way. The caller has passed [`check`], and keeps members out. Durable on return.
pub(crate) fn clear(dirs: &Dirs) -> io::Result<()> {
    let disk = RealDisk::new();
    // A start would take `member.new` beside `member.etcd` for a finished conversion.
    let original = dirs.data.join(RETAINED);
    if disk.exists(&original)? {
        disk.rename(&original, &free_name(&disk, &original)?)?;
    }
    KnownFiles::find(&disk, &dirs.wal, kvorum_wal::FILE_PATTERNS)?.remove(&disk)?;
    remove_member_files(&disk, &dirs.member)?;
    if disk.exists(&dirs.member)? {
        return Err(io::Error::other(format!("{MEMBER} has files that are not kvorum's")));
    }
    let names = disk.list(&dirs.data)?.into_iter();
    names.filter(|name| is_misleading(name)).try_for_each(|name| disk.remove(&dirs.data.join(name)))
}

fn is_misleading(name: &str) -> bool {
    MISLEADING.contains(&name.strip_suffix(".tmp").unwrap_or(name))
}

/// True if the directory has no log, an unused one, or the log of an interrupted restore into this data directory.
fn is_log_dir_free(dirs: &Dirs) -> bool {
    let disk = RealDisk::new();
    let Ok(log) = KnownFiles::find(&disk, &dirs.wal, kvorum_wal::FILE_PATTERNS) else {
        return false;
    };
    let is_of_log = |name: &str| log.files().iter().any(|file| file == Path::new(name));
    let is_interrupted = || dirs.data.join(NEW).exists() && is_log_just_created(&dirs.wal);
    has_only_leftovers(&dirs.wal, is_of_log)
        && (log.files().is_empty()
            || kvorum_wal::has_records(&disk, &dirs.wal).is_ok_and(|has_records| !has_records)
            || is_interrupted())
}

/// True if a restore or a conversion has written the log, and no leader has added to it since.
pub(crate) fn is_log_just_created(wal_dir: &Path) -> bool {
    kvorum_wal::inspect::verify(&RealDisk::new(), wal_dir)
        .is_ok_and(|log| log.entries == 0 && log.purged == Some(RESTORED_AT))
}

/// True if a directory is missing, or has only harmless entries and those that `is_allowed` accepts.
fn has_only_leftovers(dir: &Path, is_allowed: impl Fn(&str) -> bool) -> bool {
    let is_leftover = |name: &str| {
        OF_FILE_SYSTEMS.contains(&name)
            || HARMLESS.iter().any(|prefix| name.starts_with(prefix))
            || is_allowed(name)
    };
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.all(|entry| {
            entry.is_ok_and(|entry| is_leftover(&entry.file_name().to_string_lossy()))
        }),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}
