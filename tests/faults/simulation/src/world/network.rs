//! The simulated network: links between members that can be slow, narrow or cut in either direction, and connections
//! that break at any moment. `pipe` sends messages over them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_consensus::Channel;
use kvorum_types::MemberId;
use openraft_rt::AsyncRuntime;

use super::bandwidth::Bandwidth;
use super::{World, nanos};
use crate::machine_id::MachineId;
use crate::profile::{Profile, SILENCE_MAX};
use crate::runtime::{SimRuntime, scheduler};

/// The interval at which a lost packet of a new connection is sent again.
const RETRANSMIT_INTERVAL: Duration = Duration::from_secs(1);

/// A link in one direction: from the first member to the second.
pub type Way = (MachineId, MachineId);

/// The sender and the receiver of a message, and the channel that carries it.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The sender.
    pub from: MemberId,
    /// The receiver.
    pub to: MemberId,
    /// The channel.
    pub channel: Channel,
}

/// The way in which the connections that one member opens to another fail.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Blocked {
    /// New connections are refused, and open ones work.
    NewRefused,
    /// New connections are refused, and open ones break.
    Refused,
    /// Nothing passes, and nobody is told. Open connections break after [`SILENCE_MAX`].
    Dropped,
}

/// The state of the links between two members.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Contact {
    /// At least one of them can open connections, and these work.
    Good,
    /// Some messages pass.
    Poor,
    None,
}

/// The state of all links.
#[derive(Debug)]
pub(super) struct Links {
    /// The number of faults that cut each link.
    cut: BTreeMap<Way, u32>,
    /// Connections without traffic, by the member that made them and its peer.
    mute: BTreeSet<Way>,
    /// One entry for each fault that blocks the connections of a caller to a callee, with the time at which it began.
    blocked: Vec<(Way, Blocked, u64)>,
    /// The added delay of each link, the sum of all faults.
    slow: BTreeMap<Way, Duration>,
    /// The least and the greatest delay of a message, in nanoseconds.
    delay: (u64, u64),
    pub bandwidth: Bandwidth,
    connections: Vec<Arc<Connection>>,
    /// The number of connections that each machine has tried to open to each other.
    pub calls: BTreeMap<Way, u64>,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub between: Way,
    pub is_broken: AtomicBool,
    /// True if nothing arrives on this connection, although its link works.
    pub is_stalled: AtomicBool,
}

impl Links {
    pub fn new(profile: &Profile) -> Links {
        let mut bandwidth = Bandwidth::default();
        bandwidth.bytes_per_second = profile.link_bytes_per_second;
        Links {
            cut: BTreeMap::new(),
            mute: BTreeSet::new(),
            blocked: Vec::new(),
            slow: BTreeMap::new(),
            delay: profile.delay_nanos,
            bandwidth,
            connections: Vec::new(),
            calls: BTreeMap::new(),
        }
    }

    /// Cuts a link in one direction. A link that was cut twice has to be repaired twice.
    pub fn cut(&mut self, way: Way) {
        *self.cut.entry(way).or_default() += 1;
    }

    /// Undoes one cut.
    pub fn repair(&mut self, way: Way) {
        let left = self.cut.get(&way).map_or(0, |count| count - 1);
        match left {
            0 => drop(self.cut.remove(&way)),
            left => drop(self.cut.insert(way, left)),
        }
    }

    /// Stops or resumes all traffic on present and future connections that the first member makes to the second.
    pub fn set_mute(&mut self, made: Way, is_mute: bool) {
        if is_mute {
            self.mute.insert(made)
        } else {
            self.mute.remove(&made)
        };
    }

    /// True while nothing passes in one direction of a connection. The first member of `between` has made the
    /// connection.
    pub fn is_cut(&self, way: Way, between: Way) -> bool {
        self.cut.contains_key(&way)
            || self.mute.contains(&between)
            || self.blocked_since(between, Blocked::Dropped).is_some()
    }

    /// Blocks the connections that the first member opens to the second.
    pub fn block(&mut self, made: Way, how: Blocked) {
        self.blocked.push((made, how, scheduler::now()));
        if how == Blocked::Refused {
            self.break_where(|between| between == made);
        }
    }

    /// Undoes one [`Links::block`].
    pub fn unblock(&mut self, made: Way, how: Blocked) {
        if let Some(at) = self.blocked.iter().position(|it| (it.0, it.1) == (made, how)) {
            self.blocked.remove(at);
        }
    }

    pub(super) fn blocked_since(&self, made: Way, how: Blocked) -> Option<u64> {
        self.blocked.iter().find(|it| (it.0, it.1) == (made, how)).map(|(.., since)| *since)
    }

    fn refuses(&self, made: Way) -> bool {
        self.blocked.iter().any(|(way, how, _)| *way == made && *how != Blocked::Dropped)
    }

    /// True if the first member can open no connection to the second, whatever the link carries.
    pub fn is_blocked(&self, made: Way) -> bool {
        self.mute.contains(&made) || self.blocked.iter().any(|(way, ..)| *way == made)
    }

