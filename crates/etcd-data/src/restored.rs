//! Recognises a data directory that `etcdutl snapshot restore` has made, and in which no etcd has served.
//!
//! A restore writes one entry for each member, and a snapshot at the last of them. An etcd that bootstraps writes the same
//! entries without that snapshot, and the first leader of either appends an entry of another kind.

use std::path::Path;

use kvorum_disk::Disk;

use crate::error::DataError;
use crate::frames::{Frame, Frames};
use crate::log::{Outline, files_from};

/// True if the log in this directory is as a restore leaves it. Reads only the first records of any other log.
pub fn is_just_restored(disk: &dyn Disk, log_dir: &Path) -> Result<bool, DataError> {
    let files = files_from(disk, log_dir, 0)?;
    let [file] = files.as_slice() else { return Ok(false) };
    let mut frames = Frames::open(disk, file, None)?;
    let mut last = 0_u64;
    let mut snapshot = 0;
    while let Frame::Record(record, _) = frames.next(true)? {
        match Outline::of(&record) {
            Some(Outline::MemberChange { term: 1, index }) if index == last.saturating_add(1) => {
                last = index;
            }
            Some(Outline::Snapshot { index }) => snapshot = index,
            Some(Outline::NoEntry) => {}
            Some(Outline::MemberChange { .. } | Outline::OtherEntry) | None => return Ok(false),
        }
    }
    Ok(last > 0 && snapshot == last)
}
