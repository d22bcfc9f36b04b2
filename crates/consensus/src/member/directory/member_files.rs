//! The names of all files that a member writes.
//!
//! A file in a member's directory is moved or deleted only if it is named here, or by the crate that writes it. A new kind
//! of file needs its pattern, or it outlives the identity that it belongs to.

use std::io;
use std::path::Path;

use kvorum_disk::{BallastDisk, Disk, KnownFiles, remove_if_empty};
use kvorum_machine::{Layout, old_layout};

use crate::membership::admission::old_copy;
use crate::membership::autopilot::known_urls;
use crate::membership::witness::seen_file;
use crate::membership::{forced_peers, removal};
use crate::snapshots::replace;

/// The directory of the log in a member's directory, without `--wal-dir`.
pub(super) const DEFAULT_WAL_DIR: &str = "wal";

/// The file with the peer list given to a joining member.
pub(super) const JOINED: &str = "joined";

/// The file with the id that a newcomer has drawn, in hexadecimal.
pub(super) const ID: &str = "id";

/// The file that says why the data cannot be used, where a start would not find that out again.
pub(super) const UNUSABLE: &str = "unusable";

/// The file with the members with data that a newcomer has heard of.
pub(super) const HOLDERS: &str = "holders";

/// The file that exists while the directories are written from a backup.
pub(super) const RESTORING: &str = "restoring";

/// The file that says where the log was last opened.
pub(super) const WAL_LOCATION: &str = "wal-location";

/// The files directly in a member's directory. Each is written by way of `NAME.tmp`.
const SMALL_FILES: &[&str] = &[
    "starts",
    JOINED,
    removal::MARKER,
    forced_peers::FILE,
    BallastDisk::FILE,
    replace::LAST_MEMBERS,
    old_copy::FILE,
    known_urls::FILE,
    seen_file::FILE,
    WAL_LOCATION,
    HOLDERS,
    UNUSABLE,
    ID,
    RESTORING,
];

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

/// The small files in a member's directory.
pub(super) fn small(disk: &dyn Disk, member_dir: &Path) -> io::Result<KnownFiles> {
    let temporary: Vec<String> = SMALL_FILES.iter().map(|name| format!("{name}.tmp")).collect();
    let names = temporary.iter().map(String::as_str).chain(SMALL_FILES.iter().copied());
    KnownFiles::find(disk, member_dir, &names.collect::<Vec<_>>())
}

/// Deletes kvorum's files in a member's directory that nobody uses, with a log in its default place. Durable on return.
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
