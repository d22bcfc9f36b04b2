//! The worker that applies committed entries, publishes the new state, and returns outcomes to the waiting clients.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_machine as machine;
use kvorum_machine::{BatchOutcome, Checkpoint, Machine, MachineReader, PartialReply, Pin};
use kvorum_types::{Incarnation, MemberId, Position};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::checkpoints::Schedule;
use super::counters::{ApplyCounters, ApplyFigures};
use crate::environment::{Bell, Clock, Step};
use crate::errors::FatalError;
use crate::messages::{Entry, Payload, membership};
use crate::observe::Observers;
use crate::stop::Stop;

/// Limit of the job queue. openraft submits one job at a time and waits for it.
const JOBS_MAX: usize = 4;
/// Approximate size of an entry in the log, without its payload.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// Retry interval while the store's tail of unwritten revisions is full.
const BEHIND_INTERVAL: Duration = Duration::from_millis(2);

/// Retry interval for installing a snapshot on a full disk. Each attempt copies the snapshot until the disk is full
/// again.
const NO_ROOM_INTERVAL: Duration = Duration::from_secs(5);

type Done = oneshot::Sender<io::Result<()>>;

enum Job {
    Apply(Vec<Entry>, Done),
    Install(Checkpoint, Done),
}

/// Submits jobs to the applier.
#[derive(Clone)]
pub(crate) struct ApplierHandle {
    jobs: Arc<Mutex<VecDeque<Job>>>,
    /// Requests for a pin of the state. None once the applier has stopped.
    pins: Arc<Mutex<Option<Vec<oneshot::Sender<Pin>>>>>,
    /// Set to request a checkpoint before one is due.
    checkpoint_wanted: Arc<AtomicBool>,
    counters: Arc<ApplyCounters>,
    /// Reports to the server what it counts.
    pub(crate) observers: Arc<Observers>,
    bell: Bell,
}

impl ApplierHandle {
    pub(crate) fn new(bell: Bell) -> ApplierHandle {
        let pins = Arc::new(Mutex::new(Some(Vec::new())));
        let (checkpoint_wanted, counters, observers) = Default::default();
        ApplierHandle { jobs: Arc::default(), pins, checkpoint_wanted, counters, observers, bell }
    }

    /// Statistics about applying.
    pub(crate) fn figures(&self) -> ApplyFigures {
        self.counters.read()
    }

    /// Applies entries. Returns once they are applied and published.
    pub(crate) async fn apply(&self, entries: Vec<Entry>) -> io::Result<()> {
        self.run(|done| Job::Apply(entries, done)).await
    }

    /// Replaces the state by a checkpoint. Returns once that is done.
    pub(crate) async fn install(&self, checkpoint: Checkpoint) -> io::Result<()> {
        self.run(|done| Job::Install(checkpoint, done)).await
    }

    /// Pins the last published state. Waits for the job that is running, but not for queued ones.
    pub(crate) async fn pin(&self) -> io::Result<Pin> {
        let gone = || io::Error::other("the state machine has no state yet, or has stopped");
        let (pinned_tx, pinned) = oneshot::channel();
        match &mut *self.pins.lock() {
            Some(pins) => pins.push(pinned_tx),
            None => return Err(gone()),
        }
        self.bell.ring();
        pinned.await.map_err(|_| gone())
    }

    /// Requests a checkpoint. It is written as soon as no other is being written.
    pub(crate) fn want_checkpoint(&self) {
        self.checkpoint_wanted.store(true, Ordering::Relaxed);
        self.bell.ring();
    }

    async fn run(&self, job: impl FnOnce(Done) -> Job) -> io::Result<()> {
        let (done, finished) = oneshot::channel();
        {
            let mut jobs = self.jobs.lock();
            assert!(
                jobs.len() < JOBS_MAX,
                "{} jobs wait: openraft submits one at a time",
                jobs.len()
            );
            jobs.push_back(job(done));
        }
        self.bell.ring();
        finished.await.map_err(|_| io::Error::other("the state machine has stopped"))?
    }
}

