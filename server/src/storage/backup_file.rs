//! Saves a backup that a command has made from the directories of a stopped member.

use std::io;
use std::path::Path;

use kvorum_disk::{Disk, OpenMode, RealDisk};
use kvorum_machine::Backup;

/// The bytes of the backup that are written at a time.
const WRITE_BYTES: usize = 1 << 20;

/// Writes the backup to `temporary`, and renames it to `path` once it is durable.
pub(crate) fn write_backup(
    disk: &RealDisk,
    backup: &mut Backup,
    temporary: &Path,
    path: &Path,
) -> io::Result<()> {
    let file = disk.open(temporary, OpenMode::Create)?;
    let mut offset = 0;
    while offset < backup.bytes() {
        let chunk = backup.read_at(offset, WRITE_BYTES).map_err(io::Error::other)?;
        file.write_all_at(offset, &[&chunk])?;
        offset += chunk.len() as u64;
    }
    file.sync_data()?;
    disk.rename(temporary, path)
}
