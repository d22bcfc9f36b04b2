//! Decides whether `--force-new-cluster` takes effect.
//!
//! With autopilot it applies once. Otherwise a forgotten flag would remove a healthy quorum at the next restart, and that
//! quorum would discard its newer data to join again.

use std::io;
use std::path::PathBuf;

use kvorum_disk::{Disk, write_atomically};
use tracing::warn;

use super::dirs::Dirs;
use crate::config::MemberConfig;

/// The file that exists while every start of a member with autopilot has had the flag.
const FORCED_FILE: &str = "forced";

/// The flag of a member with autopilot, at the first start that has it.
pub(super) struct FirstUse {
    path: PathBuf,
}

impl FirstUse {
    /// Makes later starts ignore the flag. Call it once the member is open, and before it answers a peer: a start that
    /// fails earlier has forced nothing, and one that is killed here is repeated while the member is still alone.
    pub(super) fn record(self, disk: &dyn Disk) -> io::Result<()> {
        write_atomically(disk, &self.path, &[])
    }
}

/// Clears the flag where it would do harm.
pub(super) fn check(
    config: &mut MemberConfig,
    disk: &dyn Disk,
    dirs: &Dirs,
) -> io::Result<Option<FirstUse>> {
    let is_forced = &mut config.bootstrap.force_new_cluster;
    let path = dirs.data.join(FORCED_FILE);
    let mut first_use = None;
    match (*is_forced, disk.exists(&path)?) {
        // A start without the flag re-arms it for the next disaster.
        (false, true) => disk.remove(&path)?,
        (true, true) if config.role.autopilot.is_some() => {
            *is_forced = false;
            warn!(
                path = %path.display(),
                "--force-new-cluster is ignored: with --autopilot it counts once; remove the flag, or that file to force again"
            );
        }
        (true, false) if config.role.autopilot.is_some() => first_use = Some(FirstUse { path }),
        _ => {}
    }
    // As in etcd. The start reports a log that cannot be read.
    if *is_forced && kvorum_wal::is_unused(disk, &dirs.wal).unwrap_or(false) {
        *is_forced = false;
        warn!(
            data_dir = %dirs.data.display(),
            "--force-new-cluster is ignored: this member has no data; remove the flag, or the next start removes all \
             other members"
        );
    }
    Ok(first_use)
}
