//! Trials: clusters with only one kind of trouble, which have to meet stricter requirements than clusters with many
//! faults.
//!
//! | trial | trouble | requirement |
//! |---|---|---|
//! | distance | members are 5 to 150 ms apart | no election, and writes continue |
//! | slow links | round trips take up to 0.8 election timeouts, or links carry 1 Mbit/s, or both | the same |
//! | slow follower | a disk stands still for up to 20 s, again and again | the same, and the leader's log stays short |
//! | full disk | the disk of one member is full | writes continue |
//! | addition | a member is added while one of five is down | it is added |
//! | replacement | a member is replaced, and the leader dies when that is answered | the other two accept writes |
//! | old disk | a disk is reverted to an earlier state | the member stops |
//! | priority | the preferred one of five reaches only one other member | the leader stays |
//! | lost quorum | all followers are paused for longer than a TTL, again and again | the checkers' rules for leases |
//! | restarts | members are killed and started again | the checkers' rules for every cluster |
//! | late answers | a leader gets old answers after it was replaced | the same |
//!
//! The last two trials search for bugs that other clients and other faults hide.

use std::time::Duration;

use futures_util::FutureExt;
use kvorum_consensus::Reconfiguration;

use crate::faults::{self, Fault, Kind};
use crate::machine_id::MachineId;
use crate::profile::Profile;
use crate::switches::{AutopilotSwitch, Switches};
use crate::workload::client::Client;
use crate::workload::connection::ClientWorld;
use crate::workload::record::Recorder;
use crate::workload::{Mix, kv, words};
use crate::world::World;

/// One seed in this many is a trial.
const ONE_IN: u64 = 8;

/// The time limit for a write while a majority is healthy, not counting the distance.
const WRITE_MAX: Duration = Duration::from_secs(4);

/// The time in which a new cluster has to get a stable leader, and the round trips that come on top of it.
const BEGUN: Duration = Duration::from_secs(6);
const BEGUN_ROUND_TRIPS: u32 = 20;

/// The longest delay of a worker's step by a slow disk.
const SLOW: Duration = Duration::from_secs(20);

/// The time limit for adding a member.
const ADDED: Duration = Duration::from_secs(15);

/// The interval at which the trial checks the cluster and writes to it.
const LOOK: Duration = Duration::from_millis(100);

/// The size of the values that the trial writes.
const VALUE_BYTES: usize = 32 << 10;

/// The allowed size of a leader's log, in addition to what it keeps for followers and some segments.
const LOG_BYTES: u64 = 1 << 20;

/// The number of the first client that writes during the trial of late answers, and its longest pause between two
/// writes.
const WRITERS: u64 = 900;
const WRITERS_REST: Duration = Duration::from_millis(30);

/// The priorities 3, 2, 1, 1, 1 for the machines 1 to 5, and the time by which the second one leads.
const PRIORITIES: u64 = 0b01_01_01_10_11_00;
const PRIORITY_ELECTED: Duration = Duration::from_secs(20);

/// The lifetime of a keep-alive client in the trial with a lost quorum, in election timeouts. The client must live through
/// several outages to see whether they keep its abandoned lease alive.
const LOST_QUORUM_KEEPER_ELECTIONS: u32 = 60;

/// The kind of a trial.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Trial {
    /// All members are far from each other.
    Distance,
    /// The members have the default timeouts, and are far apart or on narrow links.
    SlowLinks,
    /// All followers are paused for a while, again and again.
    LostQuorum,
    /// The disk of a follower is slower than the writes.
    SlowFollower,
    /// The disk of one member is full.
    FullDisk,
    /// A member is added while another is down.
    Addition,
    /// The leader dies right after a replacement.
    Replacement,
    /// A disk is reverted to an earlier state.
    OldDisk,
    /// Members are killed and started again.
    Restarts,
    /// A leader gets old answers after it was replaced.
    LateAnswers,
    /// The member with the highest priority reaches no quorum.
    Priority,
}

impl Trial {
    const ALL: [Trial; 11] = [
        Trial::Distance,
        Trial::SlowFollower,
        Trial::FullDisk,
        Trial::Addition,
        Trial::OldDisk,
        Trial::Restarts,
        Trial::LateAnswers,
        Trial::Replacement,
        Trial::Priority,
        Trial::SlowLinks,
        Trial::LostQuorum,
    ];

    /// The trial of a seed, if the seed is one.
    pub fn of(seed: u64) -> Option<Trial> {
        let number = usize::try_from(seed / ONE_IN).unwrap_or_default();
        seed.is_multiple_of(ONE_IN).then(|| Trial::ALL[number % Trial::ALL.len()])
    }

