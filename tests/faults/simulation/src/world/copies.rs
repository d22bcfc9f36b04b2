//! Copies of disks that run beside the cluster, on machines of their own: clones, a staging cluster, and forced members.
//!
//! A copy has the id of its original and the addresses of the real peers. It is *apart*: no client uses it, and nothing that
//! it does is part of the cluster's history. The cluster must not notice it.
//!
//! A copy that runs while its original is unresponsive is rightly taken for the member, and no rule could make that safe. So a
//! copy reaches the cluster only while the members that it could displace are undisturbed, and is destroyed when that ends.

use std::mem;
use std::time::Duration;

use kvorum_consensus::Reconfiguration;
use kvorum_types::MemberId;

use super::node::{Node, first_url};
use super::{State, World, nanos};
use crate::machine_id::MachineId;
use crate::runtime::GroupId;
use crate::workload::connection::ClientWorld;

/// The longest time between a copy and its start, and the longest time for which it runs, in election timeouts.
const AGE_ELECTIONS: u64 = 3;
const RUN_ELECTIONS: u64 = 8;

/// The number of election timeouts for which members have to be undisturbed before a copy starts.
const CALM_ELECTIONS: u32 = 2;

/// The number of election timeouts for which a fault waits until it is possible.
const POSSIBLE_ELECTIONS: u32 = 8;

/// The number of times that a copy is started at most. Each start raises its run number.
const STARTS_MAX: u64 = 3;

/// The interval of checks.
const LOOK: Duration = Duration::from_millis(50);

/// The runs of the members that have to be undisturbed while copies reach the cluster.
#[derive(Clone, Debug)]
pub(super) struct Guard {
    runs: Vec<(MachineId, GroupId)>,
    needs_leader: bool,
}

impl State {
    fn is_undisturbed(&self, guard: &Guard) -> bool {
        let is_undisturbed = |(id, group): &(MachineId, GroupId)| {
            self.nodes.get(id).is_some_and(|node| {
                let runs = node.group == *group && node.member.is_some() && node.takes_part();
                let is_linked = |other: &Node| self.links.is_flawless(*id, other.id);
                runs && node.is_healthy() && self.own_nodes().all(is_linked)
            })
        };
        let mut running = self.own_nodes().filter_map(|node| node.member.as_ref());
        guard.runs.iter().all(is_undisturbed)
            && (!guard.needs_leader || running.any(|member| member.status().is_leader))
    }

    /// True unless one of two machines is a copy that must not reach the cluster now.
    pub(super) fn may_connect(&self, one: MachineId, other: MachineId) -> bool {
        let is_apart = |id| self.nodes.get(&id).is_some_and(|node| node.is_apart);
        is_apart(one) == is_apart(other)
            || self.guard.as_ref().is_some_and(|guard| self.is_undisturbed(guard))
    }
}

impl Node {
    /// A machine with this one's flags, and a snapshot of its disk. None if a fault has touched the disk, or it has no log.
    pub fn copy(&self, id: MachineId, seed: u64, world: &World) -> Option<Node> {
        self.current_id().filter(|_| !self.is_under_fault() && !self.is_forced)?;
        let mut copy = Node {
            name: self.name,
            url: self.url.clone(),
            member_id: self.member_id,
            disk: self.disk.fork(),
            wal_dir: self.wal_dir,
            is_put_back: true,
            ..Node::new(id, world.profile())
        };
        copy.disk.power_loss(seed);
        copy.disk.set_capacity(None);
        copy.held = Some(copy.newest_entry()?);
        Some(copy)
    }
}

impl World {
    /// Starts copies of these machines at other addresses, and destroys them after a while.
    pub async fn run_copies(&self, originals: Vec<MachineId>, is_forced: bool) {
        let copies = originals.iter().map(|id| self.copy_beside(*id));
        let Some(mut copies) = copies.collect::<Option<Vec<Node>>>() else { return };
        // Only peers that hear the original can tell it from a clone with its flags, so none of them may restart.
        let keeps_flags = !is_forced && self.random(3) == 0;
        let guarded = if keeps_flags { self.machines() } else { originals.clone() };
        for copy in &mut copies {
            let original_url = mem::replace(&mut copy.url, first_url(copy.id));
            copy.claimed_url = keeps_flags.then_some(original_url);
            copy.is_forced = is_forced;
        }
        self.sleep(self.elections_up_to(AGE_ELECTIONS)).await;
        let Some(guard) = self.calm_guard(&guarded, is_forced).await else { return };
        let ids: Vec<MemberId> = originals.iter().filter_map(|id| self.member_id(*id)).collect();
        let urls: Vec<String> = copies.iter().map(|copy| copy.url.clone()).collect();
        self.run_apart(copies, guard).await;
        let is_displaced = |id: &MemberId| {
            self.is_removed(*id) && !self.is_removal(*id) && !self.is_gone_or_hidden(*id)
        };
        let is_listed =
            self.roster().iter().flat_map(|it| &it.peer_urls).any(|it| urls.contains(it));
        if is_listed || ids.iter().any(is_displaced) {
            self.record_error(format_args!(
                "a copy has displaced a member that ran: {originals:?}"
            ));
        }
    }

