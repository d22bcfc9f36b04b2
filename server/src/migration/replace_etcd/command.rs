//! The checks that both directions begin with.

use std::path::Path;

use kvorum_disk::{Disk, RealDisk};

use super::Failure;
use super::settings::ReplaceEtcdSettings;
use super::systemctl::{KVORUM, Unit};
use super::{back, forward};

/// Keeps a second run of the command out.
const LOCK: &str = "/run/kvorum-replace-etcd.lock";

/// Runs the subcommand. The plan and the steps go to standard output.
pub(crate) async fn run(settings: &ReplaceEtcdSettings) -> Result<(), Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err("this command stops and starts services: run it as root, with sudo".into());
    }
    if Unit::named(KVORUM).property("LoadState")? != "loaded" {
        return Err(
            format!("{KVORUM} is missing or masked: install kvorum's Debian package").into()
        );
    }
    let locked = RealDisk::new().lock(Path::new(LOCK));
    let _lock = locked.map_err(|error| format!("is this command running already? {error}"))?;
    if settings.is_back { back::run(settings).await } else { forward::run(settings).await }
}