    /// Breaks the connections whose packets have been dropped for too long.
    pub fn break_unresponsive(&mut self) {
        let is_over = |since: u64| since + nanos(SILENCE_MAX) <= scheduler::now();
        let unresponsive = self
            .blocked
            .iter()
            .filter(|(_, how, since)| *how == Blocked::Dropped && is_over(*since));
        let unresponsive: Vec<Way> = unresponsive.map(|(way, ..)| *way).collect();
        self.break_where(|between| unresponsive.contains(&between));
    }

    pub fn contact(&self, one: MachineId, other: MachineId) -> Contact {
        let ways = [(one, other), (other, one)];
        let is_slow = |way: &Way| self.slow.get(way).is_some_and(|by| !by.is_zero());
        let is_poor =
            |way: &Way| self.cut.contains_key(way) || self.mute.contains(way) || is_slow(way);
        if ways.iter().all(|way| self.cut.contains_key(way))
            || ways.iter().all(|way| self.is_blocked(*way))
        {
            Contact::None
        } else if ways.iter().any(is_poor) {
            Contact::Poor
        } else {
            Contact::Good
        }
    }

    /// True if no fault affects the links between two machines.
    pub fn is_flawless(&self, one: MachineId, other: MachineId) -> bool {
        self.contact(one, other) == Contact::Good
            && !self.is_blocked((one, other))
            && !self.is_blocked((other, one))
    }

    /// Removes all added delay.
    pub fn speed_up_all(&mut self) {
        self.slow.clear();
    }

    /// Adds a delay to messages in one direction.
    pub fn slow_down(&mut self, way: Way, by: Duration) {
        *self.slow.entry(way).or_default() += by;
    }

    /// Removes an added delay.
    pub fn speed_up(&mut self, way: Way, by: Duration) {
        if let Some(slow) = self.slow.get_mut(&way) {
            *slow = slow.saturating_sub(by);
        }
    }

    /// Repairs every link and removes all added delay.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.mute.clear();
        self.blocked.clear();
        self.slow.clear();
    }

    /// Repairs the links of one machine.
    pub fn heal_at(&mut self, id: MachineId) {
        let stays = |way: &Way| way.0 != id && way.1 != id;
        self.cut.retain(|way, _| stays(way));
        self.mute.retain(stays);
        self.blocked.retain(|(way, ..)| stays(way));
    }

    /// Breaks every connection between two members, with the messages in flight.
    pub fn break_between(&mut self, one: MachineId, other: MachineId) {
        self.break_where(|way| way == (one, other) || way == (other, one));
    }

    pub fn break_where(&mut self, is_meant: impl Fn(Way) -> bool) {
        for connection in self.connections.iter().filter(|connection| is_meant(connection.between))
        {
            connection.is_broken.store(true, Ordering::Relaxed);
        }
        self.connections.retain(|connection| !connection.is_broken.load(Ordering::Relaxed));
    }

    pub fn stall(&self, between: Way) {
        for connection in self.connections.iter().filter(|it| it.between == between) {
            connection.is_stalled.store(true, Ordering::Relaxed);
        }
    }

    pub fn connect(&mut self, between: Way) -> Arc<Connection> {
        // Forget connections that are no longer used.
        self.connections.retain(|connection| Arc::strong_count(connection) > 1);
        let connection = Arc::new(Connection {
            between,
            is_broken: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
        });
        self.connections.push(connection.clone());
        connection
    }

    /// The time that a packet takes on a link.
    pub fn delay(&self, way: Way, random: u64) -> u64 {
        let (least, most) = self.delay;
        let extra = self.slow.get(&way).copied().map_or(0, nanos);
        least + random % (most - least).max(1) + extra
    }
}

impl World {
    /// Opens a connection from a machine to an address, which takes a round trip. Returns the machine that has it.
    pub(super) async fn reach(&self, from: MachineId, url: &str) -> io::Result<MachineId> {
        let found = self.machine_at(url);
        let to = found.unwrap_or_default();
        let there = (from, to);
        *self.state().links.calls.entry(there).or_default() += 1;
        self.round_trip(there).await;
        let is_refused =
            self.node_is(from, |node| node.is_unplugged) || self.state().links.refuses(there);
        let is_open =
            !is_refused && self.machine_at(url) == found && self.state().may_connect(from, to);
        found.filter(|_| is_open).ok_or(io::ErrorKind::ConnectionRefused.into())
    }

    /// Waits for a packet of the first machine's connection to reach the second, and for the answer.
    pub(super) async fn round_trip(&self, there: Way) {
        self.travel(there, there).await;
        self.travel((there.1, there.0), there).await;
    }

    /// Waits for one packet of a connection to arrive. On a cut link it is lost, and sent again as by TCP.
    pub(super) async fn travel(&self, way: Way, between: Way) {
        while self.state().links.is_cut(way, between) {
            SimRuntime::sleep(RETRANSMIT_INTERVAL).await;
        }
        let delay = self.state().links.delay(way, scheduler::random());
        SimRuntime::sleep(Duration::from_nanos(delay)).await;
    }

    pub(super) fn machine_at(&self, url: &str) -> Option<MachineId> {
        // A forced member that is apart takes the address of its machine, which is switched off.
        self.state().nodes.values().rev().find(|node| node.url == url).map(|node| node.id)
    }
}
