//! The thread that takes the uploader's steps, and runs its jobs on another.

use std::sync::Arc;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use kvorum_backup::{Done, Error, Event, Job, UploadOptions, Uploader};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::monitor::LocalMember;

/// The longest time until the thread sees a change of leader, a request, or the end of a job.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The request for the last upload, which takes its result.
pub(super) type LastUpload = oneshot::Sender<Result<(), Error>>;

pub(super) struct Uploads {
    pub(super) options: Arc<UploadOptions>,
    pub(super) local: Arc<LocalMember>,
    pub(super) stop: oneshot::Receiver<LastUpload>,
}

impl Uploads {
    /// Runs until the member stops.
    pub(super) fn run(mut self) {
        thread::scope(|scope| {
            if let Err(error) = self.take_steps(scope) {
                self.options.source.report(Event::Failed(&error.into()));
            }
        });
    }

    fn take_steps<'scope>(&mut self, scope: &'scope Scope<'scope, '_>) -> std::io::Result<()> {
        let mut uploader = Uploader::new(self.options.clone());
        let mut running: Option<ScopedJoinHandle<'scope, Done>> = None;
        loop {
            if let Some(job) = running.take_if(|job| job.is_finished()) {
                uploader
                    .finish(job.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            }
            self.local.status.take_requests().into_iter().for_each(|it| uploader.request_full(it));
            if self.local.status.take_hurry() {
                uploader.hurry();
            }
            if let Some(job) = uploader.step() {
                running = Some(spawn(scope, job)?);
            }
            let wait = uploader.wait().unwrap_or(self.options.interval).min(POLL_INTERVAL);
            match self.local.executor.block_on(async { timeout(wait, &mut self.stop).await }) {
                Ok(Err(_no_stop)) => {}
                Ok(Ok(Ok(answer))) => {
                    drop(answer.send(uploader.upload_rest()));
                    return Ok(());
                }
                Ok(Ok(Err(_))) | Err(_) => return Ok(()),
            }
        }
    }
}

fn spawn<'scope>(
    scope: &'scope Scope<'scope, '_>,
    job: Job,
) -> std::io::Result<ScopedJoinHandle<'scope, Done>> {
    let logs = tracing::dispatcher::get_default(Clone::clone);
    let builder = thread::Builder::new().name("kv-backup-job".to_owned());
    builder.spawn_scoped(scope, move || tracing::dispatcher::with_default(&logs, || job.run()))
}
