//! The steps that every conversion of an etcd's data takes: lock the database, open it, compare its members with the flags, convert.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_consensus::{Bootstrap, bootstrap_member, clear_member_dir, remove_log_files};
use kvorum_disk::{Disk, FileLock};
use kvorum_etcd_data::{DataError, EtcdData, ReadOptions, database_in};
use kvorum_machine::InitialState;

use crate::config::InitialCluster;
use crate::storage::dirs::NEW;
use crate::storage::restore::RestoreError;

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

/// The lock of an etcd's database, held until it is dropped. A running etcd holds it, and no etcd starts while it is held here.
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

/// The peer URLs that only one side has, each side as a value of `--initial-cluster`.
///
/// Like etcd, a member that starts on existing data goes by that data. The flag is often out of date: kubeadm leaves in each
/// manifest the members from when that node joined.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Difference {
    pub(crate) only_in_data: String,
    pub(crate) only_in_flag: String,
}

/// Compares by peer URL, since a member that has never started has no name. None if both sides are equal, or if the flag
/// names no member.
pub(crate) fn compare_members(data: &EtcdData, flag: &InitialCluster) -> Option<Difference> {
    let members = data.members().values();
    let in_data: Vec<(&str, &str)> = members
        .flat_map(|member| member.peer_urls.iter().map(|url| (member.name.as_str(), url.as_str())))
        .collect();
    let in_flag: Vec<(&str, &str)> = flag
        .members()
        .flat_map(|(name, urls)| urls.iter().map(move |url| (name, url.as_str())))
        .collect();
    let only_in_data = without(&in_data, &in_flag);
    let only_in_flag = without(&in_flag, &in_data);
    let is_equal = only_in_data.is_empty() && only_in_flag.is_empty();
    (!is_equal && !in_flag.is_empty()).then_some(Difference { only_in_data, only_in_flag })
}

/// Formats the pairs of name and URL whose URL is not among `others`.
fn without(pairs: &[(&str, &str)], others: &[(&str, &str)]) -> String {
    let urls: BTreeSet<&str> = others.iter().map(|(_, url)| *url).collect();
    let rest = pairs.iter().filter(|(_, url)| !urls.contains(url));
    let mut rest: Vec<String> = rest.map(|(name, url)| format!("{name}={url}")).collect();
    rest.sort_unstable();
    rest.join(",")
}
