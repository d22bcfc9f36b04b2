//! Runs one plan: a world made from a seed, faults for a while, the last phase, the checkers.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Either;
use kvorum_checkers::history as checkers;
use kvorum_checkers::report::Found;
use kvorum_random::Random;
use parking_lot::Mutex;

use crate::checking::{self, reported};
use crate::cut::Cut;
use crate::fault_kind::{Kind, WitnessFault};
use crate::faults::{self, Fault};
use crate::machine_id::MachineId;
use crate::migration;
use crate::profile::Profile;
use crate::runtime::{Scheduler, Stuck, scheduler, words_of};
use crate::switches::{AutopilotSwitch, LocationKind, Switches};
use crate::trial::Trial;
use crate::workload::connection::ClientWorld;
use crate::workload::record::{History, Recorder};
use crate::workload::{self, Mix, administrator};
use crate::world::{SimMember, World};

/// The time limit of the last phase.
const LAST_PHASE: Duration = Duration::from_secs(600);

/// One seed in this many has far or narrow links, beside its faults.
const SLOW_LINKS_ONE_IN: u64 = 8;

/// The faults that last while they are held, and the most of them that are repeated for the doctor.
const LASTING: [Kind; 9] = [
    Kind::Kill,
    Kind::PowerLoss,
    Kind::Pause,
    Kind::Isolation,
    Kind::OneWayCut,
    Kind::Partition,
    Kind::PortClosed,
    Kind::DiskError,
    Kind::FullDisk,
];
const REPEATED_MAX: u64 = 3;

/// The faults of pods, beside the lasting ones. No operator changes their members, flags or addresses.
const OF_PODS: [Kind; 9] = [
    Kind::PowerLossEverywhere,
    Kind::LongOutage,
    Kind::Reset,
    Kind::SlowLink,
    Kind::SlowDisk,
    Kind::ClockRate,
    Kind::LeaderMove,
    Kind::LateAnswers,
    Kind::Wiped,
];

/// The outcome of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed of the run.
    pub seed: u64,
    /// The hash of all events of the run, in order.
    pub hash: u64,
    /// The simulated duration.
    pub time: Duration,
    /// The number of requests that clients made.
    pub requests: usize,
    /// The number of events that watchers received.
    pub events: usize,
    /// The number of turns that tasks had.
    pub turns: u64,
    /// The number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// True if the linearizability check reached its limit.
    pub is_undecided: bool,
    /// Everything that is wrong; empty after a good run.
    pub wrong: Vec<Found>,
    /// The last events of the run, for people.
    pub last_events: Vec<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome { seed, hash, time, requests, events, turns, .. } = self;
        writeln!(
            f,
            "seed {seed}: hash {hash:016x}, {:.1} s, {requests} requests, {events} events, {turns} turns",
            time.as_secs_f64()
        )?;
        writeln!(f, "faults: {:?}", self.faults)?;
        if self.is_undecided {
            writeln!(f, "undecided: the linearizability check reached its limit")?;
        }
        if self.wrong.is_empty() {
            return Ok(());
        }
        self.last_events.iter().try_for_each(|event| writeln!(f, "{event}"))?;
        self.wrong.iter().try_for_each(|wrong| writeln!(f, "WRONG: {wrong}"))
    }
}

impl Outcome {
    /// True if anything was wrong. An undecided run counts too, because the checkers that need an order did not run.
    pub fn has_failed(&self) -> bool {
        !self.wrong.is_empty() || self.is_undecided
    }
}

/// A run to be made.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed, which also decides the order in which tasks run.
    pub seed: u64,
    /// The properties of the world.
    pub profile: Profile,
    /// The faults, as drawn.
    pub faults: Vec<Fault>,
    /// The clients, as drawn.
    pub mix: Mix,
    /// The trial, which is then the only source of trouble.
    pub trial: Option<Trial>,
    /// The part of all this that is run; everything, as drawn.
    pub cut: Cut,
}

