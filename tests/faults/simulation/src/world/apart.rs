//! Faults that begin a history of their own. They happen in a second world, on copies of all disks, and are checked apart.
//!
//! The second world has the same addresses, no clients and no other faults. Acknowledged writes may be lost in it. But no
//! member may destroy their last copy, found an empty cluster, or answer a linearizable read from another history than
//! the others.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use futures_util::future::join_all;
use kvorum_checkers::cluster::{self, Observation, Sighting};
use kvorum_checkers::history::Moment;
use kvorum_consensus::ProposeError;
use kvorum_machine::Reply;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::PutRequest;
use openraft_rt::AsyncRuntime;
use prost::Message;

use super::World;
use super::members::ANY_HEALTH;
use super::node::Node;
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;
use crate::workload::connection::ClientWorld;

/// The longest time between the older copies and the newer ones, in election timeouts.
const AGE_ELECTIONS: u64 = 4;

/// The most attempts to write before the newer member starts, and the number of writes and reads after that.
const ATTEMPTS_MAX: u64 = 8;
const ROUNDS: u64 = 5;

/// The most writes of the reverted quorum. It may end before, at or after the index of the newer member.
const WRITES_MAX: u64 = 100;

/// The most attempts to remove a member.
const REMOVALS_MAX: u32 = 3;

/// The number of election timeouts for which the members with data run alone, and then beside the empty ones.
const ALONE_ELECTIONS: u32 = 2;
const BESIDE_ELECTIONS: u32 = 6;

impl World {
    /// All machines but one return on older disks and accept writes. Then the newer one starts.
    pub async fn revert_quorum(&self, newer: MachineId) {
        let Some(mut nodes) = self.when_possible(|| self.copy_all()).await else { return };
        self.sleep(self.elections_up_to(AGE_ELECTIONS)).await;
        let seed = self.random(u64::MAX);
        let copy = self.state().nodes.get(&newer).and_then(|node| node.copy(newer, seed, self));
        let older = nodes.get(&newer).and_then(|node| node.member_id);
        let Some(copy) = copy.filter(|copy| copy.member_id == older) else { return };
        // A member that is a quorum by itself is rightly a second cluster.
        self.see_log(newer);
        if self.known_voters().iter().any(|voters| voters.len() == 1) {
            return;
        }
        nodes.values_mut().for_each(|node| node.shares_up_to = node.held);
        nodes.insert(newer, copy);
        let Some(apart) = self.second_world(nodes) else { return };
        self.record_fault("quorum reverted: done", format_args!("all but {newer}"));
        apart.machines().into_iter().filter(|id| *id != newer).for_each(|id| apart.start(id));
        for _ in 0..ATTEMPTS_MAX {
            if apart.write_anywhere().await.is_some() {
                for _ in 0..self.random(WRITES_MAX) {
                    apart.write_anywhere().await;
                }
                break;
            }
        }
        apart.start(newer);
        for _ in 0..ROUNDS {
            self.sleep(self.elections_up_to(1)).await;
            apart.compare_reads().await;
        }
        self.close(&apart);
    }

    /// The initial members of a cluster with autopilot are reinstalled: all of them if it has others, or else all but one.
    pub async fn reinstall_initial_members(&self) {
        let nodes = self.when_possible(|| self.copy_all()).await;
        let Some(apart) = nodes.and_then(|nodes| self.second_world(nodes)) else {
            return;
        };
        let machines = apart.machines();
        let empty_count = self.profile().member_count as usize;
        let (empty, with_data) = machines.split_at(empty_count.min(machines.len() - 1));
        self.record_fault("founders reinstalled: done", format_args!("{empty:?}"));
        with_data.iter().for_each(|id| apart.start(*id));
        if self.random(3) != 0 {
            apart.remove_one_by_one(empty).await;
        }
        empty.iter().for_each(|id| apart.empty_disk(*id));
        self.sleep(ALONE_ELECTIONS * self.profile().election_timeout).await;
        empty.iter().for_each(|id| apart.start(*id));
        self.sleep(BESIDE_ELECTIONS * self.profile().election_timeout).await;
        self.close(&apart);
    }