    /// The name of the trial in reports.
    pub fn name(self) -> &'static str {
        match self {
            Trial::Distance => "trial: distance",
            Trial::SlowLinks => "trial: slow links",
            Trial::LostQuorum => "trial: lost quorum",
            Trial::SlowFollower => "trial: slow follower",
            Trial::FullDisk => "trial: full disk",
            Trial::Addition => "trial: addition",
            Trial::Replacement => "trial: replacement",
            Trial::OldDisk => "trial: old disk",
            Trial::Restarts => "trial: restarts",
            Trial::LateAnswers => "trial: late answers",
            Trial::Priority => "trial: priority",
        }
    }

    /// Removes all other trouble from a world. `random` returns a number below its argument.
    pub fn arrange(self, profile: &mut Profile, mix: &mut Mix, mut random: impl FnMut(u64) -> u64) {
        let distance = match self {
            Trial::Distance => [5, 25, 60, 150][random(4) as usize],
            _ => 0,
        };
        let distance = Duration::from_millis(distance);
        let nearest = distance.as_nanos() as u64;
        profile.weights.clear();
        profile.member_count =
            if matches!(self, Trial::Addition | Trial::Priority) { 5 } else { 3 };
        profile.delay_nanos = (nearest + 100_000, nearest + 1_000_000);
        profile.heartbeat_interval = (2 * distance).max(Duration::from_millis(100));
        profile.election_timeout = 10 * profile.heartbeat_interval;
        profile.patience = if self == Trial::LateAnswers { 8 } else { 1 };
        profile.pre_vote = true;
        profile.auto_promote = false;
        // The other trials need an operator, or a leader that stays.
        let has_autopilot = matches!(self, Trial::OldDisk | Trial::Restarts) && random(2) == 0;
        let autopilot = has_autopilot.then(|| AutopilotSwitch::draw(3, &mut random));
        profile.switches = Switches { autopilot, ..Switches::default() };
        if self == Trial::Priority {
            profile.switches.priorities = Some(PRIORITIES);
            profile.time = 2 * PRIORITY_ELECTED;
            *mix = Mix { kv: 1, ..Mix::of_counts([0; 8]) };
        }
        if self == Trial::SlowLinks {
            profile.draw_slow_links(&mut random);
            profile.time += BEGUN_ROUND_TRIPS * profile.round_trip();
        }
        if self == Trial::LostQuorum {
            profile.keeper_lifetime_elections = LOST_QUORUM_KEEPER_ELECTIONS;
            profile.time = 3 * LOST_QUORUM_KEEPER_ELECTIONS * profile.election_timeout;
        }
        if matches!(self, Trial::SlowLinks | Trial::LostQuorum) {
            *mix = Mix { kv: 1, leases: 2, ..Mix::of_counts([0; 8]) };
        }
        if matches!(self, Trial::Restarts | Trial::LateAnswers) {
            let writers = u64::from(self == Trial::Restarts);
            *mix = Mix { kv: writers, readers: 6, ..Mix::of_counts([0; 8]) };
        }
    }

    /// Runs the trial until the world is over, and records every broken requirement.
    pub async fn run(self, world: World, recorder: Recorder) {
        world.record_fault(self.name(), "begins");
        world.sleep(BEGUN + BEGUN_ROUND_TRIPS * world.profile().round_trip()).await;
        match self {
            Trial::Distance | Trial::SlowLinks => {
                if leader_and_other(&world).await.is_some() {
                    keep_writing(&world, None, |_| ()).await;
                }
            }
            Trial::LostQuorum => lost_quorum(&world).await,
            Trial::SlowFollower => slow_follower(&world).await,
            Trial::FullDisk => full_disk(&world).await,
            Trial::Addition => addition(&world).await,
            Trial::Replacement => replacement(&world).await,
            Trial::OldDisk => old_disk(&world).await,
            Trial::Priority => priority(&world).await,
            Trial::Restarts => restarts(&world).await,
            Trial::LateAnswers => late_answers(&world, recorder).await,
        }
    }
}

/// The leader and another member, once there is a leader. None if the world is over first.
async fn leader_and_other(world: &World) -> Option<(MachineId, MachineId)> {
    while !world.is_over() {
        if let Some(leader) = world.leader() {
            let other = world.machines().into_iter().find(|id| *id != leader)?;
            return Some((leader, other));
        }
        world.sleep(LOOK).await;
    }
    None
}

/// Writes through all members except `spared`, one after the other, until the world is over. Records a write that fails
/// and an election. Calls `look` after each write.
async fn keep_writing(world: &World, spared: Option<MachineId>, look: impl Fn(&World)) {
    let term = world.newest_term();
    let time_max = WRITE_MAX + 3 * world.profile().round_trip();
    let members: Vec<MachineId> =
        world.machines().into_iter().filter(|id| Some(*id) != spared).collect();
    for via in members.into_iter().cycle() {
        if world.is_over() {
            return;
        }
        if let Err(why) = world.test_write(via, VALUE_BYTES, time_max).await {
            return world
                .record_error(format_args!("a write fails in a trial: through {via}: {why}"));
        }
        if world.newest_term() != term {
            return world.record_error("an election in a trial where nothing was lost");
        }
        look(world);
        world.sleep(LOOK).await;
    }
}

