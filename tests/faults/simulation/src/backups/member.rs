//! One run of a member: its uploader, and what that sees of the cluster.

use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::Duration;

use kvorum_backup::{
    Event, Health, Hold, Job, Landmark, Recipients, Retention, Sharing, Source, UploadOptions,
    Uploader,
};
use kvorum_machine::Pin;
use kvorum_types::ClusterId;
use parking_lot::Mutex;

use super::bucket::{Bucket, Connection};
use super::log::Log;
use super::model::Model;
use super::time::Time;

/// The flags that all members have.
#[derive(Clone)]
pub(super) struct Flags {
    pub(super) interval: Duration,
    pub(super) retention: Retention,
    pub(super) recipients: Recipients,
}

/// The state that the members of a cluster share.
pub(super) struct Replicated {
    pub(super) log: Log,
    pub(super) model: Model,
    /// None without a quorum.
    pub(super) leader: Option<usize>,
    /// The seconds by which each member's wall clock is ahead.
    pub(super) ahead: [i64; 3],
}

pub(super) struct Member {
    pub(super) source: Arc<MemberSource>,
    pub(super) connection: Arc<Connection>,
    pub(super) options: Arc<UploadOptions>,
    pub(super) uploader: Uploader,
    /// A job, and the true time at which it is done.
    pub(super) job: Option<(Job, u64)>,
    pub(super) sharing: Sharing,
}

pub(super) struct MemberSource {
    number: usize,
    time: Time,
    replicated: Arc<Mutex<Replicated>>,
    /// The last state of a leader that does not know that it was deposed.
    pub(super) stale: Mutex<Option<Pin>>,
    pub(super) health: Mutex<Health>,
    pub(super) hold: Mutex<Hold>,
    pub(super) landmark: Mutex<Option<Landmark>>,
}

impl Replicated {
    /// The wall clock of the leader, or of the first member.
    pub(super) fn seconds(&self, time: &Time) -> u64 {
        time.now().saturating_add_signed(self.ahead[self.leader.unwrap_or(0)])
    }
}

impl Member {
    pub(super) fn start(
        number: usize,
        replicated: &Arc<Mutex<Replicated>>,
        flags: &Flags,
        bucket: &Bucket,
        time: &Time,
    ) -> Member {
        let source = Arc::new(MemberSource {
            number,
            time: time.clone(),
            replicated: replicated.clone(),
            stale: Mutex::default(),
            health: Mutex::new(Health::new(Duration::from_secs(time.now()))),
            hold: Mutex::new(Hold::new(flags.interval)),
            landmark: Mutex::default(),
        });
        let connection = bucket.connect(true);
        let options = Arc::new(UploadOptions {
            source: source.clone(),
            members_fingerprint: 1,
            named_cluster: None,
            location: Arc::new(connection.location()),
            recipients: flags.recipients.clone(),
            interval: flags.interval,
            retention: flags.retention,
        });
        let uploader = Uploader::new(options.clone());
        Member { source, connection, options, uploader, job: None, sharing: Sharing::default() }
    }

    /// Ends a job that is due, and takes a step. A new job takes `job_seconds`.
    pub(super) fn step(&mut self, job_seconds: u64) {
        let time = &self.source.time;
        if let Some((job, _)) = self.job.take_if(|(_, done_at)| *done_at <= time.now()) {
            self.uploader.finish(job.run());
        }
        if let Some(job) = self.uploader.step() {
            self.job = Some((job, time.now() + job_seconds));
        }
    }

    /// The seconds until it has something to do.
    pub(super) fn wait_seconds(&self) -> Option<u64> {
        let now = self.source.time.now();
        let job = self.job.as_ref().map(|(_, done_at)| done_at.saturating_sub(now));
        job.into_iter().chain(self.uploader.wait().map(|wait| wait.as_secs())).min()
    }

    /// Takes over the uploader's figure, and looks for its objects.
    pub(super) fn follow(&mut self, uploader: &MemberSource) {
        let now = self.source.now();
        let health = *uploader.health.lock();
        let Some(revision) = health.revision() else { return };
        self.source.health.lock().adopt(revision, health.age(now), now);
        let landmark = uploader.landmark.lock().clone();
        if let Some(landmark) = landmark.filter(|_| health.age(now) <= 2 * self.options.interval) {
            // A failure counts as a miss.
            drop(self.sharing.check(&self.options.location, &landmark));
        }
    }
}

impl Source for MemberSource {
    fn cluster(&self) -> ClusterId {
        self.replicated.lock().model.timeline.cluster
    }

    fn generation(&self) -> Option<u64> {
        let replicated = self.replicated.lock();
        let stale = self.stale.lock().as_ref().map(|pin| pin.position().term);
        stale.or((replicated.leader == Some(self.number)).then_some(replicated.log.position.term))
    }

    fn confirm(&self, generation: u64) -> bool {
        let replicated = self.replicated.lock();
        replicated.leader == Some(self.number) && replicated.log.position.term == generation
    }

    fn pin(&self) -> io::Result<Pin> {
        let stale = self.stale.lock().clone();
        Ok(stale.unwrap_or_else(|| self.replicated.lock().log.pin()))
    }

    fn backup(&self, pin: Pin) -> io::Result<Box<dyn Read + '_>> {
        let cluster = self.cluster();
        Ok(Box::new(Cursor::new(self.replicated.lock().log.backup(pin, cluster))))
    }

    fn unix_seconds(&self) -> u64 {
        self.time.now().saturating_add_signed(self.replicated.lock().ahead[self.number])
    }

    fn now(&self) -> Duration {
        Duration::from_secs(self.time.now())
    }

    fn report(&self, event: Event<'_>) {
        self.health.lock().observe(&event, self.now(), self.unix_seconds());
        self.hold.lock().observe(&event, self.now());
        self.replicated.lock().model.claims.record(&event, self.time.now());
        match event {
            Event::Saved(saved) => *self.landmark.lock() = Some(Landmark::of(&saved)),
            Event::Leads(_) | Event::Gap(_) => *self.landmark.lock() = None,
            _ => {}
        }
    }
}