impl Plan {
    /// Draws the plan of a seed.
    pub fn draw(seed: u64) -> Plan {
        // A second scheduler, in which nothing runs, is the source of random numbers.
        let mut draws = Scheduler::new(seed ^ 0x706c_616e);
        let trial = Trial::of(seed);
        let drawn = draws.run(async {
            let random = |bound: u64| scheduler::random() % bound;
            let mut profile = Profile::draw(random);
            let faults = faults::draw(&profile, random);
            let mut mix = Mix::draw(random);
            let Some(trial) = trial else {
                profile.switches.draw_maintenance(random);
                if random(SLOW_LINKS_ONE_IN) == 0 {
                    profile.draw_slow_links(random);
                }
                profile.switches.draw_zones(random);
                profile.switches.draw_backups(random);
                profile.draw_small_disks(random);
                return (profile, faults, mix);
            };
            trial.arrange(&mut profile, &mut mix, random);
            (profile, Vec::new(), mix)
        });
        let (profile, faults, mix) = drawn.expect("it waits for nothing");
        let cut = Cut { faults: (0..faults.len()).collect(), time: profile.time, mix };
        Plan { seed, profile, faults, mix, trial, cut }
    }

    /// Draws the plan of a seed in which the cluster migrates to an etcd and back.
    pub fn draw_migration(seed: u64) -> Plan {
        let mut random = Random::new(seed);
        let mut profile = Profile::draw(|bound| random.below(bound));
        migration::arrange(&mut profile);
        let faults = faults::draw(&profile, |bound| random.below(bound));
        let mix = Mix::of_counts([0; 8]);
        let cut = Cut { faults: (0..faults.len()).collect(), time: profile.time, mix };
        Plan { seed, profile, faults, mix, trial: None, cut }
    }

    /// Draws the plan of a seed in which the members are pods, and their number changes.
    pub fn draw_scaling(seed: u64) -> Plan {
        let mut random = Random::new(seed);
        let mut profile = Profile::draw(|bound| random.below(bound));
        // Half of the seeds show that no shrink waits for the removal of dead members.
        let remove_after_elections = if random.below(2) == 0 { 8 } else { 1_000_000 };
        let autopilot =
            Some(AutopilotSwitch { voters: 1, joining_count: 0, remove_after_elections });
        profile.switches =
            Switches { autopilot, scales: true, has_observers: false, ..profile.switches };
        profile.auto_promote = false;
        profile.weights.retain(|(kind, _)| LASTING.contains(kind) || OF_PODS.contains(kind));
        profile.time *= 2;
        profile.fault_interval *= 3;
        let faults = faults::draw(&profile, |bound| random.below(bound));
        let mix = Mix::draw(|bound| random.below(bound));
        profile.switches.hides_first_ordinal = random.below(2) == 0;
        let cut = Cut { faults: (0..faults.len()).collect(), time: profile.time, mix };
        Plan { seed, profile, faults, mix, trial: None, cut }
    }

    /// Draws the plan of a seed in which the members have a location for a witness.
    pub fn draw_witness(seed: u64) -> Plan {
        let mut source = Random::new(seed);
        let mut random = |bound| source.below(bound);
        let mut profile = Profile::draw(&mut random);
        let count = [2, 2, 2, 2, 2, 3, 4, 4][random(8) as usize];
        let kind = match random(32) {
            0 => LocationKind::IgnoresConditions,
            1 => LocationKind::LocalFolders,
            2 => LocationKind::RevivesDeleted,
            3 => LocationKind::ChecksEarly,
            4..9 => LocationKind::RateLimited,
            9..20 => LocationKind::Folder,
            _ => LocationKind::Bucket,
        };
        let autopilot = (random(2) == 0).then(|| AutopilotSwitch::draw(count, &mut random));
        profile.member_count = count;
        profile.auto_promote &= autopilot.is_none();
        profile.switches = Switches { autopilot, witness: Some(kind), ..profile.switches };
        profile.switches.draw_maintenance(&mut random);
        // No remedy gives the operator another location.
        profile.switches.follows_doctor &= kind.is_sound();
        profile.weights.retain(|(kind, _)| kind.frequency(autopilot.is_some()) > 0);
        profile.weights.extend(WitnessFault::ALL.map(|it| (Kind::Witness(it), random(16))));
        profile.time += 10 * profile.election_timeout;
        profile.fault_interval += profile.election_timeout / 2;
        let faults = faults::draw(&profile, &mut random);
        let mix = Mix::draw(&mut random);
        if random(SLOW_LINKS_ONE_IN) == 0 {
            profile.draw_slow_links(&mut random);
        }
        profile.switches.draw_zones(&mut random);
        profile.switches.draw_backups(&mut random);
        profile.draw_small_disks(&mut random);
        let cut = Cut { faults: (0..faults.len()).collect(), time: profile.time, mix };
        Plan { seed, profile, faults, mix, trial: None, cut }
    }

