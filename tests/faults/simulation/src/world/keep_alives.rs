//! A client that sends keep-alives to one member without a pause, for the checker [`kvorum_checkers::keep_alive`].
//!
//! Unlike the clients of the workload, it sees the world: it records when its member cannot reach the leader. Its leases have no
//! keys, so they change no revision, and the other checkers need not know of them.

use std::time::Duration;

use futures_util::FutureExt;
use kvorum_checkers::keep_alive::{Event, Keeper};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::LeaseGrantRequest;
use kvorum_types::LeaseId;
use prost::Message;

use super::{SimMember, World, nanos};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The first lease id of these clients. The workload's ids are far below it.
const FIRST_ID: i64 = 1 << 60;

/// The TTL of their leases, in election timeouts.
const TTL_ELECTIONS: u32 = 3;

/// The number of keep-alives in an election timeout.
const SENDS_PER_ELECTION: u32 = 4;

/// One client's member and leases.
#[derive(Clone)]
struct Session {
    world: World,
    machine: MachineId,
    member: SimMember,
    kept: LeaseId,
    abandoned: LeaseId,
    /// Its index among the world's keepers.
    number: usize,
}

impl World {
    /// Runs one such client after the other, until the world is over. Every other one talks to the leader.
    pub fn start_keep_alives(&self) {
        let world = self.clone();
        let running = async move {
            for id in (FIRST_ID..).step_by(2) {
                world.sleep(world.profile().heartbeat_interval).await;
                if world.is_over() {
                    return;
                }
                let machines = world.machines();
                let any = machines.get(world.random(machines.len().max(1) as u64) as usize);
                let leader = world.leader().filter(|_| world.random(2) == 0);
                if let Some(machine) = leader.or(any.copied()) {
                    world.keep_leases(machine, id).await;
                }
            }
        };
        self.spawn(running.boxed());
    }

    /// Grants two leases through a member, and keeps the first alive. Returns at once if the member's process ends.
    async fn keep_leases(&self, machine: MachineId, id: i64) {
        let Some(member) = self.member(machine) else { return };
        let world = self.clone();
        let keeping = async move {
            let profile = world.profile();
            let ttl = (TTL_ELECTIONS * profile.election_timeout).as_secs();
            for id in [id + 1, id] {
                let request = LeaseGrantRequest { id, ttl: ttl.cast_signed() }.encode_to_vec();
                member.propose(CommandKind::LeaseGrant, request.into()).await.ok()?;
            }
            let keeper = Keeper {
                ttl: nanos(Duration::from_secs(ttl)),
                interval: nanos(profile.election_timeout / SENDS_PER_ELECTION),
                grace_period: nanos(profile.patience * profile.election_timeout),
                events: Vec::new(),
            };
            let number = world.state().keepers.len();
            world.state().keepers.push(keeper);
            let kept = LeaseId(id);
            let abandoned = LeaseId(id + 1);
            Session { world, machine, member, kept, abandoned, number }.run().await;
            Some(())
        };
        self.run_on(machine, keeping).await;
    }
}

impl Session {
    async fn run(self) {
        let world = &self.world;
        let interval = world.profile().election_timeout / SENDS_PER_ELECTION;
        let mut leap_count = world.state().leaps.len();
        let mut due_at = world.now();
        for _ in 0..SENDS_PER_ELECTION * world.profile().keeper_lifetime_elections {
            if world.is_over() {
                break;
            }
            let was_paused = world.now() > due_at + nanos(interval);
            let leaps_before = std::mem::replace(&mut leap_count, world.state().leaps.len());
            if was_paused || leaps_before != leap_count || !self.reaches_leader() {
                self.record(Event::Excused);
            }
            world.spawn_on(self.machine, self.clone().ask().boxed());
            due_at = world.now() + nanos(interval);
            world.sleep(interval).await;
        }
        // Answers may still arrive, but no keep-alives are sent.
        self.record(Event::Excused);
    }

    /// False if another member leads that this one does not follow, or that it has no sound link to.
    fn reaches_leader(&self) -> bool {
        let state = self.world.state();
        let own = self.member.status();
        let mut others = state.nodes.values().filter(|node| node.id != self.machine);
        others.all(|node| {
            let status = node.member.as_ref().map(SimMember::status);
            status.filter(|status| status.is_leader).is_none_or(|leader| {
                leader.term == own.term && state.links.is_flawless(self.machine, node.id)
            })
        })
    }

    /// Sends one keep-alive, and asks for the remaining time of the abandoned lease.
    async fn ask(self) {
        let sent_at = self.world.now();
        let term = self.member.status().term;
        let keeping = self.member.keep_alive(self.kept);
        let looking = self.member.time_to_live(self.abandoned);
        match futures_util::future::join(keeping, looking).await {
            (Ok(0), _) => self.record(Event::Lost),
            (Ok(_), Ok(abandoned)) if self.member.status().term == term => {
                let is_abandoned_alive = abandoned.is_some_and(|lease| lease.ttl > 0);
                self.world.count_fault("seen: steady keep-alives");
                self.record(Event::Renewed { sent_at, term, is_abandoned_alive });
            }
            _ => {}
        }
    }

    fn record(&self, event: Event) {
        let now = self.world.now();
        if let Some(keeper) = self.world.state().keepers.get_mut(self.number) {
            keeper.events.push((now, event));
        }
    }
}
