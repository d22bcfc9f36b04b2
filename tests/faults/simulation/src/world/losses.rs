//! Decides whether one more member may lose its data, while earlier losses are not made up for.
//!
//! The operator never destroys a quorum by accident. Every configuration that a member knows keeps a majority of disks
//! that are current, so every acknowledged write keeps a copy, and the cluster can continue without being forced.

use std::collections::BTreeSet;

use kvorum_types::MemberId;

use super::World;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The least number of voters that remain when a second machine is lost without autopilot. The operator may be adding one
/// that never starts.
const REMAINING_MIN: usize = 3;

impl World {
    /// True if a fault may begin that destroys the data on a machine with autopilot.
    pub fn can_lose(&self, id: MachineId) -> bool {
        !self.node_is(id, |node| node.is_under_fault()) && self.can_do_without(id)
    }

    /// True if a machine without autopilot may be lost while the operator replaces exactly one other.
    pub fn can_lose_second(&self, id: MachineId) -> bool {
        let is_replacing = self.state().replacement_count == 1;
        is_replacing && self.keeps_quorum_without(id, REMAINING_MIN)
    }

    /// True if a cluster with autopilot keeps a quorum without a machine, and an initial member that joining members can ask.
    pub(super) fn can_do_without(&self, id: MachineId) -> bool {
        self.has_initial_member_besides(id) && self.keeps_quorum_without(id, 0)
    }

    pub(super) fn has_initial_member_besides(&self, id: MachineId) -> bool {
        let initial = (1..=self.profile().member_count).map(MachineId);
        let is_reliable = |other| other != id && self.reliable_id(other).is_some();
        initial.into_iter().any(is_reliable)
    }

    /// True if no member has a log yet, and none has lost its disk. Then one initial member may, unless it is half of
    /// a cluster that is yet to get its witness.
    pub fn is_bootstrapping(&self) -> bool {
        let state = self.state();
        let is_half = self.profile().switches.witness.is_some() && self.profile().member_count == 2;
        !is_half && state.logs.applied.is_none() && !state.faults.contains_key("wiped")
    }

    fn keeps_quorum_without(&self, id: MachineId, remaining_min: usize) -> bool {
        let machines = self.machines();
        machines.iter().for_each(|id| self.see_log(*id));
        let others = machines.into_iter().filter(|other| *other != id);
        let reliable: BTreeSet<MemberId> = others.filter_map(|it| self.reliable_id(it)).collect();
        // The list of members is ahead of the configuration while a change is carried out.
        let listed = self.roster().into_iter().filter(|member| !member.is_learner);
        let mut configs = self.known_voters();
        configs.push(listed.map(|member| member.id).collect());
        let witness_count = usize::from(self.state().may_have_witness());
        configs.iter().all(|voters| {
            let remaining = voters.intersection(&reliable).count();
            2 * remaining > voters.len() + witness_count && remaining >= remaining_min
        })
    }

    /// The id of the member on a machine, if its disk is current and nothing is about to change that.
    pub(super) fn reliable_id(&self, id: MachineId) -> Option<MemberId> {
        let state = self.state();
        let node = state.nodes.get(&id).filter(|node| !node.is_under_fault())?;
        let is_leaving =
            |id: &MemberId| state.removals.contains(id) || state.logs.removed.contains(id);
        node.current_id().filter(|id| !is_leaving(id))
    }
}
