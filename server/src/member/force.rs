//! Decides whether `--force-new-cluster` counts.

use std::io;

use kvorum_disk::{Disk, write_atomically};
use tracing::warn;

use super::dirs::Dirs;
use crate::config::MemberConfig;

/// The file that exists while every start of a member with autopilot has had the flag.
const FORCED_FILE: &str = "forced";

/// Clears the flag where it would do harm.
///
/// With autopilot it counts once. Otherwise a forgotten flag would remove a healthy quorum at the next restart, and that
/// quorum would give up its newer data to join again.
pub(super) fn check(config: &mut MemberConfig, disk: &dyn Disk, dirs: &Dirs) -> io::Result<()> {
    let (is_forced, path) = (&mut config.bootstrap.force_new_cluster, dirs.data.join(FORCED_FILE));
    match (*is_forced, disk.exists(&path)?) {
        (false, true) => disk.remove(&path)?,
        (true, true) if config.role.autopilot.is_some() => {
            *is_forced = false;
            warn!(
                path = %path.display(),
                "--force-new-cluster is ignored: with --autopilot it counts once; remove the flag, or that file to force again"
            );
        }
        (true, false) if config.role.autopilot.is_some() => write_atomically(disk, &path, &[])?,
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
    Ok(())
}
