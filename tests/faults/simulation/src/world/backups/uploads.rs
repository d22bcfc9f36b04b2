//! The tasks that a member with `--backup-url` has, as the server runs them on its threads.

use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_backup::{Event, Hold, Reach, Recipients, Retention, Source, UploadOptions, Uploader};
use kvorum_consensus::{BackupOptions, Clock};
use kvorum_machine::Pin;
use kvorum_types::ClusterId;
use openraft_rt::AsyncRuntime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::machine_id::MachineId;
use crate::runtime::{SimRuntime, blocking, wait};
use crate::workload::connection::ClientWorld;
use crate::world::restore::read_backup;
use crate::world::{SimMember, World};

/// The longest time until a task sees a change.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval and the number of the looks with which the uploader of a forced member waits for the leadership.
const FORCED_POLL_INTERVAL: Duration = Duration::from_micros(50);
const FORCED_POLLS_MAX: u32 = 10_000;

/// The number of election timeouts for which a confirmation is awaited.
const CONFIRM_ELECTIONS_MAX: u32 = 2;

/// Nothing expires within a run. `--backups` has the seeds for that.
const RETENTION: Retention = Retention { window: Duration::from_secs(24 * 60 * 60), days: 0 };

/// One run of a member, as its uploader sees it.
struct Uploads {
    world: World,
    id: MachineId,
    member: SimMember,
    clock: Clock,
    hold: Mutex<Hold>,
    /// The history of the last state that was pinned.
    history: AtomicU64,
}

impl World {
    /// Starts the tasks in the process of a member, if the seed has backups.
    pub(in crate::world) fn start_uploads(&self, id: MachineId, member: &SimMember) {
        let Some(switch) = self.profile().switches.backups else { return };
        let uploads = Arc::new(Uploads {
            world: self.clone(),
            id,
            member: member.clone(),
            clock: self.state().nodes[&id].clock(),
            hold: Mutex::new(Hold::new(switch.interval)),
            history: AtomicU64::new(0),
        });
        let named_cluster = self.state().backups.named_cluster.map(|id| id.to_string());
        let options = Arc::new(UploadOptions {
            source: uploads.clone(),
            members_fingerprint: 1,
            named_cluster,
            location: Arc::new(self.bucket_from(id)),
            recipients: Recipients::default(),
            interval: switch.interval,
            retention: RETENTION,
        });
        drop(SimRuntime::spawn(uploads.clone().hold_changes()));
        drop(SimRuntime::spawn(uploads.test_bucket(options.clone())));
        let is_forced = self.node_is(id, |node| node.is_forced);
        drop(SimRuntime::spawn(upload(options, is_forced)));
    }
}

/// Takes the uploader's steps, and runs one job beside them.
async fn upload(options: Arc<UploadOptions>, is_forced: bool) {
    // A forced member leads for a moment before it has applied the force. On a busy machine, a step may fall into that moment.
    for _ in
        (0..FORCED_POLLS_MAX).take_while(|_| is_forced && options.source.generation().is_none())
    {
        SimRuntime::sleep(FORCED_POLL_INTERVAL).await;
    }
    let mut uploader = Uploader::new(options.clone());
    let mut running: Option<oneshot::Receiver<_>> = None;
    let mut generation = None;
    loop {
        if let Some(done) = running.as_mut().and_then(|job| job.try_recv().ok()) {
            uploader.finish(done);
        }
        // A step that is not due does nothing, and needs no thread.
        let before = std::mem::replace(&mut generation, options.source.generation());
        if generation != before || uploader.wait() == Some(Duration::ZERO) {
            let job;
            (job, uploader) = blocking(move || (uploader.step(), uploader)).await;
            if let Some(job) = job {
                let (done, receiver) = oneshot::channel();
                running = Some(receiver);
                drop(SimRuntime::spawn(blocking(move || drop(done.send(job.run())))));
            }
        }
        SimRuntime::sleep(uploader.wait().unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL)).await;
    }
}

impl Uploads {
    async fn hold_changes(self: Arc<Self>) {
        let store = self.member.reader().store();
        loop {
            let space = self.world.state().nodes.get(&self.id).and_then(|node| node.free_space);
            let history = store.compact_revision()..=store.revision();
            store.hold_changes_after(self.hold.lock().decide(history, space, self.now()).after);
            SimRuntime::sleep(2 * POLL_INTERVAL).await;
        }
    }

    /// Lets a leader that alone cannot reach the bucket hand over. That ends with the faults: a calm cluster keeps its leader.
    async fn test_bucket(self: Arc<Self>, options: Arc<UploadOptions>) {
        let mut reach = Reach::default();
        let mut due_at = Duration::ZERO;
        while !self.world.is_over() {
            if self.now() >= due_at {
                let claimed_at = self.world.state().backups.claimed_at;
                let age = Duration::from_nanos(self.world.now() - claimed_at);
                if reach.begin_round(age, options.interval, self.now()) {
                    let location = options.location.clone();
                    let name = self.id.to_string();
                    reach.record(blocking(move || location.check(&name)).await.is_ok(), self.now());
                }
                self.member.set_can_upload(reach.can_upload());
                due_at = self.now() + options.heartbeat_interval();
            }
            SimRuntime::sleep(POLL_INTERVAL).await;
        }
        self.member.set_can_upload(None);
    }
}

impl Source for Uploads {
    fn cluster(&self) -> ClusterId {
        self.member.status().cluster
    }

    fn generation(&self) -> Option<u64> {
        let member = &self.member;
        let status = member.status();
        let is_published = || member.reader().members().iter().any(|it| !it.client_urls.is_empty());
        (status.is_leader && !member.is_stopped() && !member.is_restoring() && is_published())
            .then_some(status.term)
    }

    fn confirm(&self, generation: u64) -> bool {
        let leads = || self.generation() == Some(generation);
        let time_max = CONFIRM_ELECTIONS_MAX * self.world.profile().election_timeout;
        let barrier = || wait(SimRuntime::timeout(time_max, self.member.read_barrier().boxed()));
        leads() && matches!(barrier(), Ok(Ok(()))) && leads()
    }

    fn pin(&self) -> io::Result<Pin> {
        let pin = wait(self.member.pin()).map_err(io::Error::other)?;
        self.history.store(pin.history(), Ordering::Relaxed);
        Ok(pin)
    }

    fn backup(&self, pin: Pin) -> io::Result<Box<dyn Read + '_>> {
        let reading = async {
            read_backup(self.member.backup_of(Some(pin), BackupOptions::default()).await?).await
        };
        Ok(Box::new(Cursor::new(wait(reading).map_err(io::Error::other)?)))
    }

    fn unix_seconds(&self) -> u64 {
        self.world.unix_seconds()
    }

    fn now(&self) -> Duration {
        self.clock.now()
    }

    fn report(&self, event: Event<'_>) {
        self.hold.lock().observe(&event, self.now());
        let Uploads { world, id, member, .. } = self;
        match event {
            Event::Leads(true) if world.is_copy(*id) => {
                world.bucket().has_second_writer.store(true, Ordering::Relaxed);
            }
            Event::Saved(saved) => {
                world.record_claim(*id, member, self.history.load(Ordering::Relaxed), &saved);
            }
            Event::Gap(revision) => world.record_fault("backups: gap", revision),
            Event::Failed(error @ kvorum_backup::Error::Diverged(_)) => {
                world.record_fault("backups: second writer noticed", format_args!("{id}: {error}"));
            }
            Event::Failed(error) => world.record(format_args!("{id} cannot upload: {error}")),
            _ => {}
        }
    }
}
