//! Starts and ends the threads of the backups.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use kvorum_backup::{Error, Executor, Location, Recipients, Retention, UploadOptions};
use kvorum_consensus::WallClock;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::warn;

use super::checks::Checks;
use super::locations;
use super::monitor::Monitor;
use super::source::MemberSource;
use super::uploads::{LastUpload, Uploads};
use crate::api::components::Components;
use crate::member::error::StartError;
use crate::member::spec::MemberSpec;
use crate::telemetry::dispatch::Logs;

/// The backups of a member that is not open yet.
pub(in crate::member) struct PendingBackups {
    executor: Executor,
    upload_to: Option<Location>,
    restore_from: Option<Location>,
    recipients: Recipients,
    wall_clock: WallClock,
    thread_name_prefix: String,
    logs: Logs,
}

/// The threads of the backups. Dropping this ends them.
pub(in crate::member) struct Backups {
    executor: Executor,
    threads: Vec<JoinHandle<()>>,
    /// None if the member uploads nothing.
    last_upload: Option<(Arc<Monitor>, oneshot::Sender<LastUpload>)>,
}

impl PendingBackups {
    /// Checks the settings of both locations, without a request. None if the member has neither.
    pub(in crate::member) fn of(spec: &MemberSpec) -> Result<Option<PendingBackups>, StartError> {
        let options = &spec.config.backup;
        let restore_url = locations::restore_url(options);
        if options.url.is_none() && restore_url.is_none() {
            return Ok(None);
        }
        let executor = Executor::new().map_err(StartError::Thread)?;
        let open = |url| locations::open(url, options, &executor);
        // A mistake must not wait for the disaster.
        let restore_from =
            restore_url.map(|url| locations::automatic_restore(&spec.config).and(open(url)));
        let recipients = Recipients::parse(&options.recipients);
        Ok(Some(PendingBackups {
            restore_from: restore_from.transpose().map_err(refused("--restore-from"))?,
            upload_to: options
                .url
                .as_deref()
                .map(open)
                .transpose()
                .map_err(refused("--backup-url"))?,
            recipients: recipients.map_err(refused("--backup-recipients"))?,
            executor,
            wall_clock: spec.wall_clock.clone(),
            thread_name_prefix: spec.thread_name_prefix.clone(),
            logs: spec.logs.clone(),
        }))
    }

    pub(in crate::member) fn start(
        mut self,
        components: &Components,
        tasks: &mut JoinSet<()>,
    ) -> io::Result<Backups> {
        let executor = self.executor.clone();
        let mut backups = Backups { executor, threads: Vec::new(), last_upload: None };
        let uploading = self.upload_to.take().map(|it| self.upload_options(it, components));
        if let Some((monitor, options)) = uploading.clone() {
            tasks.spawn(monitor.clone().run(self.executor.clone()));
            let (sender, stop) = oneshot::channel();
            let uploads = Uploads {
                options,
                executor: self.executor.clone(),
                status: components.backups.clone(),
                member: components.member.status().id,
                stop,
            };
            backups.threads.push(self.spawn("kv-backup", move || uploads.run())?);
            backups.last_upload = Some((monitor, sender));
        }
        let checks = Checks {
            components: components.clone(),
            executor: self.executor.clone(),
            wall_clock: self.wall_clock.clone(),
            uploading,
            restore_from: self.restore_from.take(),
        };
        backups.threads.push(self.spawn("kv-backup-check", move || checks.run())?);
        Ok(backups)
    }

    fn upload_options(
        &self,
        location: Location,
        components: &Components,
    ) -> (Arc<Monitor>, Arc<UploadOptions>) {
        let settings = &components.config.backup;
        let monitor = Arc::new(Monitor::new(components, location.url(), self.wall_clock.clone()));
        let fingerprint = (!self.recipients.is_empty()).then(|| self.recipients.fingerprint());
        components.backups.update(|state| state.recipients_fingerprint = fingerprint);
        let source = MemberSource {
            components: components.clone(),
            executor: self.executor.clone(),
            wall_clock: self.wall_clock.clone(),
            monitor: monitor.clone(),
        };
        let options = UploadOptions {
            source: Arc::new(source),
            members_fingerprint: locations::members_fingerprint(&components.config),
            location: Arc::new(location),
            recipients: self.recipients.clone(),
            interval: settings.interval,
            retention: Retention { window: settings.retention, days: settings.days },
        };
        (monitor, Arc::new(options))
    }

    fn spawn(&self, name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
        let logs = self.logs.clone();
        thread::Builder::new().name(format!("{}{name}", self.thread_name_prefix)).spawn(move || {
            let _logs = logs.on_thread();
            run();
        })
    }
}

impl Backups {
    /// Uploads what the location lacks, unless another leader will. The member takes no more writes.
    pub(in crate::member) async fn upload_rest(&mut self, was_leader: bool, time_max: Duration) {
        let Some((monitor, stop)) = self.last_upload.take() else { return };
        // Its successor may be stopping too.
        if !was_leader && monitor.can_leave_the_rest().await {
            return;
        }
        let (answer, answered) = oneshot::channel();
        drop(stop.send(answer));
        let error = match timeout(time_max, answered).await {
            Ok(Ok(Ok(()))) | Ok(Err(_)) => return,
            Ok(Ok(Err(error))) => error.to_string(),
            Err(_) => format!("it took over {} s", time_max.as_secs()),
        };
        warn!(
            error,
            "cannot upload the last changes, stopping anyway; keep the data directory until a member has uploaded them"
        );
    }
}

impl Drop for Backups {
    fn drop(&mut self) {
        self.executor.cancel();
        // A panic has been printed, and the age of the backups has shown it since.
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn refused(flag: &'static str) -> impl Fn(Error) -> StartError {
    move |error| StartError::DataDir { path: flag.into(), source: error.into() }
}