    /// The faults that are run, with their times.
    pub fn kept(&self) -> Vec<(Duration, Fault)> {
        let mut at = Duration::ZERO;
        let timed = self.faults.iter().map(|fault| {
            at += fault.after;
            (at, *fault)
        });
        let is_kept =
            |place: usize, at: Duration| self.cut.faults.contains(&place) && at <= self.cut.time;
        let kept = timed.enumerate().filter(|(place, (at, _))| is_kept(*place, *at));
        kept.map(|(_, timed)| timed).collect()
    }

    /// Runs the plan and returns the history of the clients.
    pub fn history(&self) -> checkers::History {
        let seen = Mutex::default();
        self.run_with_checker(|history| {
            *seen.lock() = history.for_checkers();
            Vec::new()
        });
        seen.into_inner()
    }

    /// Runs the plan and checks it.
    pub fn run(&self) -> Outcome {
        self.run_with_checker(|_| Vec::new())
    }

    /// Runs the plan twice and reports a difference between the two runs.
    pub fn run_twice(&self) -> Outcome {
        let (mut outcome, again) = (self.run(), self.run());
        if (again.hash, again.requests) != (outcome.hash, outcome.requests) {
            let hashes = format!("{:016x} and {:016x}", outcome.hash, again.hash);
            outcome.wrong.push(reported("run", &format!("two runs of one seed differ: {hashes}")));
        }
        outcome
    }

    /// Runs the plan and lets `checker` check the history as well.
    pub fn run_with_checker(&self, checker: impl Fn(&History) -> Vec<Found>) -> Outcome {
        let mut scheduler = Scheduler::new(self.seed);
        let recorder = Recorder::showing(scheduler::record);
        let held = Mutex::new(None);
        let running = AssertUnwindSafe(|| scheduler.run(self.live(&recorder, &held)));
        let finished = catch_unwind(running);
        let (hash, turns) = (scheduler.hash().value(), scheduler.turn_count());
        let (time, panics) = (Duration::from_nanos(scheduler.now()), scheduler.panics());
        let world: Option<World> = held.lock().take();
        let record = world.as_ref().map(World::take_record).unwrap_or_default();
        // The world is dropped within the simulation, as what it holds may read the clock. The result does not matter.
        let _ = scheduler.run(async { world.iter().for_each(World::take_apart) });
        drop((scheduler, world));
        let panics = panics.iter().map(|words| reported("panic", words));
        let mut wrong: Vec<Found> = panics.collect();
        wrong.extend(record.wrong.iter().map(|words| reported("run", words)));
        let (calm_since, stuck) = ended(finished);
        wrong.extend(stuck);
        let history = recorder.take();
        let (found, is_undecided) = checking::check(&self.profile, &history, &record, calm_since);
        wrong.extend(found);
        wrong.extend(checker(&history));
        let heard = history.watched.iter().flat_map(|watched| &watched.heard);
        Outcome {
            seed: self.seed,
            hash,
            time,
            requests: history.requests.len(),
            events: heard.map(|heard| heard.events.len()).sum(),
            turns,
            faults: record.faults,
            is_undecided,
            wrong,
            last_events: record.last_events,
        }
    }

