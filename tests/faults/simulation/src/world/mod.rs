//! The simulated world: members on machines of their own, the network between them, and clients.
//!
//! ```text
//! run of a member        engine and tasks of one Member (crates/consensus), its workers (log, state, store,
//!                        checkpoints, leases) a task each, its watch hub: one group, which ends as one
//! machine                an address, and a FaultyDisk with the log, the segments and the manifests; outlives its runs
//! ```
//!
//! Faults and clients name machines. Members find each other by address, and the id of the member on a machine can
//! change: with autopilot it is random, and new after each loss of the data.
//!
//! Everything runs in one thread, on [`SimRuntime`]. A run of a member ends between two turns of its tasks: data that
//! it had not written stays unwritten, and after a loss of power the seed decides about data that it had not synced.

mod answered;
mod apart;
mod autopilot;
mod backups;
mod bandwidth;
mod compaction;
mod copies;
mod corrupt_files;
mod custody;
mod disaster;
mod disk_layout;
mod doctor;
mod excuse;
mod flags;
mod handshake;
mod hashes;
mod hold;
mod host;
mod keep_alives;
mod losses;
mod members;
mod mounts;
mod network;
mod node;
mod pipe;
mod process;
mod put_back;
mod recovery;
mod remedies;
mod restore;
mod rot;
mod scripted;
mod sightings;
mod small_disks;
mod state_corruption;
mod statefulset;
mod tolerance;
mod wipe;
mod witness;
mod witness_faults;
mod workers;
mod zones;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_checkers::cluster::{Observation, Sighting};
use kvorum_checkers::history::ClockJump;
use kvorum_checkers::{
    custody as custody_checker, doctor as doctor_checker, keep_alive, quorum,
    recovery as recovery_checker,
};
use kvorum_consensus::{Member, MemberSetup, StartError, Workers};
use kvorum_types::{ClusterId, MemberId, Position};
use openraft_rt::AsyncRuntime;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use self::answered::AnsweredVoters;
use self::backups::Backups;
use self::copies::Guard;
use self::network::Links;
use self::node::Node;
use self::scripted::Interceptor;
use self::sightings::Logs;
use self::statefulset::StatefulSet;
use crate::location::Location;
use crate::machine_id::MachineId;
use crate::profile::{Profile, SILENCE_MAX};
use crate::runtime::{GroupId, SimRuntime, scheduler};
use crate::workload::connection::{ClientWorld, MemberConnection};

pub use self::handshake::Endpoint;
pub use self::members::MACHINES_MAX;
pub use self::network::{Blocked, Route, Way};
pub use self::pipe::{Rx, Tx};
pub use self::scripted::WorkerTask;

/// A simulated member.
pub type SimMember = Member<(SimRuntime, Endpoint)>;

/// Starts a member. The future is boxed, so the engine is compiled with this crate, and not again with each of its users.
#[inline(never)]
fn start_member(
    start: MemberSetup<Endpoint>,
) -> BoxFuture<'static, Result<(SimMember, Workers), StartError>> {
    SimMember::open(start).boxed()
}

/// The id of the cluster without autopilot.
const CLUSTER: ClusterId = ClusterId(0x51);

/// The number of recent events kept for reports.
const EVENTS: usize = 400;

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The world. Clones share their state.
#[derive(Clone)]
pub struct World {
    shared: Arc<Shared>,
}

struct Shared {
    profile: Profile,
    location: Location,
    /// The world that this one was copied from, and reports to.
    parent: Option<World>,
    state: Mutex<State>,
    is_over: AtomicBool,
    /// True while no fault is repaired.
    is_held: watch::Sender<bool>,
    /// True while the operator gives no commands.
    is_hands_off: watch::Sender<bool>,
    /// Held during a membership change.
    operator: Arc<tokio::sync::Mutex<()>>,
    interceptor: Mutex<Option<Interceptor>>,
}

