//! Checks the paths of `kvorum.service` while etcd still runs.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kvorum_disk::{Disk, RealDisk};

use super::Failure;
use super::certificates::{HIDDEN_DIRS, passes_test};
use super::etcd_service::EtcdService;
use super::plan::Plan;
use super::settings_file;
use super::systemctl::{Account, KVORUM, Unit};
use crate::config::MemberConfig;
use crate::storage::dirs::Dirs;
use crate::storage::leftovers;
use crate::storage::mounts::{Mounts, resolve};

/// The directory in which `kvorum.service` may create sockets.
const SOCKET_DIR: &str = "/run/kvorum";

/// The directories that the sandbox of `kvorum.service` makes read-only.
const READ_ONLY_DIRS: [&str; 4] = ["/usr", "/etc", "/boot", "/efi"];

/// Refuses directories and sockets that would fail after etcd has been stopped.
pub(super) fn check_paths(
    etcd: &EtcdService,
    config: &MemberConfig,
    plan: &mut Plan,
) -> Result<(), Failure> {
    let dirs = Dirs::of(config);
    let data_dir = dirs.data.display();
    let choose = format!("set KVORUM_DATA_DIR in {} to another directory", settings_file::PATH);
    if dirs.data.canonicalize().is_ok_and(|dir| dir == etcd.record.data_dir) {
        return Err(format!(
            "{} names etcd's own data directory {data_dir}, which must stay as it is: remove that line",
            settings_file::PATH
        )
        .into());
    }
    if leftovers::has_data(&dirs.data) {
        return Err(format!(
            "{data_dir} has data already. If that is from a trial, stop {KVORUM} and move {} away. If it is etcd's data, moved by \
             hand, then this etcd is outdated: run `systemctl disable --now {}`",
            dirs.member.display(),
            etcd.record.unit
        )
        .into());
    }
    leftovers::check(&dirs).map_err(|error| format!("{error}: {choose}"))?;
    if let Some(reason) = Mounts::of_process().volatility(&dirs.data)
        && !config.storage.allows_volatile_data
    {
        return Err(format!("data in {data_dir} would not last, because {reason}: {choose}").into());
    }
    let account = Unit::named(KVORUM).account()?;
    for dir in [&dirs.data].into_iter().chain(&config.storage.wal_dir) {
        if let Some(reason) = service_obstacle(dir, account) {
            return Err(format!(
                "{KVORUM} could not use {}, because {reason}: choose another directory in {}",
                dir.display(),
                settings_file::PATH
            )
            .into());
        }
    }
    let existing = resolve(&dirs.data).unwrap_or_default();
    let free_bytes = RealDisk::new().available_bytes(&existing)?;
    if free_bytes < etcd.database_bytes {
        let [free, needed] = [free_bytes, etcd.database_bytes].map(|bytes| bytes >> 20);
        return Err(format!(
            "{data_dir} has {free} MiB free, and etcd's database has {needed} MiB: {choose}"
        )
        .into());
    }
    if existing.metadata()?.dev() != etcd.record.data_dir.metadata()?.dev() {
        plan.notes.push(format!(
            "{data_dir} is on another disk than etcd's data. To avoid that, {choose} first."
        ));
    }
    if etcd.record.wal_dir.is_some() && config.storage.wal_dir.is_none() {
        plan.notes.push(format!(
            "etcd has a --wal-dir, and kvorum will keep its log in {data_dir}. To avoid that, set KVORUM_WAL_DIR in {} first.",
            settings_file::PATH
        ));
    }
    check_sockets(config)
}

fn check_sockets(config: &MemberConfig) -> Result<(), Failure> {
    match config.socket_files().iter().find(|socket| !socket.starts_with(SOCKET_DIR)) {
        Some(socket) => Err(format!(
            "{KVORUM} can create sockets only in {SOCKET_DIR}: remove {} from etcd's settings and restart etcd, and add a socket to \
             kvorum's settings afterwards",
            socket.display()
        )
        .into()),
        None => Ok(()),
    }
}

/// The reason why the service could not write to a directory that it owns.
fn service_obstacle(dir: &Path, account: Account) -> Option<String> {
    let real = resolve(dir)?;
    let mut closed = HIDDEN_DIRS.iter().chain(&READ_ONLY_DIRS);
    if let Some(closed) = closed.find(|it| dir.starts_with(it) || real.starts_with(it)) {
        return Some(format!("its sandbox protects {closed}"));
    }
    let parents = real.ancestors().skip(usize::from(dir.exists()));
    let closed = parents.filter(|parent| !passes_test(account, "-x", parent)).last()?;
    Some(format!("its user may not enter {}", closed.display()))
}
