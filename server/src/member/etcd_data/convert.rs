//! The steps that every conversion of an etcd's data takes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_consensus::{Bootstrap, bootstrap_member, clear_member_dir, remove_log_files};
use kvorum_disk::Disk;
use kvorum_etcd_data::{DataError, EtcdData, ReadOptions, database_in};
use kvorum_machine::InitialState;

use super::NEW;
use super::lock::DatabaseLock;
use crate::member::restore::RestoreError;

/// Opens the data of an etcd, and keeps that etcd from being started meanwhile.
pub(crate) fn open(
    disk: Arc<dyn Disk>,
    from: &Path,
    options: &ReadOptions<'_>,
) -> Result<(EtcdData, DatabaseLock), RestoreError> {
    let database = database_in(&*disk, from).ok().flatten();
    let database: PathBuf = database.unwrap_or_else(|| from.to_owned());
    let guard = DatabaseLock::take(&database).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => RestoreError::EtcdRunning(from.to_owned()),
        _ => RestoreError::Io(from.to_owned(), error),
    })?;
    let data = EtcdData::open_with(disk, from, options).map_err(|error| match error {
        DataError::Digest { .. } => RestoreError::WrongDigest(error),
        error => error.into(),
    })?;
    Ok((data, guard))
}

/// Writes the files of the new member, durably, to a directory beside its final one. With `new_log` the log goes there.
pub(crate) fn convert(
    disk: &Arc<dyn Disk>,
    source: &dyn InitialState,
    data_dir: &Path,
    new_log: Option<&Path>,
    bootstrap: Bootstrap,
) -> Result<(), RestoreError> {
    let new = data_dir.join(NEW);
    let new_log = new_log.map_or_else(|| new.join("wal"), Path::to_owned);
    let write = || {
        // An interrupted conversion may have left files.
        remove_log_files(&**disk, &new_log)?;
        clear_member_dir(&**disk, &new)?;
        disk.create_dir_all(&new)?;
        bootstrap_member(disk.clone(), &new, &new_log, Default::default(), source, bootstrap)
    };
    write().map_err(|error| RestoreError::of_bootstrap(error, data_dir))
}

/// Numbers that identify the data: equal for members that hold the same, and for copies of one backup.
pub(crate) fn marks(data: &EtcdData) -> Result<Vec<u64>, RestoreError> {
    let content = match data.digest().as_ref().and_then(|digest| digest.first_chunk()) {
        Some(digest) => u64::from_le_bytes(*digest),
        None => data.fingerprint()?,
    };
    Ok(vec![
        content,
        data.revision().cast_unsigned(),
        data.compact_revision().cast_unsigned(),
        data.leases().len() as u64,
    ])
}

/// The value of `--initial-cluster` for members with these peer URLs.
pub(crate) fn members_flag<'a>(members: impl Iterator<Item = (&'a str, Vec<String>)>) -> String {
    let pairs =
        members.flat_map(|(name, urls)| urls.into_iter().map(move |url| format!("{name}={url}")));
    pairs.collect::<Vec<_>>().join(",")
}