    /// Lives through the world. Returns the time at which the last fault was over.
    async fn live(&self, recorder: &Recorder, held: &Mutex<Option<World>>) -> u64 {
        let world = World::new(self.profile.clone());
        *held.lock() = Some(world.clone());
        for id in world.machines() {
            world.start(id);
        }
        world.look_on();
        if self.profile.switches.migrates {
            migration::run(&world, self.kept(), self.cut.time).await;
            return world.now();
        }
        if self.profile.switches.scales {
            world.start_scaling();
        }
        let last = workload::start(&world, self.cut.mix, recorder);
        let administrator = administrator::run(world.clone(), self.profile.switches);
        world.spawn(administrator.boxed());
        world.start_compactions(recorder);
        world.start_hash_checks();
        world.start_backup_faults();
        if self.cut.mix.leases > 0 {
            world.start_keep_alives();
        }
        if let Some(trial) = self.trial {
            world.spawn(trial.run(world.clone(), recorder.clone()).boxed());
        }
        let mut passed = Duration::ZERO;
        for (at, fault) in self.kept() {
            world.sleep(at - passed).await;
            passed = at;
            faults::happen(&world, fault);
        }
        world.sleep(self.cut.time.saturating_sub(passed)).await;
        world.end();
        match self.profile.switches.scales {
            true => world.finish_scaling().await,
            false => self.hold_faults(&world).await,
        }
        repair(&world).await;
        if self.profile.switches.scales {
            world.shrink_in_outage().await;
            repair(&world).await;
        }
        let calm_since = world.be_calm();
        let finishing = last.run(&world, recorder);
        let waiting = world.sleep(LAST_PHASE);
        match futures_util::future::select(finishing.boxed(), waiting).await {
            Either::Left((Ok(held), _)) => {
                world.check_leader_stayed();
                administrator::check(&world).into_iter().for_each(|what| world.record_error(what));
                let first = held.values().next();
                if held.values().any(|other| Some(other) != first) {
                    world.record_error(format_args!("members differ: {held:?}"));
                }
                world.examine_healed().await;
                world.finish_backups().await;
            }
            Either::Left((Err(stuck), _)) => {
                world.record_error(format_args!("after the last fault: {stuck:?}"));
            }
            Either::Right(_) => world.record_error("the last phase exceeds its time limit"),
        }
        calm_since
    }

    /// Shows the faults to the checkers of the quorum and of the doctor, before they are repaired.
    async fn hold_faults(&self, world: &World) {
        world.hold().await;
        world.examine().await;
        if self.profile.switches.follows_doctor {
            self.treat(world).await;
        }
        world.release();
    }

    /// Repeats some faults, all at once, and leaves them to the doctor. An operator who is busy with another fault does not.
    async fn treat(&self, world: &World) {
        let Some(_operator) = world.try_operate() else { return };
        let faults = self.kept().into_iter().map(|(_, fault)| fault);
        let lasting = faults.filter(|fault| LASTING.contains(&fault.kind));
        lasting
            .take(1 + world.random(REPEATED_MAX) as usize)
            .for_each(|it| faults::happen(world, it));
        // Clients have ended, so no disk fills by itself.
        let has_full_disks =
            self.kept().iter().any(|(_, it)| it.kind == Kind::FullDisk) && world.random(2) == 0;
        let full = world.machines().into_iter().filter(|_| has_full_disks);
        let full: Vec<SimMember> = full.filter_map(|id| world.member(id)).collect();
        full.iter().for_each(|member| member.set_disk_full(true));
        world.examine().await;
        world.follow_doctor().await;
        // Findings must not end while writes still fail.
        world.examine().await;
        full.iter().for_each(|member| member.set_disk_full(false));
    }
}

/// The time at which the last fault was over, or the reason why the run broke off.
fn ended(
    finished: Result<Result<u64, Stuck>, Box<dyn Any + Send>>,
) -> (Option<u64>, Option<Found>) {
    match finished {
        Ok(Ok(calm_since)) => (Some(calm_since), None),
        Ok(Err(stuck)) => (None, Some(reported("run", &stuck.to_string()))),
        Err(panic) => (None, Some(reported("panic", &words_of(&*panic)))),
    }
}

/// Waits until the faults have been undone, and then repairs everything that is left.
async fn repair(world: &World) {
    const REPAIRED: Duration = Duration::from_secs(10);
    world.sleep(REPAIRED).await;
    world.heal();
    let members: Vec<MachineId> = world.machines();
    for id in members {
        world.set_halted(id, false);
        world.set_slow(id, Duration::ZERO);
        let _ = world.on_disk(id, |disk| {
            disk.clear_faults();
            disk.set_capacity(None);
        });
        world.start(id);
    }
    world.await_writes().await;
    if let Err(what) = world.settle().await {
        world.record_error(format_args!("the members do not settle: {what}"));
    }
    world.record_voter_count();
}
