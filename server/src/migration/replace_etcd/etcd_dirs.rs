//! Gives restored data its place in etcd's directories, which may be mount points. etcd's old data stays beside it.

use std::io;
use std::path::Path;

use kvorum_disk::{Disk, OpenMode, RealDisk, write_atomically};

use super::Failure;
use super::record::Record;
use crate::storage::dirs::{MEMBER, free_name};
use crate::storage::permissions::give_to_owner_of;

/// The name of etcd's data from before the replacement, in its data directory and in the directory of its log.
const SET_ASIDE: &str = "member.before-kvorum";

/// Creates the directories of an etcd whose package was purged and installed again.
pub(super) fn create_missing(record: &Record) -> Result<(), Failure> {
    for dir in [&record.data_dir].into_iter().chain(&record.wal_dir).filter(|dir| !dir.exists()) {
        record.unit().account()?.give_dir(dir)?;
    }
    Ok(())
}

/// Replaces etcd's data by that in the data directory `restored`, on the same disk. Durable on return.
pub(super) fn put_in_place(record: &Record, restored: &Path) -> Result<(), Failure> {
    let disk = RealDisk::new();
    let new = restored.join(MEMBER);
    if let Some(wal_dir) = &record.wal_dir {
        replace_log(wal_dir, &new.join("wal"))?;
    }
    // etcd's tools do not sync all that they write.
    for dir in [new.join("snap"), new.join("wal")].iter().filter(|dir| dir.exists()) {
        for name in disk.list(dir)? {
            disk.open(&dir.join(name), OpenMode::Write)?.sync_data()?;
        }
        disk.sync_dir(dir)?;
    }
    disk.sync_dir(&new)?;
    give_to_owner_of(&record.data_dir, &new)?;
    let member = record.data_dir.join(MEMBER);
    if member.exists() {
        disk.rename(&member, &free_name(&disk, &record.data_dir.join(SET_ASIDE))?)?;
    }
    Ok(disk.rename(&new, &member)?)
}

/// Moves the restored log to etcd's `--wal-dir`, which may be on another disk.
fn replace_log(wal_dir: &Path, restored: &Path) -> Result<(), Failure> {
    let disk = RealDisk::new();
    let segments = |dir: &Path| -> io::Result<Vec<String>> {
        Ok(disk.list(dir)?.into_iter().filter(|name| name.ends_with(".wal")).collect())
    };
    let aside = free_name(&disk, &wal_dir.join(SET_ASIDE))?;
    disk.create_dir_all(&aside)?;
    for name in segments(wal_dir)? {
        disk.rename(&wal_dir.join(&name), &aside.join(&name))?;
    }
    for name in segments(restored)? {
        // A restored log is one segment of 64 MB.
        let source = disk.open(&restored.join(&name), OpenMode::Read)?;
        let mut content = vec![0; usize::try_from(source.len()?)?];
        source.read_at(0, &mut content)?;
        write_atomically(&disk, &wal_dir.join(&name), &[&content])?;
        give_to_owner_of(wal_dir, &wal_dir.join(&name))?;
    }
    Ok(disk.remove_dir_all(restored)?)
}
