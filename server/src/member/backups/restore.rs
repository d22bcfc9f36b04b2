//! Creates the first member of a new cluster from `--restore-from`, and makes that cluster current.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_backup::{
    Access, AutomaticRestore, BUMP_REVISION, Decision, Error, Executor, Location, Restored, Watch,
    Watched, WitnessLocation, utc,
};
use kvorum_consensus::{
    AutoRestore, BackupWait, Bootstrap, BootstrapError, Clock, Identity, Takeover, TakeoverError,
    WallClock, bootstrap_member,
};
use kvorum_disk::{Disk, RealDisk};
use kvorum_etcd_data::{DataError, EtcdData};
use kvorum_machine::{BackupChain, BackupCheck, EmptyState, InitialState};
use kvorum_types::ClusterId;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::locations;
use crate::config::MemberConfig;
use crate::member::spec::Opening;
use crate::migration::etcd_data;
use crate::storage::restore::{ProgressLines, describe_progress, last_change_seconds};

/// The reason why `--restore-from` has made no member.
#[derive(Debug, thiserror::Error)]
enum AutoRestoreError {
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

/// The automatic restore of one start.
#[derive(Clone)]
pub(in crate::member) struct Restorer(Arc<Shared>);

struct Shared {
    config: MemberConfig,
    clock: Clock,
    wall_clock: WallClock,
    show_wait: Arc<dyn Fn(&str) + Send + Sync>,
    disk: Arc<dyn Disk>,
    member_dir: PathBuf,
    wal_dir: PathBuf,
    wal: kvorum_wal::Options,
    watch: Mutex<Watch>,
    /// The settings and the decision of the last look at the location that has allowed a restore.
    decided: Mutex<Option<(AutomaticRestore, Decision)>>,
}

struct CancelOnDrop(Executor);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl AutoRestore for Restorer {
    fn watch(&self, needs_backup: bool) -> BoxFuture<'_, Result<(), BackupWait>> {
        let watching = self.blocking(move |shared, executor| match shared.location(executor)? {
            Some(location) => shared.watch(&location, needs_backup),
            // A file has no writer to watch for.
            None => Ok(Ok(())),
        });
        async { watching.await.map_err(|error| BackupWait::Failed(error.to_string()))? }.boxed()
    }

    fn restore(&self, identity: Identity) -> BoxFuture<'_, Result<Takeover, String>> {
        let this = self.clone();
        let restoring = self.blocking(move |shared, executor| match shared.location(executor)? {
            Some(location) => {
                let (settings, takeover) = shared.restore_location(&location, &identity)?;
                Ok(this.takeover_of(settings, takeover))
            }
            None => {
                let nothing_to_record: Takeover = Arc::new(|| async { Ok(()) }.boxed());
                shared.restore_file(&identity).map(|()| nothing_to_record)
            }
        });
        async { restoring.await.map_err(|error| error.to_string()) }.boxed()
    }
}

impl Restorer {
    pub(in crate::member) fn of(Opening { spec, disk, dirs, .. }: &Opening<'_>) -> Restorer {
        let progress = spec.progress.clone();
        Restorer(Arc::new(Shared {
            config: spec.config.clone(),
            clock: spec.clock.clone(),
            wall_clock: spec.wall_clock.clone(),
            show_wait: Arc::new(move |text| {
                progress.set_wait(Some(&format!("state restoring: {text}")))
            }),
            disk: disk.clone(),
            member_dir: dirs.member.clone(),
            wal_dir: dirs.wal.clone(),
            wal: spec.wal.clone(),
            watch: Mutex::default(),
            decided: Mutex::default(),
        }))
    }

    fn takeover_of(
        self,
        settings: AutomaticRestore,
        takeover: kvorum_backup::Takeover,
    ) -> Takeover {
        Arc::new(move || {
            let this = self.clone();
            let settings = settings.clone();
            let takeover = takeover.clone();
            let taking = async move {
                let work = move |shared: &Shared, executor: &Executor| {
                    shared.take_over(executor, &settings, &takeover)
                };
                this.blocking(work).await.map_err(|error| match error {
                    AutoRestoreError::Settings(error @ Error::Overtaken(_)) => {
                        TakeoverError::Overtaken(error.to_string())
                    }
                    error => TakeoverError::Failed(error.to_string()),
                })
            };
            taking.boxed()
        })
    }

    /// Runs work on a thread that may block. A caller that is dropped cannot stop that thread, but ends its requests.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared, &Executor) -> Result<T, AutoRestoreError> + Send + 'static,
    ) -> Result<T, AutoRestoreError> {
        let executor = Executor::new()?;
        let _cancel = CancelOnDrop(executor.clone());
        let shared = self.0.clone();
        spawn_blocking(move || work(&shared, &executor)).await.map_err(io::Error::other)?
    }
}

impl Shared {
    /// None if `--restore-from` names a file.
    fn location(&self, executor: &Executor) -> Result<Option<Location>, Error> {
        let options = &self.config.backup;
        locations::restore_url(options)
            .map(|url| locations::open(url, options, executor))
            .transpose()
    }

