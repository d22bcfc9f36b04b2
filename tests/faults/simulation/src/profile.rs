//! The properties of a simulated world that the seed decides at the start: member count, limits, and the weight of each
//! fault.

use std::time::Duration;

use crate::fault_kind::Kind;
use crate::machine_id::MachineId;
use crate::switches::Switches;

/// The heartbeat interval of a leader, unless the members are far apart. Etcd recommends one round trip for it, and ten
/// times as much for the election timeout.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// The usual lifetime of a keep-alive client. It is short, so that a seed has clients at several members.
const KEEPER_LIFETIME_ELECTIONS: u32 = 15;

/// The time after which the kernel breaks a connection whose packets are dropped.
pub const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The properties of the world of one seed.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The number of members that bootstrap the cluster.
    pub member_count: u64,
    /// The features that are on.
    pub switches: Switches,
    /// The simulated time during which faults occur.
    pub time: Duration,
    /// The average time between two faults.
    pub fault_interval: Duration,
    /// The relative weight of each kind of fault.
    pub weights: Vec<(Kind, u64)>,
    /// The least and the greatest delay of a message, in nanoseconds.
    pub delay_nanos: (u64, u64),
    /// The rate of each link. None: no limit.
    pub link_bytes_per_second: Option<u64>,
    /// The round trips of a new connection after that of TCP: kvorum's handshake, and one more with TLS.
    pub handshake_round_trips: u32,
    /// The election timeout of most members.
    pub election_timeout: Duration,
    /// The factor by which the first member's election timeout is longer, so that it leads for longer without contact
    /// to others.
    pub patience: u32,
    /// See `Settings`.
    pub heartbeat_interval: Duration,
    /// One request in this many is delivered twice; 0 turns repetition off.
    pub repeated_one_in: u64,
    /// The least and the greatest duration of a worker's step, in nanoseconds.
    pub step_nanos: (u64, u64),
    /// The rates of the slowest and the fastest clock, in thousandths.
    pub clock_rates: (u64, u64),
    /// See `Settings`.
    pub pre_vote: bool,
    /// See `Settings`.
    pub health_interval: Duration,
    /// See `Settings`.
    pub auto_promote: bool,
    /// See `Settings`.
    pub catchup_entries: u64,
    /// See `Settings`.
    pub catchup_bytes: u64,
    /// See `Settings`.
    pub checkpoint_bytes: u64,
    /// See `Settings`.
    pub lease_checkpoint_interval: Duration,
    /// The time for which one keep-alive client runs before the next takes over, in election timeouts.
    pub keeper_lifetime_elections: u32,
    /// The store's options.
    pub mvcc: kvorum_mvcc::Config,
    /// The log's options.
    pub wal: kvorum_wal::Options,
    /// The options of watches.
    pub hub: kvorum_watch::Options,
}

impl Profile {
    /// Draws a profile. `random` returns a number below its argument.
    pub fn draw(mut random: impl FnMut(u64) -> u64) -> Profile {
        let member_counts = [1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7];
        let member_count = member_counts.get(random(11) as usize).copied().unwrap_or(3);
        let switches = Switches::draw(member_count, &mut random);
        let mut weigh = |kind: &Kind| match random(3) {
            0 => 0,
            _ => (1 + random(8)) * kind.frequency(switches.autopilot.is_some()),
        };
        let weights = Kind::ALL.iter().map(|kind| (*kind, weigh(kind))).collect();
        let slowest_link = [500_000, 2_000_000, 20_000_000].get(random(3) as usize).copied();
        let small = random(5) != 0;
        // The delay in one direction. Half of the clusters are in one place.
        let distance = [0, 0, 0, 0, 5, 25, 60, 150].get(random(8) as usize).copied().unwrap_or(0);
        let distance = Duration::from_millis(distance);
        let nearest = distance.as_nanos() as u64;
        let heartbeat_interval = HEARTBEAT_INTERVAL.max(2 * distance);
        let patience = [1, 1, 4, 8].get(random(4) as usize).copied().unwrap_or(1);
        // A long election timeout is not made longer, because leases outlive their TTL by that time after a change of
        // leader.
        let patience = if heartbeat_interval > HEARTBEAT_INTERVAL { 1 } else { patience };
        let profile = Profile {
            member_count,
            switches,
            time: Duration::from_secs(20 + random(20)),
            fault_interval: Duration::from_millis(300 + random(3000)),
            weights,
            delay_nanos: (nearest + 100_000, nearest + slowest_link.unwrap_or(500_000)),
            link_bytes_per_second: None,
            handshake_round_trips: 1,
            election_timeout: 10 * heartbeat_interval,
            patience,
            heartbeat_interval,
            repeated_one_in: [0, 1_000, 100, 10].get(random(4) as usize).copied().unwrap_or(0),
            step_nanos: (2_000, 20_000 + random(500_000)),
            clock_rates: (970, 1030),
            pre_vote: random(4) != 0,
            health_interval: Duration::from_secs(
                [0, 1, 5].get(random(3) as usize).copied().unwrap_or(0),
            ),
            auto_promote: random(4) == 0 && switches.autopilot.is_none(),
            catchup_entries: 4 + random(50),
            catchup_bytes: (16 << 10) << random(6),
            checkpoint_bytes: (8 << 10) << random(4),
            lease_checkpoint_interval: Duration::from_secs(1 + random(5)),
            keeper_lifetime_elections: KEEPER_LIFETIME_ELECTIONS,
            mvcc: mvcc(small, &mut random),
            wal: kvorum_wal::Options {
                segment_bytes: (64 << 10) << random(3),
                tail_bytes: (16 << 10) << random(4),
                ..kvorum_wal::Options::default()
            },
            hub: hub(small),
        };
        // Without pre-votes the term of the members with short timeouts grows faster than the patient member can
        // follow. If they lack an entry that it has, no member is elected.
        Profile { patience: if profile.pre_vote { profile.patience } else { 1 }, ..profile }
    }
}

