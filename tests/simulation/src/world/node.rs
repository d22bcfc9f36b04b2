//! A member's machine: its disk, its clock, and the member's current run.

use std::fmt;
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::{
    Clock, FatalError, Identity, IdentityError, ProposeError, Settings, Start, StartError, Step,
    Worker,
};
use kvorum_disk::{Disk, FaultyDisk, Op};
use kvorum_judges::cluster::Observation;
use kvorum_judges::history::ClockJump;
use kvorum_pool::BufferPool;
use kvorum_proto::entry::{CommandKind, MemberAttributes};
use kvorum_types::MemberId;
use kvorum_wal::OpenError;
use kvorum_watch::Hub;
use openraft_rt::AsyncRuntime;
use prost::Message;
use tokio::sync::{Notify, watch};

use super::damaged_files::DamagedFiles;
use super::disk_layout::{DATA_DIR, WAL_DIR};
use super::excuse;
use super::network::Endpoint;
use super::rot::Rot;
use super::{CLUSTER, SimMember, World};
use crate::profile::Profile;
use crate::runtime::{GroupId, SimRuntime, scheduler};
use crate::workload::connection::{ClientWorld, MemberConnection};

const POOL_BYTES: usize = 1 << 20;

/// The capacity of a healthy disk. A smaller one means that a fault filled the disk.
const ROOM: u64 = 1 << 40;

/// The time after which a member that stopped because it was removed is started once more. It has to refuse.
const STARTED_AGAIN: Duration = Duration::from_millis(50);

/// The retry interval of a member that could not announce its client URLs.
const TOLD_AGAIN: Duration = Duration::from_millis(100);

/// The name of the worker that writes manifests.
const CHECKPOINT_WORKER: &str = "kv-checkpoint";

/// A machine.
pub(super) struct Node {
    pub id: MemberId,
    /// An initial member is told to join, or an added one to bootstrap.
    pub has_wrong_flags: bool,
    /// The directory was wiped, so the member has to be refused.
    pub is_wiped: bool,
    /// The operator works on the machine, and nothing starts the member.
    pub is_switched_off: bool,
    is_halted: bool,
    /// The group of the current or last run.
    pub group: GroupId,
    pub disk: FaultyDisk,
    /// True if the member runs or is about to.
    is_up: bool,
    pub member: Option<SimMember>,
    pub connection: Option<MemberConnection>,
    closed: watch::Sender<bool>,
    /// A fault was planned on the disk of this run, which may stop the member or keep it from starting.
    pub may_fail: bool,
    /// Damage in the middle of the log.
    pub rot: Option<Rot>,
    /// Segments or manifests are damaged, or are about to be.
    pub is_damaged: bool,
    /// The files that such a fault has changed.
    pub damaged_files: DamagedFiles,
    /// The member has stopped for a damaged record that its peers have compacted.
    pub has_lost_record: bool,
    /// The disk was replaced by an older copy, so the member has to stop once its peers have told it.
    is_put_back: bool,
    /// The time by which the clock jumped ahead, in nanoseconds.
    leapt: Arc<AtomicU64>,
    rate: u64,
    /// The machine has lost its power, so the clock starts anew with the next run.
    is_rebooted: bool,
    /// The added delay of each worker step, in nanoseconds.
    slow: Arc<AtomicU64>,
}

impl Node {
    pub fn new(id: MemberId) -> Node {
        Node {
            id,
            has_wrong_flags: false,
            is_wiped: false,
            is_switched_off: false,
            is_halted: false,
            group: scheduler::new_group(),
            disk: FaultyDisk::new(),
            is_up: false,
            member: None,
            connection: None,
            closed: watch::Sender::new(false),
            may_fail: false,
            rot: None,
            is_damaged: false,
            damaged_files: DamagedFiles::default(),
            has_lost_record: false,
            is_put_back: false,
            leapt: Arc::default(),
            rate: 1000,
            is_rebooted: false,
            slow: Arc::default(),
        }
    }