struct State {
    /// The existing machines.
    nodes: BTreeMap<MachineId, Node>,
    /// The newest machine id. Ids are never reused.
    last_id: u64,
    /// The members whose removal was requested, and may have happened.
    removals: BTreeSet<MemberId>,
    /// The number of lost members that the operator is replacing, or is about to.
    replacement_count: usize,
    answered: AnsweredVoters,
    quorum_events: Vec<(u64, quorum::Event)>,
    custody_events: Vec<custody_checker::Event>,
    recovery_events: Vec<recovery_checker::Event>,
    doctor_events: Vec<doctor_checker::Event>,
    keepers: Vec<keep_alive::Keeper>,
    links: Links,
    events: VecDeque<String>,
    /// Errors that were noticed during the run.
    wrong: Vec<String>,
    /// The number of faults of each kind.
    faults: BTreeMap<&'static str, u64>,
    /// Observations of the members, for the checker.
    sightings: Vec<Sighting>,
    logs: Logs,
    tolerance: tolerance::Tolerance,
    resignation: Option<witness::Resignation>,
    leaps: Vec<ClockJump>,
    /// The newest term at the time when the last member served again after the faults.
    calm_term: Option<u64>,
    /// Set while copies run beside the cluster.
    guard: Option<Guard>,
    /// The world in which a history of its own is made now.
    second_world: Option<World>,
    /// In such a world: the last entry that was acknowledged before it was copied.
    split_at: Option<Position>,
    statefulset: StatefulSet,
    backups: Backups,
}

impl State {
    /// The machines of the cluster, without copies that run beside it.
    fn own_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| !node.is_apart)
    }
}

/// The records of a world after its end.
#[derive(Debug, Default)]
pub struct Record {
    /// The most recent events.
    pub last_events: Vec<String>,
    /// Errors that were noticed during the run.
    pub wrong: Vec<String>,
    /// The number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Observations of the members, for the checker.
    pub sightings: Vec<Sighting>,
    /// The majorities that were connected, and the writes that they took.
    pub quorum_events: Vec<(u64, quorum::Event)>,
    /// The data that members gave up, and the empty clusters that they bootstrapped.
    pub custody_events: Vec<custody_checker::Event>,
    /// The state that the cluster reached by itself after the faults.
    pub recovery_events: Vec<recovery_checker::Event>,
    /// The diagnoses, and the truth at their time.
    pub doctor_events: Vec<doctor_checker::Event>,
    /// The clients that have sent keep-alives without a pause, and their answers.
    pub keepers: Vec<keep_alive::Keeper>,
    /// Clock jumps.
    pub leaps: Vec<ClockJump>,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").finish_non_exhaustive()
    }
}