/// Entries that were applied together, and published.
pub(crate) struct Applied {
    /// The outcomes of this member's batches.
    pub(crate) outcomes: Vec<BatchOutcome<PartialReply>>,
    /// The term of the last entry if it is the first of its term.
    pub(crate) newer_term: Option<u64>,
    pub(crate) last_index: u64,
    /// The time at which applying began.
    pub(crate) since: Duration,
}

/// Waits for entries to be applied here.
pub(crate) trait ApplyListener: Send {
    /// Reports entries as applied and published.
    fn applied(&self, applied: Applied);

    /// Reports that a snapshot up to `end` was installed in place of entries.
    fn installed(&self, end: Position);
}

/// Decides when the next checkpoint is due.
///
/// A checkpoint costs about as much as the last one did, so the log may grow by the size of the last checkpoint before
/// the next one is worth its cost. The size of the current live data would not do: where nothing is ever deleted, it
/// grows as fast as the log.
pub(crate) struct CheckpointPolicy {
    /// Minimum bytes of log between two checkpoints.
    pub(crate) bytes_min: u64,
    /// Bytes of log applied since the last checkpoint, or since the start.
    pub(crate) bytes: u64,
    /// Approximate size of the last checkpoint.
    pub(crate) last_bytes: u64,
}

impl CheckpointPolicy {
    fn is_due(&self) -> bool {
        self.bytes >= self.bytes_min.max(self.last_bytes)
    }

    fn begin(&mut self, live_bytes: u64) {
        self.bytes = 0;
        self.last_bytes = live_bytes;
    }
}

/// The worker. See the module documentation.
///
/// - The listener learns of an entry or a snapshot only after its state is published.
pub(crate) struct Applier {
    pub(crate) machine: Machine,
    pub(crate) reader: MachineReader,
    pub(crate) handle: ApplierHandle,
    /// This member and its current run. Only the outcomes of its own batches are returned to clients.
    pub(crate) own_run: (MemberId, Incarnation),
    pub(crate) listener: Box<dyn ApplyListener>,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) policy: CheckpointPolicy,
    pub(crate) clock: Arc<Clock>,
    pub(crate) stop: Arc<Stop>,
}

impl Applier {
    pub(crate) fn step(&mut self) -> Step {
        self.send_pins();
        if self.handle.checkpoint_wanted.swap(false, Ordering::Relaxed) {
            self.write_checkpoint();
        }
        if self.reader.store().sizes().tail_is_full && !self.stop.are_workers_stopped() {
            // The store's worker writes the tail behind and so makes room.
            return Step::Wait(Some(BEHIND_INTERVAL));
        }
        let job = self.handle.jobs.lock().pop_front();
        match job {
            Some(Job::Apply(entries, done)) => {
                let applied = self.apply(entries);
                self.finish(applied, done);
                Step::Again
            }
            Some(Job::Install(checkpoint, done)) => self.install(checkpoint, done),
            None if self.stop.are_workers_stopped() => {
                // Dropping the requests tells their callers that no pin comes.
                *self.handle.pins.lock() = None;
                Step::Stopped
            }
            None => Step::Wait(None),
        }
    }

    /// Sends a pin to every caller that is still waiting for one.
    fn send_pins(&self) {
        let wanted = self.handle.pins.lock().as_mut().map(std::mem::take).unwrap_or_default();
        for pinned in wanted {
            if let Some(pin) = self.machine.pin() {
                drop(pinned.send(pin));
            }
        }
    }

    fn finish(&self, result: Result<(), machine::FatalError>, done: Done) {
        let reply = match result {
            Ok(()) => Ok(()),
            Err(error) => {
                let error = Arc::new(error);
                self.stop.fail(FatalError::Machine(error.clone()));
                Err(io::Error::other(error))
            }
        };
        let _ = done.send(reply);
    }