    /// Forces a member whose peers are a working quorum, and replaces it once the operator has noticed the mistake.
    pub async fn force_wrongly(&self, id: MachineId, rules: Reconfiguration) {
        let Some(mut forced) = self.copy_beside(id) else { return };
        forced.is_forced = true;
        self.kill(id);
        self.change_node(id, |node| node.is_switched_off = true);
        // The others may have to elect a leader.
        self.sleep(self.elections_up_to(AGE_ELECTIONS)).await;
        let others: Vec<MachineId> = self.machines().into_iter().filter(|it| *it != id).collect();
        let guard = self.calm_guard(&others, true).await;
        let guard = guard.filter(|_| !self.has_autopilot() || self.can_do_without(id));
        let is_lost = guard.is_some();
        if let Some(guard) = guard {
            self.run_apart(vec![forced], guard).await;
        }
        self.wait_while_held().await;
        self.change_node(id, |node| node.is_switched_off = false);
        if !is_lost {
            return self.start(id);
        }
        if self.has_autopilot() {
            self.empty_disk(id);
        }
        self.replace(id, rules).await;
    }

    pub(super) fn copy_beside(&self, original: MachineId) -> Option<Node> {
        let (id, seed) = (self.new_machine_id(), self.random(u64::MAX));
        let copy = self.state().nodes.get(&original)?.copy(id, seed, self)?;
        Some(Node { is_apart: true, ..copy })
    }

    /// A random time of up to this many election timeouts.
    pub(super) fn elections_up_to(&self, count: u64) -> Duration {
        Duration::from_nanos(self.random(count * nanos(self.profile().election_timeout)))
    }

    /// Waits for a moment at which a fault can begin, for some election timeouts. Returns what `prepare` gives then.
    pub(super) async fn when_possible<T>(&self, prepare: impl Fn() -> Option<T>) -> Option<T> {
        let deadline = self.now() + nanos(POSSIBLE_ELECTIONS * self.profile().election_timeout);
        while self.now() < deadline && !self.is_over() {
            if let Some(prepared) = prepare() {
                return Some(prepared);
            }
            self.sleep(4 * LOOK).await;
        }
        None
    }

    /// The guard for these machines, once they have been undisturbed for a while. None if they are not.
    async fn calm_guard(&self, ids: &[MachineId], needs_leader: bool) -> Option<Guard> {
        let guard =
            Guard { runs: ids.iter().map(|id| (*id, self.group(*id))).collect(), needs_leader };
        let time = CALM_ELECTIONS * self.profile().election_timeout;
        let is_calm = self.stays_undisturbed(&guard, time).await;
        (is_calm && self.state().guard.is_none()).then_some(guard)
    }

    /// Waits for this time. Returns false as soon as a member is disturbed.
    async fn stays_undisturbed(&self, guard: &Guard, time: Duration) -> bool {
        let until = self.now() + nanos(time);
        while self.state().is_undisturbed(guard) {
            if self.now() >= until {
                return true;
            }
            self.sleep(LOOK).await;
        }
        false
    }

    async fn run_apart(&self, copies: Vec<Node>, guard: Guard) {
        let ids: Vec<MachineId> = copies.iter().map(|copy| copy.id).collect();
        let is_forced = copies.iter().any(|copy| copy.is_forced);
        for copy in copies {
            let Node { id, name, url, .. } = &copy;
            self.record_fault(
                "copy started",
                format_args!("{id} at {url}, of {name}, forced: {is_forced}"),
            );
            self.state().nodes.insert(copy.id, copy);
        }
        self.state().guard = Some(guard.clone());
        let start_count = 1 + self.random(STARTS_MAX);
        for _ in 0..start_count {
            for id in &ids {
                self.kill(*id);
                self.start(*id);
            }
            let time = self.elections_up_to(RUN_ELECTIONS) / start_count as u32;
            if !self.stays_undisturbed(&guard, time).await {
                break;
            }
        }
        self.state().guard = None;
        for id in ids {
            if is_forced {
                self.check_forced(id).await;
            }
            self.destroy_machine(id);
        }
    }

    /// Checks that a forced copy is a cluster of its own, which accepts writes.
    async fn check_forced(&self, id: MachineId) {
        let deadline = self.now() + nanos(self.profile().writes_resume_within());
        while self.test_write(id, 0, self.profile().election_timeout).await.is_err() {
            if !self.is_running(id) {
                // The reason has been checked.
                return;
            }
            if self.now() >= deadline {
                return self.record_error(format_args!("a forced member takes no write: {id}"));
            }
            self.sleep(LOOK).await;
        }
    }
}