impl World {
    /// A world whose members are not started yet. Use it only within a running simulation.
    pub fn new(profile: Profile) -> World {
        let ids = (1..=profile.machine_count()).map(MachineId);
        let state = State {
            nodes: ids.clone().map(|id| (id, Node::new(id, &profile))).collect(),
            answered: AnsweredVoters::new(
                ids.map(MachineId::assigned_member),
                profile.auto_promote,
            ),
            tolerance: tolerance::Tolerance::default(),
            resignation: None,
            quorum_events: Vec::new(),
            custody_events: Vec::new(),
            recovery_events: Vec::new(),
            doctor_events: Vec::new(),
            keepers: Vec::new(),
            replacement_count: 0,
            last_id: profile.machine_count(),
            removals: BTreeSet::new(),
            links: Links::new(&profile),
            events: VecDeque::new(),
            wrong: Vec::new(),
            faults: BTreeMap::new(),
            sightings: Vec::new(),
            logs: Logs::default(),
            leaps: Vec::new(),
            calm_term: None,
            guard: None,
            second_world: None,
            split_at: None,
            statefulset: StatefulSet::default(),
            backups: Backups::default(),
        };
        let shared = Shared {
            location: Location::new(profile.switches.witness.unwrap_or_default()),
            profile,
            parent: None,
            state: Mutex::new(state),
            is_over: AtomicBool::new(false),
            is_held: watch::Sender::new(false),
            is_hands_off: watch::Sender::new(false),
            operator: Arc::default(),
            interceptor: Mutex::default(),
        };
        World { shared: Arc::new(shared) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    /// The properties drawn for this world.
    pub fn profile(&self) -> &Profile {
        &self.shared.profile
    }

    /// True if the members run with autopilot.
    pub fn has_autopilot(&self) -> bool {
        self.profile().switches.autopilot.is_some()
    }

    /// Records an event.
    pub fn record(&self, what: impl fmt::Display) {
        if let Some(parent) = &self.shared.parent {
            return parent.record(&format_args!("apart: {what}") as &dyn fmt::Display);
        }
        let now = Duration::from_nanos(scheduler::now());
        let line = format!("{:>12.6} {what}", now.as_secs_f64());
        scheduler::record(line.as_bytes());
        let mut state = self.state();
        if state.events.len() == EVENTS {
            state.events.pop_front();
        }
        state.events.push_back(line);
    }

    /// Records an error.
    pub fn record_error(&self, what: impl fmt::Display) {
        self.record(format_args!("WRONG {what}"));
        self.shared.parent.as_ref().unwrap_or(self).state().wrong.push(what.to_string());
    }

    /// Counts a fault and records it.
    pub fn record_fault(&self, kind: &'static str, what: impl fmt::Display) {
        self.count_fault(kind);
        self.record(format_args!("{kind}: {what}"));
    }

    /// Counts a fault, or a sign of what members have done, that is too common to be recorded.
    fn count_fault(&self, kind: &'static str) {
        *self.state().faults.entry(kind).or_default() += 1;
        // The signs of other kinds describe the checked cluster alone.
        if let Some(parent) = self.shared.parent.as_ref().filter(|_| kind.starts_with("backups")) {
            parent.count_fault(kind);
        }
    }

    /// Takes the records of the world.
    pub fn take_record(&self) -> Record {
        let mut state = self.state();
        Record {
            last_events: mem::take(&mut state.events).into(),
            wrong: mem::take(&mut state.wrong),
            faults: mem::take(&mut state.faults),
            sightings: mem::take(&mut state.sightings),
            quorum_events: mem::take(&mut state.quorum_events),
            custody_events: mem::take(&mut state.custody_events),
            recovery_events: mem::take(&mut state.recovery_events),
            doctor_events: mem::take(&mut state.doctor_events),
            keepers: mem::take(&mut state.keepers),
            leaps: mem::take(&mut state.leaps),
        }
    }

    /// Drops all members, which breaks the reference cycle between them and the world.
    pub fn take_apart(&self) {
        let nodes = mem::take(&mut self.state().nodes);
        drop(nodes);
        let second_world = self.state().second_world.take();
        let successor = self.state().backups.successor.take();
        second_world.iter().chain(&successor).for_each(World::take_apart);
    }

    /// Tells clients to stop.
    pub fn end(&self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        self.grow_disks();
        self.record("no more faults; clients end");
    }

    /// Records that the faults are over, and returns the time.
    pub fn be_calm(&self) -> u64 {
        self.record_sighting(MemberId::default(), Observation::FaultsOver);
        self.now()
    }

    /// Checks that healthy members kept their leader.
    pub fn check_leader_stayed(&self) {
        let now = self.newest_term();
        let before = self.state().calm_term;
        if before.is_some_and(|before| before < now) {
            self.record_error(format_args!(
                "an election without a fault: the term was {before:?}, and is {now}"
            ));
        }
    }

    /// The newest term that a running member knows.
    pub fn newest_term(&self) -> u64 {
        let state = self.state();
        let running = state.own_nodes().filter_map(|node| node.member.as_ref());
        running.map(|member| member.status().term).max().unwrap_or_default()
    }

    /// The leader, as running members know it.
    pub fn leader(&self) -> Option<MachineId> {
        let state = self.state();
        let running = state.own_nodes().filter_map(|node| Some((node.id, node.member.as_ref()?)));
        let mut leading = running.filter(|(_, member)| member.status().is_leader);
        leading.next().map(|(id, _)| id)
    }

    /// Hands the leadership to the member with the longest election timeout, if there is one and it runs.
    pub async fn lead_patiently(&self) {
        let patient = self.profile().patient_member();
        let Some(to) = patient.filter(|id| self.member(*id).is_some()) else { return };
        let Some(leader) = self.leader().filter(|leader| *leader != to) else { return };
        self.hand_over(leader, Some(to));
        for _ in 0..20 {
            if self.leader() == Some(to) {
                return;
            }
            self.sleep(Duration::from_millis(50)).await;
        }
    }

    /// Asks a leader to hand over to a member, or to any.
    pub fn hand_over(&self, leader: MachineId, to: Option<MachineId>) {
        let Some(member) = self.member(leader) else { return };
        let to = to.and_then(|to| self.member_id(to));
        self.spawn_on(
            leader,
            async move { member.transfer_leadership(to).await }.map(|_| ()).boxed(),
        );
    }

    /// The id of the member on a machine. None while a member with autopilot has none.
    pub fn member_id(&self, id: MachineId) -> Option<MemberId> {
        self.state().nodes.get(&id)?.member_id
    }

    /// The member on a machine, while it runs.
    pub fn member(&self, id: MachineId) -> Option<SimMember> {
        self.state().nodes.get(&id)?.member.clone()
    }

    /// Runs a task in a member's process. It ends with the process.
    pub fn spawn_on(&self, id: MachineId, task: BoxFuture<'static, ()>) {
        scheduler::spawn_in(self.group(id), task);
    }

    /// Runs a task in a member's process, and returns its result. None if the process ends before.
    async fn run_on<T: Send + 'static>(
        &self,
        id: MachineId,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (result, received) = oneshot::channel();
        self.spawn_on(id, async move { drop(result.send(task.await)) }.boxed());
        received.await.ok()
    }

    /// Starts a task in each run of each member, until the world is over.
    fn spawn_on_each_run(
        &self,
        task: impl Fn(MachineId, SimMember) -> BoxFuture<'static, ()> + Send + 'static,
    ) {
        let world = self.clone();
        let spawning = async move {
            let mut runs = BTreeMap::new();
            while !world.is_over() {
                for id in world.machines() {
                    let Some(member) = world.member(id) else { continue };
                    if runs.insert(id, world.group(id)) != Some(world.group(id)) {
                        world.spawn_on(id, task(id, member));
                    }
                }
                world.sleep(Duration::from_millis(50)).await;
            }
        };
        self.spawn(spawning.boxed());
    }

    /// The group of a member's current or last run.
    fn group(&self, id: MachineId) -> GroupId {
        self.state().nodes.get(&id).map(|node| node.group).unwrap_or_default()
    }

    /// Repairs every link and removes all added delay.
    pub fn heal(&self) {
        self.state().links.heal();
        self.location().repair(|_, _| true);
    }

    /// Cuts links, each in one direction. Each needs as many calls of [`World::repair`] as it was cut.
    pub fn cut(&self, ways: &[Way]) {
        let links = &mut self.state().links;
        ways.iter().for_each(|way| links.cut(*way));
    }

    /// Undoes one cut of each link.
    pub fn repair(&self, ways: &[Way]) {
        let links = &mut self.state().links;
        ways.iter().for_each(|way| links.repair(*way));
    }

    /// Stops or resumes all traffic, in both directions, on connections that the first member made to the second.
    pub fn set_mute(&self, made: Way, is_mute: bool) {
        self.state().links.set_mute(made, is_mute);
    }

    /// Blocks the connections that the first member of each pair opens to the second.
    pub fn block(&self, ways: &[Way], how: Blocked) {
        ways.iter().for_each(|way| self.state().links.block(*way, how));
        let world = self.clone();
        let breaking = async move {
            world.sleep(SILENCE_MAX).await;
            world.state().links.break_unresponsive();
        };
        self.spawn(breaking.boxed());
    }

    /// Undoes one [`World::block`].
    pub fn unblock(&self, ways: &[Way], how: Blocked) {
        ways.iter().for_each(|way| self.state().links.unblock(*way, how));
    }

    /// Adds a delay to messages in one direction.
    pub fn slow_down(&self, way: Way, by: Duration) {
        self.state().links.slow_down(way, by);
    }

    /// Limits the rate of all links.
    pub fn narrow_links(&self, bytes_per_second: u64) {
        self.state().links.bandwidth.bytes_per_second = Some(bytes_per_second);
    }

    /// Removes a delay that [`World::slow_down`] added.
    pub fn speed_up(&self, way: Way, by: Duration) {
        self.state().links.speed_up(way, by);
    }

    /// Breaks every connection between two members.
    pub fn break_between(&self, one: MachineId, other: MachineId) {
        self.state().links.break_between(one, other);
    }
}

impl ClientWorld for World {
    fn now(&self) -> u64 {
        scheduler::now()
    }

    fn random(&self, bound: u64) -> u64 {
        scheduler::random() % bound
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        SimRuntime::sleep(time).boxed()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        scheduler::spawn_in(Default::default(), task);
    }

    fn machines(&self) -> Vec<MachineId> {
        self.state().own_nodes().map(|node| node.id).collect()
    }

    fn connection(&self, id: MachineId) -> Option<MemberConnection> {
        self.state().nodes.get(&id)?.connection.clone()
    }

    fn clock_rates(&self) -> (u64, u64) {
        self.profile().clock_rates
    }

    fn compacts_by_itself(&self) -> bool {
        self.profile().switches.compaction.is_some()
    }

    fn is_over(&self) -> bool {
        self.shared.is_over.load(Ordering::Relaxed)
    }

    fn has_served(&self, id: MachineId) {
        self.record_observation(id, Observation::Served);
        let term = self.newest_term();
        self.state().calm_term = Some(term);
    }
}
