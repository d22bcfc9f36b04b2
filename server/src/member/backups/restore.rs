//! Creates the first member of a new cluster from `--restore-from`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_backup::{AutomaticRestore, BUMP_REVISION, Error, Executor, Fetched, Location, utc};
use kvorum_consensus::{Bootstrap, BootstrapError, Identity, WallClock, bootstrap_member};
use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::{DataError, EtcdData};
use kvorum_machine::{BackupChain, BackupCheck, EmptyState, InitialState};
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::locations;
use crate::config::BackupOptions;
use crate::member::etcd_data;
use crate::member::opening::Opening;
use crate::member::restore::{ProgressLines, describe_progress, last_change_seconds};

/// The reason why `--restore-from` has made no member.
#[derive(Debug, thiserror::Error)]
pub(in crate::member) enum AutoRestoreError {
    #[error("{0} has no backups: correct it, or add --allow-empty-start")]
    NoBackups(String),
    #[error(
        "{0} has no backups, and a member has --initial-cluster-state existing: check the location, and that the \
         members' volumes are mounted"
    )]
    NoBackupsOfExisting(String),
    #[error("{0} is a folder: a location there is file://{0}")]
    Folder(PathBuf),
    #[error("{0} has no digest: save it with `etcdctl snapshot save`")]
    NoDigest(PathBuf),
    /// The file or the location of this name has no backup that may be restored.
    #[error("{0}: {1}")]
    Source(String, Box<Error>),
    #[error(transparent)]
    Settings(#[from] Error),
    #[error(transparent)]
    Backup(#[from] kvorum_machine::BackupError),
    #[error(transparent)]
    EtcdData(#[from] DataError),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Thread(#[from] io::Error),
}

struct CancelOnDrop(Executor);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// A restore, on the thread that may block.
struct Restore {
    options: BackupOptions,
    settings: AutomaticRestore,
    needs_backup: bool,
    wall_clock: WallClock,
    show_wait: Arc<dyn Fn(&str) + Send + Sync>,
    disk: Arc<dyn Disk>,
    member_dir: PathBuf,
    wal_dir: PathBuf,
    wal: kvorum_wal::Options,
    identity: Identity,
}

pub(in crate::member) async fn run(
    Opening { spec, disk, dirs, .. }: &Opening<'_>,
    identity: &Identity,
    needs_backup: bool,
) -> Result<(), AutoRestoreError> {
    let options = spec.config.backup.clone();
    let mut settings = locations::automatic_restore(&spec.config)?;
    settings.may_start_empty &= !needs_backup;
    settings.new_cluster = Some(identity.cluster);
    let executor = Executor::new()?;
    let location =
        locations::restore_url(&options).map(|it| locations::open(it, &options, &executor));
    let location = location.transpose()?;
    // A start that is dropped cannot stop the thread, but ends its requests.
    let _cancel = CancelOnDrop(executor);
    let progress = spec.progress.clone();
    let restore = Restore {
        options,
        settings,
        needs_backup,
        wall_clock: spec.wall_clock.clone(),
        show_wait: Arc::new(move |text| {
            progress.set_wait(Some(&format!("state restoring: {text}")))
        }),
        disk: disk.clone(),
        member_dir: dirs.member.clone(),
        wal_dir: dirs.wal.clone(),
        wal: spec.wal.clone(),
        identity: identity.clone(),
    };
    let restoring = spawn_blocking(move || match location {
        Some(location) => restore.restore_location(&location),
        None => restore.restore_file(),
    });
    restoring.await.map_err(io::Error::other)?
}

impl Restore {
    fn restore_file(&self) -> Result<(), AutoRestoreError> {
        let file = self.options.restore_from.as_deref().unwrap_or_default();
        (self.show_wait)(&format!("restoring {file}"));
        let state = read_file(Path::new(file))?;
        let seconds = last_change_seconds(&*state);
        let checked = self.settings.check_age(seconds, self.wall_clock.unix_seconds());
        checked.map_err(|error| AutoRestoreError::Source(file.into(), error.into()))?;
        self.create(&*state, BUMP_REVISION)?;
        self.log_restored(&*state, seconds, None);
        Ok(())
    }

    fn restore_location(&self, location: &Location) -> Result<(), AutoRestoreError> {
        let url = location.url();
        match self.settings.run(location, self.wall_clock.unix_seconds(), self.progress(url)) {
            Ok(Some((state, bump))) => {
                self.create(&state, bump)?;
                self.record(location, &state, bump);
                let folder = state.timeline().to_string();
                self.log_restored(&state, Some(state.unix_seconds()), Some(folder));
                Ok(())
            }
            Ok(None) => {
                self.create(&EmptyState, 0)?;
                let cluster = self.identity.cluster;
                info!(%cluster, url, "autopilot: bootstrapping a new cluster: all initial members are empty, and there are no backups");
                Ok(())
            }
            Err(Error::Empty) if self.needs_backup => {
                Err(AutoRestoreError::NoBackupsOfExisting(url.into()))
            }
            Err(Error::Empty) => Err(AutoRestoreError::NoBackups(url.into())),
            Err(error) => Err(AutoRestoreError::Source(url.into(), error.into())),
        }
    }

    /// Shows the progress in `/readyz`, and logs it.
    fn progress(&self, url: &str) -> kvorum_backup::Progress {
        let url = url.to_owned();
        let show_wait = self.show_wait.clone();
        let lines = ProgressLines::start();
        Arc::new(move |done_bytes, all_bytes| {
            let progress = describe_progress(done_bytes, all_bytes);
            show_wait(&format!("restoring {url}: {progress}"));
            if lines.take_turn() {
                info!(url, progress, "autopilot: restoring a backup");
            }
        })
    }

    /// Records the heir. After a crash before this, the next start discards the member and restores again.
    fn record(&self, location: &Location, state: &Fetched, bump: u64) {
        for error in state.detours() {
            warn!(%error, "autopilot: the restore has gone around an object, and lacks nothing; check the storage of the backups");
        }
        // A cluster that uploads elsewhere is a copy.
        if locations::restores_own(&self.options)
            && let Err(error) = state.record_heir(location, self.identity.cluster, bump)
        {
            warn!(%error, "autopilot: cannot record this cluster as the heir of the restored one; set --backup-cluster to its id");
        }
    }

    fn create(&self, state: &dyn InitialState, bump_revision: u64) -> Result<(), BootstrapError> {
        let Identity { cluster, member, initial_members: members, .. } = self.identity.clone();
        let mark_compacted = bump_revision > 0;
        let bootstrap = Bootstrap { cluster, member, members, bump_revision, mark_compacted };
        let Restore { disk, member_dir, wal_dir, wal, .. } = self;
        bootstrap_member(disk.clone(), member_dir, wal_dir, wal.clone(), state, bootstrap)
    }

    /// `from` is the folder in a location, and None for a file.
    fn log_restored(&self, state: &dyn InitialState, seconds: Option<u64>, from: Option<String>) {
        let source = self.options.restore_from.as_deref();
        info!(
            cluster = %self.identity.cluster,
            url = source.filter(|_| from.is_some()),
            file = source.filter(|_| from.is_none()),
            from,
            revision = state.revision(),
            time = seconds.map(utc),
            age_seconds = seconds.map(|it| self.wall_clock.unix_seconds().saturating_sub(it)),
            "autopilot: restored a new cluster: all initial members are empty"
        );
    }
}

/// Verifies a full backup in kvorum's format or in etcd's.
fn read_file(path: &Path) -> Result<Box<dyn InitialState>, AutoRestoreError> {
    let disk = Arc::new(RealDisk::new());
    if path.is_dir() {
        return Err(AutoRestoreError::Folder(path.to_owned()));
    }
    if !etcd_data::is_database(&*disk, path) {
        let backup = BackupChain::verify(&*disk, &[], path, BackupCheck::Digest);
        return Ok(Box::new(backup?));
    }
    let data = EtcdData::open(disk, path, None)?;
    match data.digest() {
        Some(_) => Ok(Box::new(etcd_data::Source(data))),
        None => Err(AutoRestoreError::NoDigest(path.to_owned())),
    }
}
