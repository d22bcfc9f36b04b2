//! The names of all files that a member writes.
//!
//! A file in a member's directory is moved or deleted only if it is named here, or by the crate that writes it. A new kind
//! of file needs its pattern, or it outlives the identity that it belongs to.

use std::io;
use std::path::Path;

use kvorum_disk::{BallastDisk, Disk, KnownFiles, remove_if_empty};
use kvorum_machine::Layout;
use kvorum_upgrade::old_layout;

use super::formats;

/// The directory of the log in a member's directory, without `--wal-dir`.
pub(super) const DEFAULT_WAL_DIR: &str = "wal";

/// The files of the server's catalog, which is a sled database.
const CATALOG_PATTERNS: &[&str] = &[
    "catalog/db",
    "catalog/conf",
    "catalog/snap.????????????????",
    "catalog/snap.????????????????.generating",
    "catalog/blobs/#",
];

/// The files of the log in `wal_dir`, its identity first.
pub(super) fn of_log(disk: &dyn Disk, wal_dir: &Path) -> io::Result<KnownFiles> {
    KnownFiles::find(disk, wal_dir, kvorum_wal::FILE_PATTERNS)
}

/// The files of the state in either layout, and of the catalog.
pub(super) fn of_state(disk: &dyn Disk, member_dir: &Path) -> io::Result<KnownFiles> {
    let patterns = [Layout::FILE_PATTERNS, old_layout::FILE_PATTERNS, CATALOG_PATTERNS].concat();
    KnownFiles::find(disk, member_dir, &patterns)
}

/// The small files in a member's directory. Each is written by way of `NAME.tmp`.
pub(super) fn small(disk: &dyn Disk, member_dir: &Path) -> io::Result<KnownFiles> {
    let names = formats::ALL.iter().map(|(name, _)| *name).chain([BallastDisk::FILE]);
    let names: Vec<String> = names.flat_map(|name| [format!("{name}.tmp"), name.into()]).collect();
    KnownFiles::find(disk, member_dir, &names.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Deletes kvorum's files in a member's directory that nobody uses, with a log in its default directory. Durable on return.
pub fn clear_member_dir(disk: &dyn Disk, member_dir: &Path) -> io::Result<()> {
    remove_log_files(disk, &member_dir.join(DEFAULT_WAL_DIR))?;
    of_state(disk, member_dir)?.remove(disk)?;
    small(disk, member_dir)?.remove(disk)
}

/// Like [`clear_member_dir`]. The directory goes too, unless it has other files.
pub fn remove_member_files(disk: &dyn Disk, member_dir: &Path) -> io::Result<()> {
    clear_member_dir(disk, member_dir)?;
    remove_if_empty(disk, member_dir)
}

/// Deletes a log that nobody uses. Its directory goes too, unless it has other files. Durable on return.
pub fn remove_log_files(disk: &dyn Disk, wal_dir: &Path) -> io::Result<()> {
    of_log(disk, wal_dir)?.remove(disk)?;
    remove_if_empty(disk, wal_dir)
}
