//! Creates the first member of a new cluster from `--restore-from`.

use std::path::Path;
use std::sync::Arc;

use kvorum_backup::{Choice, Error, Executor, Selection, Target, fetch, utc};
use kvorum_consensus::{Founding, Identity, found};
use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::EtcdData;
use kvorum_machine::{
    BackupChain, BackupCheck, CheckpointError, InitialBlocks, InitialLease, InitialState,
};
use tokio::task::spawn_blocking;
use tracing::info;

use crate::member::dirs::Dirs;
use crate::member::etcd_data;
use crate::member::spec::MemberSpec;

/// More revisions than the old cluster can have made after its last backup. Kubernetes' caches depend on that.
const BUMP_REVISION: u64 = 1_000_000_000;

struct CancelOnDrop(Executor);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

pub(in crate::member) async fn run(
    spec: &MemberSpec,
    (disk, dirs): (&Arc<dyn Disk>, &Dirs),
    identity: &Identity,
    needs_backup: bool,
) -> Result<(), String> {
    let options = &spec.config.backup;
    let url = options.restore_from.clone().unwrap_or_default();
    let Identity { cluster, member, initial_members: members, .. } = identity.clone();
    let bootstrap = Founding { cluster, member, members, bump_revision: 0, mark_compacted: false };
    let (disk, wal) = (disk.clone(), spec.wal.clone());
    let (member_dir, wal_dir) = (dirs.member.clone(), dirs.wal.clone());
    let create = move |state: &dyn InitialState, is_restored: bool| {
        let bump_revision = if is_restored { BUMP_REVISION } else { 0 };
        let bootstrap = Founding { bump_revision, mark_compacted: is_restored, ..bootstrap };
        found(disk, &member_dir, &wal_dir, wal, state, bootstrap).map_err(|error| error.to_string())
    };
    let (progress, may_be_empty) = (spec.progress.clone(), options.allows_empty_start);
    if is_file(&url) {
        let restoring = spawn_blocking(move || {
            progress.set_wait(Some(&format!("restoring {url}")));
            let state = read_file(Path::new(&url))?;
            create(&*state, true)?;
            let revision = state.revision();
            info!(%cluster, file = url, revision, "autopilot: restored a new cluster: all initial members are empty");
            Ok(())
        });
        return restoring.await.map_err(|error| error.to_string())?;
    }
    let executor = Executor::new().map_err(|error| error.to_string())?;
    let location = super::open(&url, options, &executor).map_err(|error| error.to_string())?;
    let selection = Selection {
        cluster: options.cluster.clone().map_or(Choice::Only, Choice::HeirOf),
        target: Target::Newest,
        identities: super::identities(options).map_err(|error| error.to_string())?,
    };
    // The next start cleans this directory. The disk of an embedded member may be in memory.
    let temporary =
        Some(dirs.member.clone()).filter(|dir| dir.is_dir()).unwrap_or_else(std::env::temp_dir);
    let _cancel = CancelOnDrop(executor);
    let restoring = spawn_blocking(move || {
        let show = |done: u64, all: u64| {
            progress.set_wait(Some(&format!(
                "restoring {url}: {} of {} MiB",
                done >> 20,
                all >> 20
            )))
        };
        match fetch(&location, &selection, &temporary, &show) {
            Ok(state) => {
                create(&state, true)?;
                let (from, revision, time) =
                    (state.line(), state.revision(), utc(state.unix_seconds()));
                info!(%cluster, url, %from, revision, time, "autopilot: restored a new cluster: all initial members are empty");
            }
            Err(Error::Empty) if may_be_empty && !needs_backup => {
                create(&EmptyState, false)?;
                info!(%cluster, url, "autopilot: bootstrapping a new cluster: all initial members are empty, and there are no backups");
            }
            Err(Error::Empty) => return Err(no_backups(&url, needs_backup)),
            Err(error) => return Err(format!("{url}: {error}")),
        }
        Ok(())
    });
    restoring.await.map_err(|error| error.to_string())?
}

/// The error for a location without backups, with the next step.
fn no_backups(url: &str, needs_backup: bool) -> String {
    match needs_backup {
        true => format!(
            "{url} has no backups, and a member has --initial-cluster-state existing: check the location, and that the \
             members' volumes are mounted"
        ),
        false => format!("{url} has no backups: correct it, or add --allow-empty-start"),
    }
}

/// True if `--restore-from` names a backup file, and no location.
pub(super) fn is_file(source: &str) -> bool {
    source.starts_with('/')
}

/// Verifies a full backup in kvorum's format or in etcd's.
fn read_file(path: &Path) -> Result<Box<dyn InitialState>, String> {
    let disk = Arc::new(RealDisk::new());
    if path.is_dir() {
        return Err(format!("{0} is a folder: a location there is file://{0}", path.display()));
    }
    if !etcd_data::is_database(&*disk, path) {
        let backup = BackupChain::verify(&*disk, &[], path, BackupCheck::Digest);
        return Ok(Box::new(backup.map_err(|error| error.to_string())?));
    }
    let data = EtcdData::open(disk, path, None).map_err(|error| error.to_string())?;
    match data.digest() {
        Some(_) => Ok(Box::new(etcd_data::Source(data))),
        None => {
            Err(format!("{} has no digest: save it with `etcdctl snapshot save`", path.display()))
        }
    }
}

struct EmptyState;

impl InitialState for EmptyState {
    fn path(&self) -> &Path {
        Path::new("an empty state")
    }

    fn revision(&self) -> i64 {
        1
    }

    fn compact_revision(&self) -> i64 {
        -1
    }

    fn leases(&self) -> Vec<InitialLease> {
        Vec::new()
    }

    fn blocks(&self) -> Result<InitialBlocks<'_>, CheckpointError> {
        Ok(Box::new(std::iter::empty()))
    }
}
