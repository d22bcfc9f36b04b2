//! Finds the files of a backup: the full one, and its increments.
//!
//! Each increment names the backup that it continues by that one's digest. A file that is not given is looked for in the
//! directories of those that are.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kvorum_disk::Disk;
use kvorum_machine::{BackupDigest, BackupLabel, NamedBase};

use crate::cli::process::Failure;
use crate::migration::etcd_data;

/// The files of one backup.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct BackupFiles {
    /// The full backup first, then each increment after its base. Empty if `last` is a full backup.
    pub(crate) earlier: Vec<PathBuf>,
    /// The newest file.
    pub(crate) last: PathBuf,
}

impl BackupFiles {
    /// Finds all files of the backup that consists of the given ones, in any order, and of those that they need.
    pub(crate) fn find(disk: &dyn Disk, given: &[PathBuf]) -> Result<BackupFiles, Failure> {
        let mut labels = Vec::with_capacity(given.len());
        for path in given {
            match BackupLabel::read(disk, path) {
                Ok(label) => labels.push(label),
                // The one who verifies the file says what is wrong with it.
                Err(_) if given.len() == 1 => {
                    return Ok(BackupFiles { earlier: Vec::new(), last: path.clone() });
                }
                Err(_) if etcd_data::is_database(disk, path) => {
                    let path = path.display();
                    return Err(
                        format!("{path} is in etcd's format, which has no increments").into()
                    );
                }
                Err(error) => return Err(error.into()),
            }
        }
        let bases: BTreeSet<BackupDigest> =
            labels.iter().filter_map(|label| Some(label.base?.digest)).collect();
        let is_last = |label: &&BackupLabel| label.digest.is_none_or(|own| !bases.contains(&own));
        let last = labels.iter().filter(is_last).max_by_key(|label| label.revision);
        let last = last.ok_or("the files name each other as their base: they are corrupt")?;
        let files = BackupFiles { earlier: earlier(disk, &labels, last)?, last: last.path.clone() };
        let is_foreign = |path: &&PathBuf| **path != files.last && !files.earlier.contains(path);
        match given.iter().find(is_foreign) {
            Some(path) => {
                let path = path.display();
                let last = files.last.display();
                Err(format!("{path} is no part of the backup that ends with {last}").into())
            }
            None => Ok(files),
        }
    }

    /// All files, the full backup first.
    pub(crate) fn all(&self) -> Vec<&Path> {
        self.earlier.iter().chain([&self.last]).map(PathBuf::as_path).collect()
    }
}

/// The files before `last`, the full backup first.
fn earlier(
    disk: &dyn Disk,
    given: &[BackupLabel],
    last: &BackupLabel,
) -> Result<Vec<PathBuf>, Failure> {
    let digests = |label: &BackupLabel| Some((label.digest?, label.clone()));
    let mut known: BTreeMap<BackupDigest, BackupLabel> = given.iter().filter_map(digests).collect();
    let mut is_complete = false;
    let mut files = Vec::new();
    let mut at = last.clone();
    while let Some(base) = at.base {
        if !known.contains_key(&base.digest) && !std::mem::replace(&mut is_complete, true) {
            let beside = directories(given).into_iter().flat_map(|dir| labels_in(disk, &dir));
            for (digest, label) in beside {
                known.entry(digest).or_insert(label);
            }
        }
        // Each is taken out, so files that name each other come to an end too.
        let before = known.remove(&base.digest).ok_or_else(|| missing(&at, &base, given))?;
        files.push(before.path.clone());
        at = before;
    }
    files.reverse();
    Ok(files)
}

fn missing(increment: &BackupLabel, base: &NamedBase, given: &[BackupLabel]) -> String {
    let digest: String = base.digest.iter().map(|byte| format!("{byte:02x}")).collect();
    let dirs: Vec<String> =
        directories(given).iter().map(|dir| dir.display().to_string()).collect();
    format!(
        "{} continues a backup that is missing: it is at revision {}, and its last 32 bytes are {digest}; it is neither \
         given nor in {}",
        increment.path.display(),
        base.revision,
        dirs.join(", ")
    )
}

/// The directories of the given files.
fn directories(given: &[BackupLabel]) -> BTreeSet<PathBuf> {
    let parent = |label: &BackupLabel| match label.path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    };
    given.iter().map(parent).collect()
}

/// The backups in a directory. Anything else in it is passed over.
fn labels_in(disk: &dyn Disk, dir: &Path) -> Vec<(BackupDigest, BackupLabel)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    // To open a named pipe would wait for its writer.
    let files = paths.filter(|path| fs::metadata(path).is_ok_and(|found| found.is_file()));
    let labels = files.filter_map(|path| BackupLabel::read(disk, &path).ok());
    labels.filter_map(|label| Some((label.digest?, label))).collect()
}

/// Checks that a path can be that of a backup.
pub(super) fn check(command: &str, path: &Path) -> Result<(), Failure> {
    let reason = match fs::metadata(path) {
        Ok(found) if found.is_dir() => "is a directory".to_owned(),
        Ok(_) => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => "does not exist".to_owned(),
        Err(error) => format!("cannot be read: {error}"),
    };
    Err(format!("snapshot {command} needs a backup file, but {} {reason}", path.display()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_is_no_file_is_named_with_its_reason() {
        let check = |command, path| check(command, path).map_err(|error| error.to_string());
        let refused =
            |reason: &str| Err(format!("snapshot status needs a backup file, but {reason}"));
        assert_eq!(check("status", Path::new("/")), refused("/ is a directory"));
        assert_eq!(check("status", Path::new("/none")), refused("/none does not exist"));
        assert_eq!(check("status", Path::new("/dev/null")), Ok(()));
    }
}