impl Profile {
    /// A world for scripts: members in one place, with small stores, and without switches or drawn faults.
    pub fn calm(member_count: u64) -> Profile {
        Profile {
            member_count,
            switches: Switches::default(),
            time: Duration::ZERO,
            fault_interval: Duration::MAX,
            weights: Vec::new(),
            delay_nanos: (100_000, 500_000),
            link_bytes_per_second: None,
            handshake_round_trips: 2,
            election_timeout: 10 * HEARTBEAT_INTERVAL,
            patience: 1,
            heartbeat_interval: HEARTBEAT_INTERVAL,
            repeated_one_in: 0,
            step_nanos: (2_000, 200_000),
            clock_rates: (1000, 1000),
            pre_vote: true,
            health_interval: Duration::ZERO,
            auto_promote: false,
            catchup_entries: 20,
            catchup_bytes: 64 << 10,
            checkpoint_bytes: 16 << 10,
            lease_checkpoint_interval: Duration::from_secs(2),
            keeper_lifetime_elections: KEEPER_LIFETIME_ELECTIONS,
            mvcc: mvcc(true, |bound| bound / 2),
            wal: kvorum_wal::Options { segment_bytes: 64 << 10, ..kvorum_wal::Options::default() },
            hub: hub(true),
        }
    }

    /// Puts the members far apart with the default timeouts, or on narrow links, or both: a round trip takes up to 0.8 election
    /// timeouts, and a link carries 1 or 2 Mbit/s. `random` returns a number below its argument.
    pub fn draw_slow_links(&mut self, mut random: impl FnMut(u64) -> u64) {
        let kind = random(3);
        if kind != 0 {
            let one_way = [180_000_000, 300_000_000, 399_000_000][random(3) as usize];
            self.delay_nanos = (one_way, one_way + 1_000_000);
            self.heartbeat_interval = HEARTBEAT_INTERVAL;
            self.election_timeout = 10 * HEARTBEAT_INTERVAL;
            self.handshake_round_trips = 1 + random(2) as u32;
        }
        if kind != 1 {
            self.link_bytes_per_second = Some(125_000 << random(2));
        }
    }

    /// Gives small disks to one cluster in six: a few segments of the log, of which one is the reserve.
    pub fn draw_small_disks(&mut self, mut random: impl FnMut(u64) -> u64) {
        if random(6) == 0 {
            self.wal.left_bytes = self.wal.segment_bytes;
            self.switches.disk_bytes = Some((6 + random(4)) * self.wal.segment_bytes);
        }
    }

    /// The longest round trip between two members while no fault delays it.
    pub fn round_trip(&self) -> Duration {
        Duration::from_nanos(2 * self.delay_nanos.1)
    }

    /// The number of machines at the start.
    pub fn machine_count(&self) -> u64 {
        self.member_count + self.switches.autopilot.map_or(0, |it| it.joining_count)
    }

    /// The member with the longer election timeout, if there is one.
    pub fn patient_member(&self) -> Option<MachineId> {
        (self.patience > 1 && self.member_count > 1).then_some(MachineId(1))
    }

    /// The time in which a connected majority has to accept writes: for dead connections to break, and for split votes.
    pub fn writes_resume_within(&self) -> Duration {
        SILENCE_MAX + 15 * self.patience * self.election_timeout
    }

    /// The election timeout of a member.
    pub fn election_timeout_of(&self, id: MachineId) -> Duration {
        let is_patient = self.patient_member() == Some(id);
        self.election_timeout * if is_patient { self.patience } else { 1 }
    }
}

fn mvcc(small: bool, mut random: impl FnMut(u64) -> u64) -> kvorum_mvcc::Config {
    let options = kvorum_mvcc::Config::default();
    if !small {
        return options;
    }
    let block_bytes = 256 << random(4);
    let batch_bytes = 64 << random(6);
    kvorum_mvcc::Config {
        block_bytes,
        batch_bytes,
        // From 8 to 256 KiB.
        segment_bytes: 128 * batch_bytes as u64,
        block_cache_bytes: (4 << 10) * random(3) as usize,
        tombstone_bytes_min: 256,
        compaction_step_changes: 16,
        held_bytes_max: 32 << 10,
        ..options
    }
}

fn hub(small: bool) -> kvorum_watch::Options {
    let options = kvorum_watch::Options::default();
    if !small {
        return options;
    }
    kvorum_watch::Options {
        queue_bytes_max: 2 << 10,
        step_bytes_max: 1 << 10,
        step_matches_max: 8,
        progress_interval: Duration::from_secs(2),
        ..options
    }
}