    fn apply(&mut self, entries: Vec<Entry>) -> Result<(), machine::FatalError> {
        let before = self.machine.applied();
        let mut outcomes = Vec::new();
        let began = self.clock.now();
        let mut since = began;
        for entry in entries {
            let (position, payload) = (entry.position(), to_machine(entry.payload));
            self.policy.bytes += payload_bytes(&payload) + ENTRY_OVERHEAD_BYTES;
            outcomes.append(&mut self.machine.apply_deferred(
                position,
                payload,
                Some(self.own_run),
            )?);
            let now = self.clock.now();
            self.handle.counters.applied(now.saturating_sub(since));
            since = now;
        }
        self.machine.publish();
        let Some(last) = self.machine.applied() else { return Ok(()) };
        debug_assert_eq!(self.reader.applied(), Some(last), "an entry is answered unpublished");
        self.listener.applied(Applied {
            outcomes,
            newer_term: newer_term(before, last),
            last_index: last.index,
            since: began,
        });
        if self.policy.is_due() {
            self.write_checkpoint();
        }
        Ok(())
    }

    fn install(&mut self, checkpoint: Checkpoint, done: Done) -> Step {
        self.handle.counters.set_installing(true);
        let installed = self.machine.install(&checkpoint);
        if let Err(error) = &installed
            && error.is_out_of_space()
        {
            if self.stop.are_workers_stopped() {
                // The job is dropped, which tells its caller that the member stops.
                return Step::Again;
            }
            if let Some(suppressed) = self.schedule.warnings.pass("install") {
                tracing::warn!(
                    member = %self.own_run.0,
                    snapshot = %checkpoint.position(),
                    %error,
                    suppressed,
                    retry_in = ?NO_ROOM_INTERVAL,
                    "disk is full: cannot install a snapshot, will retry; free or add disk space"
                );
            }
            self.handle.jobs.lock().push_front(Job::Install(checkpoint, done));
            return Step::Wait(Some(NO_ROOM_INTERVAL));
        }
        let end = checkpoint.position();
        // The installed checkpoint's file can be deleted once nothing else uses it.
        drop(checkpoint);
        if installed.is_ok() {
            self.note_installed(end);
        }
        self.handle.counters.set_installing(false);
        self.finish(installed, done);
        Step::Again
    }

    fn note_installed(&mut self, end: Position) {
        debug_assert_eq!(self.reader.applied(), Some(end), "a snapshot is reported unpublished");
        self.schedule.installed();
        self.policy.begin(self.reader.store().sizes().in_use_bytes);
        self.listener.installed(end);
        tracing::info!(position = %end, "snapshot installed");
    }

    /// Requests a checkpoint, unless one is being written or the disk is full.
    fn write_checkpoint(&mut self) {
        let bytes = self.reader.store().sizes().in_use_bytes;
        if self.schedule.want(bytes, || self.machine.pin()) {
            self.policy.begin(bytes);
        }
    }
}

fn newer_term(before: Option<Position>, last: Position) -> Option<u64> {
    let is_newer = before.is_none_or(|before| before.term < last.term);
    is_newer.then_some(last.term)
}

fn payload_bytes(payload: &machine::Payload) -> u64 {
    match payload {
        machine::Payload::Blank => 0,
        machine::Payload::Commands(bytes) => bytes.len() as u64,
        machine::Payload::Membership { encoded, .. } => encoded.len() as u64,
    }
}

/// Converts an entry's payload to the state machine's type.
pub(crate) fn to_machine(payload: Payload) -> machine::Payload {
    match payload {
        Payload::Blank => machine::Payload::Blank,
        Payload::Commands(proposal) => machine::Payload::Commands(proposal.entry),
        Payload::Membership(membership) => machine::Payload::Membership {
            encoded: membership::encode(&membership),
            members: membership::seeds(&membership),
        },
    }
}
