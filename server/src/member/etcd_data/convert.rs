//! The steps that every conversion of an etcd's data takes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_consensus::{Bootstrap, BootstrapError, clear_member_dir, remove_log_files};
use kvorum_disk::{Disk, is_out_of_space};
use kvorum_etcd_data::{DataError, EtcdData, ReadOptions, database_in};
use kvorum_machine::InitialState;

use super::NEW;
use super::lock::DatabaseLock;
use crate::member::restore::NewMember;

/// Opens the data of an etcd, and keeps that etcd from being started meanwhile.
pub(crate) fn open(
    disk: Arc<dyn Disk>,
    from: &Path,
    options: &ReadOptions<'_>,
) -> Result<(EtcdData, DatabaseLock), String> {
    let database = database_in(&*disk, from).ok().flatten();
    let database: PathBuf = database.unwrap_or_else(|| from.to_owned());
    let guard = DatabaseLock::take(&database).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => {
            format!("{}: an etcd is running on this data: stop it first", from.display())
        }
        _ => format!("{}: {error}", from.display()),
    })?;
    let data = EtcdData::open_with(disk, from, options).map_err(|error| match error {
        DataError::Digest { .. } => format!(
            "{error}. `etcdutl hashkv FILE` changes a file in this way; --skip-hash-check accepts it"
        ),
        error => error.to_string(),
    })?;
    Ok((data, guard))
}

/// Writes the files of the new member, durably, to a directory beside its final one.
pub(crate) fn convert(
    disk: &Arc<dyn Disk>,
    source: &dyn InitialState,
    data_dir: &Path,
    bootstrap: Bootstrap,
) -> Result<(), BootstrapError> {
    convert_with_log(disk, source, data_dir, None, bootstrap)
}

/// Like [`convert`]. With `new_log` the log goes to that directory, in place of an earlier one.
pub(crate) fn convert_with_log(
    disk: &Arc<dyn Disk>,
    source: &dyn InitialState,
    data_dir: &Path,
    new_log: Option<&Path>,
    bootstrap: Bootstrap,
) -> Result<(), BootstrapError> {
    let new = data_dir.join(NEW);
    let new_log = new_log.map_or_else(|| new.join("wal"), Path::to_owned);
    remove_log_files(&**disk, &new_log)?;
    clear_member_dir(&**disk, &new)?;
    disk.create_dir_all(&new)?;
    let wal = Default::default();
    NewMember { disk: disk.clone(), member_dir: &new, wal_dir: &new_log, wal, bootstrap }
        .create(source)
}

/// The text of a failed conversion. A full disk is named as such.
pub(crate) fn describe(error: &BootstrapError, data_dir: &Path) -> String {
    let is_full = match error {
        BootstrapError::Write(error) => is_out_of_space(error.kind()),
        BootstrapError::Checkpoint(error) => error.is_out_of_space(),
        BootstrapError::Log(kvorum_wal::OpenError::Io { source, .. }) => {
            is_out_of_space(source.kind())
        }
        BootstrapError::Log(_) | BootstrapError::NotAMember => false,
    };
    match is_full {
        true => format!(
            "the disk of {} is full: free some space, or choose another --data-dir, and run this again ({error})",
            data_dir.display()
        ),
        false => error.to_string(),
    }
}

/// Numbers that identify the data: equal for members that hold the same, and for copies of one backup.
pub(crate) fn marks(data: &EtcdData) -> Result<Vec<u64>, String> {
    let content = match data.digest().as_ref().and_then(|digest| digest.first_chunk()) {
        Some(digest) => u64::from_le_bytes(*digest),
        None => data.fingerprint().map_err(|error| error.to_string())?,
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