    /// The machine of the only member of a cluster that was restored from a backup onto `disk`.
    pub fn restored(id: MemberId, disk: FaultyDisk, group: GroupId) -> Node {
        Node { disk, group, ..Node::new(id) }
    }

    /// True if the member runs or starts, and need not be refused.
    pub fn takes_part(&self) -> bool {
        self.is_up && !self.is_halted && !self.is_wiped
    }

    /// True if nothing on the machine keeps the member from working.
    pub fn is_healthy(&self) -> bool {
        let is_slow = self.slow.load(Ordering::Relaxed) > 0;
        let has_damage = self.rot.is_some() || self.is_damaged;
        !(self.may_fail || has_damage || self.has_wrong_flags || is_slow)
    }

    fn settings(&self, identity: Identity, profile: &Profile) -> Settings {
        let mut settings =
            Settings::new(identity.member, identity.cluster, identity.initial_members);
        settings.initialise = identity.initialise;
        settings.health_interval = profile.health_interval;
        settings.auto_promote = profile.auto_promote;
        settings.pre_vote = profile.pre_vote;
        settings.heartbeat_interval = profile.heartbeat_interval;
        settings.election_timeout = profile.election_timeout_of(self.id);
        settings.catchup_entries = profile.catchup_entries;
        settings.catchup_bytes = profile.catchup_bytes;
        settings.checkpoint_bytes = profile.checkpoint_bytes;
        settings.lease_checkpoint_interval = profile.lease_checkpoint_interval;
        // A machine that stands still for a minute is not a hanging disk.
        settings.step_time_max = Duration::from_secs(3600);
        settings
    }

    pub fn start_with(&self, identity: Identity, world: &World) -> Start<Endpoint> {
        let (profile, cluster) = (world.profile(), identity.cluster);
        let (group, leapt) = (self.group, self.leapt.clone());
        let clock = Clock::new(move || {
            scheduler::shown(group) + Duration::from_nanos(leapt.load(Ordering::Relaxed))
        });
        Start {
            settings: self.settings(identity, profile),
            disk: Arc::new(self.disk.clone()),
            data_dir: PathBuf::from(DATA_DIR),
            wal_dir: PathBuf::from(WAL_DIR),
            mvcc: profile.mvcc.clone(),
            wal: profile.wal.clone(),
            transport: Arc::new(Endpoint { me: self.id, cluster, world: world.clone() }),
            pool: BufferPool::new(POOL_BYTES),
            clock: Some(clock),
        }
    }
}

impl World {
    /// Starts a stopped member with the data on its disk.
    pub fn start(&self, id: MemberId) {
        let mut state = self.state();
        let is_stopped = |node: &&mut Node| !node.is_up && !node.is_switched_off;
        let Some(node) = state.nodes.get_mut(&id).filter(is_stopped) else { return };
        (node.is_up, node.is_halted) = (true, false);
        // The machine's clock goes on between two processes.
        let shown = if mem::take(&mut node.is_rebooted) {
            node.leapt = Arc::default();
            Duration::ZERO
        } else {
            scheduler::shown(node.group)
        };
        node.group = scheduler::new_group();
        scheduler::set_clock(node.group, shown, node.rate);
        node.closed = watch::Sender::new(false);
        node.disk.set_hook(note_op);
        node.rot = node.rot.take().filter(|rot| rot.is_on(&node.disk));
        if node.is_damaged {
            node.damaged_files.forget_deleted(&node.disk);
        }
        let group = node.group;
        drop(state);
        self.note(format_args!("{id} starts"));
        let world = self.clone();
        let starting = async move { world.run_member(id).await };
        scheduler::spawn_in(group, starting.boxed());
    }