    /// Starts these members, and then stops and removes each, until that fails. No member calls a removed one.
    async fn remove_one_by_one(&self, ids: &[MachineId]) {
        ids.iter().for_each(|id| self.start(*id));
        for id in ids {
            let Some(member) = self.member_id(*id) else { return };
            self.empty_disk(*id);
            for _ in 0..REMOVALS_MAX {
                if self.is_removed(member) || self.remove(member, ANY_HEALTH).await {
                    break;
                }
                self.sleep(self.profile().election_timeout).await;
            }
            if !self.is_removed(member) {
                return;
            }
        }
    }

    /// Copies of all machines. None if a fault has touched one.
    pub(super) fn copy_all(&self) -> Option<BTreeMap<MachineId, Node>> {
        let state = self.state();
        let copy = |node: &Node| {
            let copy =
                node.copy(node.id, self.random(u64::MAX), self).filter(|_| !node.has_moved)?;
            Some((node.id, copy))
        };
        state.own_nodes().map(copy).collect()
    }

    /// A world of these machines, which reports to this one. None while there is another.
    pub(super) fn second_world(&self, nodes: BTreeMap<MachineId, Node>) -> Option<World> {
        let mut apart = World::new(self.profile().clone());
        Arc::get_mut(&mut apart.shared)?.parent = Some(self.clone());
        let mut state = self.state();
        if state.second_world.is_some() {
            return None;
        }
        state.second_world = Some(apart.clone());
        let mut theirs = apart.state();
        theirs.nodes = nodes;
        theirs.removals = state.removals.clone();
        theirs.logs.removed = state.logs.removed.clone();
        theirs.logs.gone = state.logs.gone.clone();
        theirs.logs.applied = state.logs.applied;
        theirs.split_at = state.logs.applied;
        theirs.backups.bucket = state.backups.bucket.clone();
        drop(theirs);
        Some(apart)
    }

    pub(super) fn close(&self, apart: &World) {
        apart.machines().into_iter().for_each(|id| apart.kill(id));
        apart.take_apart();
        let events = mem::take(&mut apart.state().custody_events);
        let mut state = self.state();
        state.custody_events.extend(events);
        state.second_world = None;
    }

    /// Sets a key through a random member. Returns the revision, if that is acknowledged within an election timeout.
    pub(super) async fn write_anywhere(&self) -> Option<i64> {
        let machines = self.machines();
        let via = machines.get(self.random(machines.len().max(1) as u64) as usize)?;
        let time_max = self.profile().election_timeout;
        let Some(member) = self.member(*via) else {
            self.sleep(time_max / 10).await;
            return None;
        };
        let (key, value) = ("apart".into(), self.now().to_string().into());
        let request = PutRequest { key, value, ..PutRequest::default() }.encode_to_vec();
        let putting = Box::pin(member.propose(CommandKind::Put, request.into()));
        let answer: Result<Reply, ProposeError> =
            SimRuntime::timeout(time_max, putting).await.ok()?;
        let Reply::Put(reply) = answer.ok()? else { return None };
        reply.header.map(|header| header.revision)
    }

    /// Writes, and checks that all members which then answer a linearizable read have the same history up to that write.
    async fn compare_reads(&self) {
        let Some(revision) = self.write_anywhere().await else { return };
        let read = |id: MachineId| async move {
            let member = self.member(id)?;
            let barrier = Box::pin(member.read_barrier());
            SimRuntime::timeout(self.profile().election_timeout, barrier).await.ok()?.ok()?;
            let found = member.reader().store().view().hash(revision);
            let hash = found.map_or(0, |found| found.hash.into());
            let what = Observation::Hashed { revision, compact_revision: 0, hash };
            Some(Sighting { at: Moment { at: self.now(), place: id.0 }, member: id.0, what })
        };
        let reads = join_all(self.machines().into_iter().map(read)).await;
        let sightings: Vec<Sighting> = reads.into_iter().flatten().collect();
        for fault in cluster::check(&sightings, &cluster::Rules { recovery_max: 0 }) {
            self.record_error(format_args!("linearizable reads differ by member: {fault}"));
        }
    }
}
