//! A member's backup locations: the thread that uploads, and the restore of a new cluster.

mod lag;
pub(super) mod restore;
mod source;

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use kvorum_backup::{
    Access, Event, Executor, Identities, Location, Recipients, Retention, Source, Uploader,
};
use kvorum_consensus::WallClock;
use tokio::task::JoinSet;

use self::lag::Lag;
use self::source::MemberSource;
use super::error::StartError;
use super::spec::MemberSpec;
use crate::api::components::Components;
use crate::config::BackupOptions;
use crate::telemetry::dispatch::Logs;

/// The uploads of a member that is not open yet.
pub(super) struct PendingUploads {
    location: Location,
    executor: Executor,
    recipients: Recipients,
    wall_clock: WallClock,
    thread: (String, Logs),
}

/// The thread that uploads. Dropping this ends it.
pub(super) struct Uploads {
    executor: Executor,
    thread: Option<JoinHandle<()>>,
}

fn refused(flag: &'static str) -> impl Fn(kvorum_backup::Error) -> StartError {
    move |error| StartError::DataDir { path: flag.into(), source: error.into() }
}

fn new_executor(flag: &'static str) -> Result<Executor, StartError> {
    Executor::new().map_err(|error| refused(flag)(error.into()))
}

fn open(
    url: &str,
    options: &BackupOptions,
    executor: &Executor,
) -> Result<Location, kvorum_backup::Error> {
    Location::open(url, &Access::of_process(options.uses_instance_credentials), executor.clone())
}

fn identities(options: &BackupOptions) -> Result<Identities, kvorum_backup::Error> {
    options
        .identity_file
        .as_deref()
        .map(Identities::read)
        .unwrap_or_else(|| Ok(Identities::default()))
}

impl PendingUploads {
    /// Checks the settings of both locations, without a request. None if the member uploads nothing.
    pub(super) fn of(spec: &MemberSpec) -> Result<Option<PendingUploads>, StartError> {
        let options = &spec.config.backup;
        // A mistake must not wait for the disaster.
        if let Some(url) = options.restore_from.as_ref().filter(|it| !restore::is_file(it)) {
            open(url, options, &new_executor("--restore-from")?)
                .and(identities(options))
                .map_err(refused("--restore-from"))?;
        }
        let Some(url) = &options.url else { return Ok(None) };
        let executor = new_executor("--backup-url")?;
        Ok(Some(PendingUploads {
            location: open(url, options, &executor).map_err(refused("--backup-url"))?,
            executor,
            recipients: Recipients::parse(&options.recipients)
                .map_err(refused("--backup-recipients"))?,
            wall_clock: spec.wall_clock.clone(),
            thread: (format!("{}kv-backup", spec.thread_name_prefix), spec.logs.clone()),
        }))
    }

    pub(super) fn start(
        self,
        components: &Components,
        tasks: &mut JoinSet<()>,
    ) -> std::io::Result<Uploads> {
        let PendingUploads { location, executor, recipients, wall_clock, thread: (name, logs) } =
            self;
        let BackupOptions { interval, retention: window, days, .. } = components.config.backup;
        let canceller = executor.clone();
        let lag = Arc::new(Lag::new(components));
        tasks.spawn(lag.clone().watch(interval));
        components.metrics.backups.is_configured.set(1);
        let components = components.clone();
        let thread = thread::Builder::new().name(name).spawn(move || {
            let _logs = logs.on_thread();
            let source = &MemberSource {
                components: &components,
                location: &location,
                executor: &executor,
                wall_clock,
                lag,
            };
            match location.check(&components.member.status().id.to_string()) {
                Ok(()) | Err(kvorum_backup::Error::Cancelled) => {}
                Err(error) => source.report(Event::Failed(&error)),
            }
            let (location, recipients, retention) =
                (&location, &recipients, Retention { window, days });
            let sleep = &|time| executor.sleep(time);
            Uploader { source, location, sleep, recipients, interval, retention }.run();
        })?;
        Ok(Uploads { executor: canceller, thread: Some(thread) })
    }
}

impl Drop for Uploads {
    fn drop(&mut self) {
        self.executor.cancel();
        // A panic has been printed, and the age of the backups has shown it since.
        drop(self.thread.take().map(JoinHandle::join));
    }
}