    async fn run_member(&self, id: MemberId) {
        let identity = match self.identify(id).await {
            Ok(identity) => identity,
            Err(IdentityError::Log(error)) => return self.not_started(id, &StartError::Log(error)),
            Err(IdentityError::List(_)) => return self.not_started(id, &StartError::Removed),
            Err(error) => return self.refused(id, format!("{error:?}"), self.is_wiped(id), false),
        };
        let is_foreign = identity.cluster != CLUSTER;
        let Some(start) = self.state().nodes.get(&id).map(|it| it.start_with(identity, self))
        else {
            return;
        };
        let (member, workers) = match SimMember::start(start).await {
            Ok(started) => started,
            Err(error) => return self.not_started(id, &error),
        };
        let slow = self.state().nodes.get(&id).map(|node| node.slow.clone()).unwrap_or_default();
        for worker in workers.all {
            drop(SimRuntime::spawn(run_worker(self.clone(), id, worker, slow.clone())));
        }
        if is_foreign {
            // Neither peers nor clients reach a member of another cluster.
            self.note(format_args!("{id} runs as a member of another cluster"));
            return self.failed(id, &member.fatal().await);
        }
        let reader = member.reader().clone();
        let hub = Hub::new(reader.store().clone(), self.profile().hub.clone());
        let repairs = member.repairs().clone();
        hub.set_repair_check(Box::new(move |revision| repairs.outcome(revision)));
        drop(SimRuntime::spawn(run_hub(self.clone(), id, hub.clone())));
        self.note(format_args!("{id} runs"));
        self.record_observation(id, Observation::Started);
        let fatal = member.fatal();
        let is_rotten;
        drop(SimRuntime::spawn(announce(member.clone(), id)));
        {
            let mut state = self.state();
            let Some(node) = state.nodes.get_mut(&id) else { return };
            is_rotten = node.rot.is_some();
            let closed = node.closed.subscribe();
            let served = Arc::new(member.clone());
            node.connection = Some(MemberConnection { id, served, reader, hub, closed });
            node.member = Some(member);
        }
        if is_rotten {
            self.note_wrong(format_args!("{id} starts on a log that is damaged in its middle"));
        }
        let failure = fatal.await;
        self.failed(id, &failure);
    }

    fn not_started(&self, id: MemberId, error: &StartError) {
        let is_removed = matches!(error, StartError::Removed);
        let is_excused = match error {
            StartError::Removed => self.is_removal(id),
            StartError::Log(OpenError::Corrupt { .. }) => self.found(id),
            StartError::NoSnapshot(_) if self.is_damaged(id) => true,
            StartError::Fatal(error) if self.damage_explains(id, error) => true,
            _ => self.may_fail(id) && excuse::explains_start(error),
        };
        self.refused(id, error.to_string(), is_excused, is_removed);
    }

    fn refused(&self, id: MemberId, why: String, is_excused: bool, is_removed: bool) {
        self.note_end(id, is_excused, format_args!("does not start: {why}"));
        self.record_observation(id, Observation::StartFailed { why, is_excused });
        self.end_run(
            id,
            move |world| if is_removed { world.destroy_machine(id) } else { world.kill(id) },
        );
    }

    fn failed(&self, id: MemberId, failure: &FatalError) {
        let is_removed = matches!(failure, FatalError::Removed);
        let is_rotten = || self.state().nodes.get(&id).is_some_and(|node| node.rot.is_some());
        let is_excused = match failure {
            FatalError::Removed => self.is_removal(id),
            FatalError::Log(_) if is_rotten() => true,
            FatalError::Outdated { .. } => self.is_put_back(id) || self.is_wiped(id),
            FatalError::LogLost { .. } => self.is_wiped(id),
            _ if self.damage_explains(id, failure) => true,
            _ => self.may_fail(id) && excuse::explains_stop(failure),
        };
        self.note_end(id, is_excused, format_args!("stops: {failure}"));
        self.record_observation(id, Observation::Stopped { why: failure.to_string(), is_excused });
        self.end_run(id, move |world| {
            world.kill(id);
            if !is_removed {
                return;
            }
            let then = world.clone();
            let starting = async move {
                then.sleep(STARTED_AGAIN).await;
                then.start(id);
            };
            world.spawn(starting.boxed());
        });
    }