    fn watch(
        &self,
        location: &Location,
        needs_backup: bool,
    ) -> Result<Result<(), BackupWait>, AutoRestoreError> {
        let url = location.url();
        let mut settings = locations::automatic_restore(&self.config)?;
        settings.may_start_empty &= !needs_backup;
        let now = self.wall_clock.unix_seconds();
        match self.watch.lock().poll(&settings, location, &|| self.clock.now(), now) {
            Ok(Watched::Quiet(decision)) => {
                *self.decided.lock() = Some((settings, decision));
                Ok(Ok(()))
            }
            Ok(Watched::Waiting { reason, time }) => Ok(Err(BackupWait::Watching { reason, time })),
            Err(Error::Empty) if needs_backup => {
                Err(AutoRestoreError::NoBackupsOfExisting(url.into()))
            }
            Err(Error::Empty) => Err(AutoRestoreError::NoBackups(url.into())),
            Err(error) => Err(AutoRestoreError::Source(url.into(), error.into())),
        }
    }

    fn restore_file(&self, identity: &Identity) -> Result<(), AutoRestoreError> {
        let file = self.config.backup.restore_from.as_deref().unwrap_or_default();
        (self.show_wait)(&format!("restoring {file}"));
        let state = read_file(Path::new(file))?;
        let seconds = last_change_seconds(&*state);
        let settings = locations::automatic_restore(&self.config)?;
        let checked = settings.check_age(seconds, self.wall_clock.unix_seconds());
        checked.map_err(|error| AutoRestoreError::Source(file.into(), error.into()))?;
        self.create(identity, &*state, BUMP_REVISION)?;
        self.log_restored(identity, &*state, seconds, None);
        Ok(())
    }

    fn restore_location(
        &self,
        location: &Location,
        identity: &Identity,
    ) -> Result<(AutomaticRestore, kvorum_backup::Takeover), AutoRestoreError> {
        let url = location.url();
        let cluster = identity.cluster;
        let (settings, decision) = self.decided.lock().take().expect("a restore follows its watch");
        (self.show_wait)(&format!("restoring {url}"));
        let now = self.wall_clock.unix_seconds();
        let fetched = settings.fetch(location, decision, cluster, now, self.progress(url));
        let Restored { state, bump, takeover } =
            fetched.map_err(|error| AutoRestoreError::Source(url.into(), error.into()))?;
        let Some(state) = state else {
            self.create(identity, &EmptyState, 0)?;
            info!(%cluster, url, "autopilot: bootstrapping a new cluster: all initial members are empty, and there are no backups");
            return Ok((settings, takeover));
        };
        self.create(identity, &state, bump)?;
        for error in state.detours() {
            warn!(%error, "autopilot: the restore has gone around an object, and lacks nothing; check the storage of the backups");
        }
        let timeline = state.timeline().to_string();
        self.log_restored(identity, &state, Some(state.unix_seconds()), Some(timeline));
        Ok((settings, takeover))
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

    fn take_over(
        &self,
        executor: &Executor,
        settings: &AutomaticRestore,
        takeover: &kvorum_backup::Takeover,
    ) -> Result<(), AutoRestoreError> {
        let Some(location) = self.location(executor)? else { return Ok(()) };
        let replaced = settings.take_over(&location, takeover, self.wall_clock.unix_seconds())?;
        if settings.takes_over {
            info!(
                url = location.url(),
                "autopilot: the new cluster is the current timeline of its backup location"
            );
        }
        replaced.into_iter().for_each(|cluster| self.retire_witness(executor, cluster));
        Ok(())
    }

    /// With its record, one member of the old cluster that starts again would be a second cluster. A witness's location that
    /// is down must not keep the restored cluster from serving, so a failure is left to the operator.
    fn retire_witness(&self, executor: &Executor, cluster: ClusterId) {
        let Some(url) = &self.config.role.witness_url else { return };
        let access = Access::of_process(self.config.backup.uses_instance_credentials);
        let location = WitnessLocation::open(url, access, executor.clone());
        match location.and_then(|location| location.retire_all(cluster)) {
            // A cluster with an odd number of voters had no witness, so this is no warning.
            Ok(0) => info!(
                %cluster,
                "autopilot: the replaced cluster has no witness record at this --witness-url; if it used another URL, run \
                 `kvorum witness retire` there"
            ),
            Ok(_) => {
                info!(%cluster, "autopilot: deleted the witness record of the replaced cluster")
            }
            Err(error) => warn!(
                %error,
                records = format!("witness-{cluster}-*"),
                "autopilot: cannot delete the witness record of the replaced cluster; run `kvorum witness retire`"
            ),
        }
    }

    fn create(
        &self,
        identity: &Identity,
        state: &dyn InitialState,
        bump_revision: u64,
    ) -> Result<(), BootstrapError> {
        let Identity { cluster, member, initial_members: members, .. } = identity.clone();
        let mark_compacted = bump_revision > 0;
        let bootstrap =
            Bootstrap { cluster, member, members, bump_revision, mark_compacted, is_attempt: true };
        let Shared { disk, member_dir, wal_dir, wal, .. } = self;
        bootstrap_member(disk.clone(), member_dir, wal_dir, wal.clone(), state, bootstrap)
    }

    /// `from` is the timeline in a location, and None for a file.
    fn log_restored(
        &self,
        identity: &Identity,
        state: &dyn InitialState,
        seconds: Option<u64>,
        from: Option<String>,
    ) {
        let source = self.config.backup.restore_from.as_deref();
        info!(
            cluster = %identity.cluster,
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
