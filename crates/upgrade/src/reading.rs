//! Reads a directory of either layout without changing it: before a conversion, and for `inspect` and `salvage`.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_disk::Disk;
use kvorum_machine::salvage::{ReadableLog, SalvageError, Salvaged};
use kvorum_machine::{Checkpoints, LogEvidence, OpenError};
use kvorum_types::ClusterId;

use crate::old_layout;

/// The facts about a member's log that its state proves, in either layout.
pub fn log_evidence(disk: &dyn Disk, member_dir: &Path) -> Result<LogEvidence, OpenError> {
    LogEvidence::read(disk, member_dir, &old_layout::checkpoints(disk, member_dir)?)
}

/// The Raft memberships in the member's `checkpoints` and in those of the old layout, as far as they can be read; newest last.
pub fn memberships(disk: &dyn Disk, member_dir: &Path, checkpoints: &Checkpoints) -> Vec<Bytes> {
    checkpoints.memberships(&old_layout::checkpoints(disk, member_dir).unwrap_or_default())
}

/// The newest state that verifies, from either layout and what is left of the log. `scratch` is an empty directory, which must stay
/// until the backup has been read.
pub fn salvage(
    disk: Arc<dyn Disk>,
    member_dir: &Path,
    scratch: &Path,
    cluster: ClusterId,
    log: &mut impl ReadableLog,
) -> Result<Salvaged, SalvageError> {
    let checkpoints = old_layout::checkpoints(&*disk, member_dir)?;
    kvorum_machine::salvage::salvage(disk, (member_dir, scratch), &checkpoints, cluster, log)
}