    /// Marks the damage in a member's log as found. False if there is none.
    fn found(&self, id: MemberId) -> bool {
        let mut state = self.state();
        let rot = state.nodes.get_mut(&id).and_then(|node| node.rot.as_mut());
        rot.is_some_and(|rot| {
            rot.is_found = true;
            true
        })
    }

    pub(super) fn may_fail(&self, id: MemberId) -> bool {
        self.state().nodes.get(&id).is_some_and(|node| node.may_fail)
    }

    /// Records why a run of a member ended, among the events and for the judge.
    fn note_end(&self, id: MemberId, is_excused: bool, why: fmt::Arguments<'_>) {
        if is_excused {
            self.note(format_args!("{id} {why}"));
        } else {
            self.note_wrong(format_args!("{id} {why}"));
        }
    }

    /// Ends the current run of a member from a task outside of it.
    fn end_run(&self, id: MemberId, end: impl FnOnce(&World) + Send + 'static) {
        let (world, group) = (self.clone(), self.group(id));
        let ending = async move {
            if world.group(id) == group {
                end(&world);
            }
        };
        self.spawn(ending.boxed());
    }

    /// Ends the run of a member as SIGKILL does: written data stays.
    pub fn kill(&self, id: MemberId) {
        self.see_log(id);
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        // Dropping the tasks of the run must not touch the data on the disk.
        node.disk = node.disk.fork();
        // The fork has no planned faults, but a full disk stays full.
        node.may_fail = node.disk.total_bytes(Path::new("/data")).is_ok_and(|bytes| bytes < ROOM);
        node.is_up = false;
        let (group, member, connection) = (node.group, node.member.take(), node.connection.take());
        node.closed.send_replace(true);
        drop(state);
        scheduler::end(group);
        drop((member, connection));
    }

    /// Ends the run of a member as a loss of power does: unsynced data is lost, torn or kept.
    pub fn cut_power(&self, id: MemberId) {
        self.kill(id);
        let seed = self.random(u64::MAX);
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        node.disk.power_loss(seed);
        node.is_rebooted = true;
    }

    /// Replaces the disk of a stopped member by an older copy.
    pub(super) fn give_old_disk(&self, id: MemberId, copy: FaultyDisk) {
        if let Some(node) = self.state().nodes.get_mut(&id) {
            // The copy may have been taken while a fault filled the disk.
            copy.set_capacity(None);
            node.disk = copy;
            node.is_put_back = true;
        }
    }

    pub(super) fn change_node(&self, id: MemberId, change: impl FnOnce(&mut Node)) {
        self.state().nodes.get_mut(&id).map(change);
    }

    fn is_wiped(&self, id: MemberId) -> bool {
        self.state().nodes.get(&id).is_some_and(|node| node.is_wiped)
    }

    fn is_put_back(&self, id: MemberId) -> bool {
        self.state().nodes.get(&id).is_some_and(|node| node.is_put_back)
    }

    /// True if a member runs, or is about to.
    pub fn is_running(&self, id: MemberId) -> bool {
        self.state().nodes.get(&id).is_some_and(|node| node.is_up)
    }

    /// Plans a fault on a member's disk. From now on the disk excuses a stop of the member.
    pub fn plan_on_disk(&self, id: MemberId, plan: impl FnOnce(&FaultyDisk)) {
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        node.may_fail = true;
        plan(&node.disk);
    }

    /// Reads a member's disk, or changes something that a healthy member has to tolerate.
    pub fn on_disk<T>(&self, id: MemberId, look: impl FnOnce(&FaultyDisk) -> T) -> Option<T> {
        self.state().nodes.get(&id).map(|node| look(&node.disk))
    }

    /// Halts or resumes a machine.
    pub fn set_halted(&self, id: MemberId, is_halted: bool) {
        let Some(group) = self.state().nodes.get(&id).map(|node| node.group) else { return };
        self.change_node(id, |node| node.is_halted = is_halted);
        if is_halted { scheduler::halt(group) } else { scheduler::resume(group) }
    }