/// Trial: the leader keeps entries for a slow follower up to a limit, and then sends it a snapshot.
async fn slow_follower(world: &World) {
    let Some((_, slow)) = leader_and_other(world).await else { return };
    world.set_slow(slow, SLOW);
    keep_writing(world, Some(slow), |world| {
        let (profile, Some(leader)) = (world.profile(), world.leader()) else { return };
        // The limit for a follower that catches up by a snapshot includes the size of the store.
        let store_bytes = world.member(leader).map_or(0, |it| it.reader().in_use_bytes());
        let bytes_max = profile.catchup_bytes + store_bytes + 10 * profile.wal.segment_bytes + LOG_BYTES;
        let bytes = world.log_bytes(leader);
        if bytes > bytes_max {
            world.record_error(format_args!(
                "the log of the leader keeps growing in a trial: {bytes} bytes, at most {bytes_max} are allowed"
            ));
        }
    })
    .await;
    world.set_slow(slow, Duration::ZERO);
}

/// Trial: the quorum returns without an election, so no new leader renews the leases.
///
/// Some outages are so long that the keep-alives from before a lease's deadline time out, and cannot renew the lease when the
/// quorum returns. Most periods of service are shorter than a TTL, so an abandoned lease expires only if they add up.
async fn lost_quorum(world: &World) {
    while let Some((leader, _)) = leader_and_other(world).await {
        let mut followers = world.machines();
        followers.retain(|id| *id != leader);
        followers.iter().for_each(|id| world.set_halted(*id, true));
        let outage_millis_max = if world.random(3) == 0 { 20_000 } else { 4_000 };
        world.sleep(Duration::from_millis(500 + world.random(outage_millis_max))).await;
        followers.iter().for_each(|id| world.set_halted(*id, false));
        world.sleep(Duration::from_millis(500 + world.random(3_000))).await;
    }
}

async fn full_disk(world: &World) {
    let Some((_, id)) = leader_and_other(world).await else { return };
    let Some(member) = world.member(id) else { return };
    member.set_disk_full(true);
    keep_writing(world, Some(id), |_| ()).await;
    member.set_disk_full(false);
}

/// Trial: a member is added while another is down. A majority that includes the new member is healthy.
async fn addition(world: &World) {
    let Some((_, down)) = leader_and_other(world).await else { return };
    world.kill(down);
    let _operator = world.try_operate();
    let until = Duration::from_nanos(world.now()) + ADDED;
    let rules = Reconfiguration { strict: true, learners_max: 1 };
    while world.add(false, rules).await.is_none() {
        if world.is_over() {
            return;
        }
        if Duration::from_nanos(world.now()) >= until {
            return world
                .record_error("no member can be added in a trial while one of five is down");
        }
        world.sleep(LOOK).await;
    }
}

/// Trial: the leader stays down until the faults are held, so the checker of the quorum sees whether the new member counts.
async fn replacement(world: &World) {
    let Some((_, lost)) = leader_and_other(world).await else { return };
    let _operator = world.try_operate();
    let rules = Reconfiguration { strict: true, learners_max: 1 };
    world.kill(lost);
    world.retire(lost, rules).await;
    world.grow(false, rules).await;
    if let Some(leader) = world.leader().filter(|_| !world.is_over()) {
        world.cut_power(leader);
    }
}

async fn old_disk(world: &World) {
    let Some((_, id)) = leader_and_other(world).await else { return };
    let _operator = world.try_operate();
    let rules = Reconfiguration { strict: true, learners_max: 1 };
    world.put_disk_back(id, rules).await;
}

/// Trial: the second choice hears the preferred member, and must not hand over to it again and again.
async fn priority(world: &World) {
    let preferred = MachineId(1);
    let others = (3..=5).map(MachineId);
    let ways: Vec<_> = others.flat_map(|id| [(preferred, id), (id, preferred)]).collect();
    world.cut(&ways);
    world.sleep(PRIORITY_ELECTED - BEGUN).await;
    keep_writing(world, Some(preferred), |_| ()).await;
}

async fn restarts(world: &World) {
    while !world.is_over() {
        world.sleep(Duration::from_millis(500 + world.random(3_000))).await;
        let members = world.machines();
        let Some(id) = members.get(world.random(members.len() as u64) as usize) else { return };
        world.kill(*id);
        world.sleep(Duration::from_millis(10 + world.random(200))).await;
        world.start(*id);
    }
}

/// Trial: the leader must have a write in flight when its answers are held, and the others must write once they have
/// elected another leader. So one client writes through the first leader with a long timeout, and another one
/// elsewhere.
async fn late_answers(world: &World, recorder: Recorder) {
    world.lead_patiently().await;
    let Some((leader, other)) = leader_and_other(world).await else { return };
    for (number, via) in (WRITERS..).zip([leader, other]) {
        let mut client = Client::new(world.clone(), number, recorder.clone());
        client.stay_at(via);
        let writing = async move {
            while !client.world.is_over() {
                let request = words::put(&kv::key(&client), client.value());
                drop(client.put(request).await);
                client.rest(WRITERS_REST).await;
            }
        };
        world.spawn(writing.boxed());
    }
    while !world.is_over() {
        let (after, kind, seed) = (Duration::ZERO, Kind::LateAnswers, world.random(u64::MAX));
        faults::happen(world, Fault { after, kind, seed });
        world.sleep(Duration::from_secs(9)).await;
    }
}