    /// Sets the rate of a machine's clock, in thousandths.
    pub fn set_rate(&self, id: MemberId, rate: u64) {
        let mut state = self.state();
        let Some(node) = state.nodes.get_mut(&id) else { return };
        node.rate = rate;
        scheduler::set_rate(node.group, rate);
    }

    /// Adds a delay of up to `time` to each worker step.
    pub fn set_slow(&self, id: MemberId, time: Duration) {
        if let Some(node) = self.state().nodes.get(&id) {
            node.slow.store(super::nanos(time), Ordering::Relaxed);
        }
    }

    /// Lets the clock of a machine jump ahead, as after a suspension.
    pub fn leap(&self, id: MemberId, by: Duration) {
        let (at, by) = (self.now(), super::nanos(by));
        let mut state = self.state();
        if let Some(node) = state.nodes.get(&id) {
            node.leapt.fetch_add(by, Ordering::Relaxed);
            state.leaps.push(ClockJump { at, by });
        }
    }
}

/// Announces the member's client URLs to the cluster, as every member does once it runs.
async fn announce(member: SimMember, id: MemberId) {
    let client_urls = vec![format!("http://m{}:2379", id.0)];
    let name = format!("m{}", id.0);
    let attributes = MemberAttributes {
        member_id: id.0,
        name,
        client_urls: client_urls.clone(),
        history_mark: 0,
    };
    let request = attributes.encode_to_vec();
    let is_known = || {
        let members = member.reader().members();
        members.iter().any(|known| known.id == id && known.client_urls == client_urls)
    };
    while !is_known() {
        let told = member.propose(CommandKind::MemberAttributes, request.clone().into()).await;
        if matches!(told, Err(ProposeError::Stopped)) {
            return;
        }
        SimRuntime::sleep(TOLD_AGAIN).await;
    }
}

/// Adds a disk operation to the hash of events. The world may be locked now, so it is not used.
fn note_op(op: &Op) {
    scheduler::note(&[op.kind as u8]);
    scheduler::note(op.path.as_os_str().as_encoded_bytes());
    scheduler::note(&op.offset.to_le_bytes());
    scheduler::note(&op.bytes.to_le_bytes());
}

/// Runs a worker's steps whenever it has work, with the delay of a disk between two steps.
pub(super) async fn run_worker(
    world: World,
    id: MemberId,
    mut worker: Worker,
    slow: Arc<AtomicU64>,
) {
    let rung = Arc::new(Notify::new());
    let ring = rung.clone();
    worker.bell().on_ring(move || ring.notify_one());
    let (least, most) = world.profile().step_nanos;
    loop {
        let wait = slow.load(Ordering::Relaxed);
        if wait > 0 {
            SimRuntime::sleep(Duration::from_nanos(world.random(wait))).await;
        }
        worker.bell().take();
        let step = worker.step();
        world.after_step(id);
        if worker.name == CHECKPOINT_WORKER {
            world.check_manifest(id);
        }
        match step {
            Step::Again => {
                let time = least + world.random((most - least).max(1));
                SimRuntime::sleep(Duration::from_nanos(time)).await;
            }
            Step::Wait(None) => rung.notified().await,
            Step::Wait(Some(time)) => {
                let _ = SimRuntime::timeout(time, rung.notified()).await;
            }
            Step::Stopped => return,
        }
    }
}

async fn run_hub(world: World, id: MemberId, hub: Hub) {
    let rung = Arc::new(Notify::new());
    let ring = rung.clone();
    hub.set_wake(Arc::new(move || ring.notify_one()));
    loop {
        match hub.step(Duration::from_nanos(scheduler::now())) {
            kvorum_watch::Step::Again => SimRuntime::sleep(Duration::from_micros(20)).await,
            kvorum_watch::Step::Wait(None) => rung.notified().await,
            kvorum_watch::Step::Wait(Some(time)) => {
                let _ = SimRuntime::timeout(time, rung.notified()).await;
            }
            kvorum_watch::Step::Failed(error) => {
                return world.note_wrong(format_args!("the hub of {id} failed: {error}"));
            }
        }
    }
}
