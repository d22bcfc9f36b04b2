//! Members with autopilot: their flags, and the operator's few actions.
//!
//! The operator lists the initial members at their current addresses, and gives no command that the cluster needs. In the
//! end every machine has to be a member, and the wanted number of them has to vote.

use kvorum_consensus::{Autopilot, Decision, Observation};
use kvorum_disk::FaultyDisk;
use kvorum_machine as machine;
use kvorum_types::MemberId;

use super::node::Node;
use super::{SimMember, World};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The default of `--autopilot-min-voters`.
pub(super) const VOTERS_MIN: usize = 3;

impl World {
    /// The autopilot's flags for the next start on a machine. None in a world without autopilot.
    pub(super) fn autopilot_of(&self, id: MachineId) -> Option<Autopilot> {
        let (profile, state) = (self.profile(), self.state());
        let switch = profile.switches.autopilot?;
        let own = state.nodes.get(&id)?;
        // A copy lists the other copies, which come later, in place of their originals.
        let known = state.nodes.values().filter(|node| own.is_apart || !node.is_apart);
        let initial = known.filter(|node| node.name.0 <= profile.member_count);
        // The number of voters is by default the length of a member's own list, and a later member needs only two in that.
        // An even number counts only if all voters want it.
        let has_short_list = own.name.0 > profile.member_count
            && switch.voters as u64 == profile.member_count
            && switch.voters % 2 == 1;
        Some(Autopilot {
            name: own.name.to_string(),
            peer_urls: own.advertised_urls(),
            listed: initial.map(|node| (node.name.to_string(), node.advertised_urls())).collect(),
            voters: if has_short_list { 2 } else { switch.voters },
            voters_min: VOTERS_MIN,
            remove_after: switch.remove_after_elections * profile.election_timeout,
            restores: profile.switches.restores,
            may_start_empty: !own.must_join,
        })
    }

    /// Records the id under which a machine starts. With a new one it has given up its data.
    pub(super) fn adopt(&self, id: MachineId, member: MemberId) {
        let former = self.member_id(id);
        if former == Some(member) {
            return;
        }
        if let Some(former) = former.filter(|_| self.node_is(id, |node| !node.is_apart)) {
            self.record_given_up(id);
            self.record_gone(former);
        }
        let has_borrowed_id = self.is_gone_or_hidden(member);
        self.change_node(id, |node| {
            node.forget_data();
            node.has_borrowed_id = has_borrowed_id;
            node.corrupt_files.forget_deleted(&node.disk);
            node.member_id = Some(member);
        });
    }

    /// Records the decisions that a member makes while it runs.
    pub(super) fn count_decisions(&self, id: MachineId, member: &SimMember) {
        if !self.has_autopilot() {
            return;
        }
        let world = self.clone();
        member.observe(move |observation| {
            if let Observation::Decided(decision) = observation {
                world.record_decision(id, decision);
            }
        });
    }

    pub(super) fn record_decision(&self, id: MachineId, decision: Decision) {
        let name = match decision {
            Decision::Bootstrap => "autopilot: Bootstrap",
            Decision::Join => "autopilot: Join",
            Decision::SetAside => "autopilot: SetAside",
            Decision::Move => "autopilot: Move",
            Decision::Add => "autopilot: Add",
            Decision::Replace => "autopilot: Replace",
            Decision::Promote => "autopilot: Promote",
            Decision::Remove => "autopilot: Remove",
        };
        self.record_fault(name, id);
    }

    /// Gives a machine an empty disk.
    pub fn empty_disk(&self, id: MachineId) {
        self.cut_power(id);
        self.member_id(id).into_iter().for_each(|member| self.record_gone(member));
        self.change_node(id, |node| {
            node.forget_data();
            node.disk = FaultyDisk::new();
            node.member_id = None;
            node.may_fail = false;
        });
    }

    /// Stops a machine and gives it another address.
    pub fn change_address(&self, id: MachineId) {
        self.kill(id);
        self.change_node(id, |node| {
            node.url = node.url.replace(":2380", "x:2380");
            node.has_moved = true;
        });
    }

    /// True if no machine waits for its new address to be known.
    pub fn are_addresses_known(&self) -> bool {
        self.state().own_nodes().all(|node| !node.has_moved)
    }

    /// Records when all machines list a member that has moved at its new address.
    pub(super) fn see_address(&self, id: MachineId) {
        if !self.node_is(id, |node| node.has_moved) {
            return;
        }
        let lists_it = |other| {
            self.connection(other).is_some_and(|it| self.is_listed_in(id, &it.reader.members()))
        };
        if self.machines().into_iter().all(lists_it) {
            self.change_node(id, |node| node.has_moved = false);
        }
    }

    fn is_listed_in(&self, id: MachineId, roster: &[machine::Member]) -> bool {
        self.node_is(id, |node| {
            let own = roster.iter().find(|member| Some(member.id) == node.member_id);
            own.is_some_and(|own| own.peer_urls == [node.url.as_str()] && !own.name.is_empty())
        })
    }

    /// Starts one more machine, under a new name.
    pub fn add_spare(&self) {
        let id = self.new_machine_id();
        self.state().nodes.insert(id, Node::new(id, self.profile()));
        self.start(id);
    }

    /// True if a machine is not an initial one, and enough others can vote.
    pub fn is_surplus(&self, id: MachineId) -> bool {
        let others = self.voting_machines().into_iter().filter(|other| *other != id);
        let desired = self.profile().switches.autopilot.map_or(0, |it| it.voters);
        id.0 > self.profile().member_count && others.count() >= desired
    }

    /// The machines that do not run as observers.
    pub(super) fn voting_machines(&self) -> Vec<MachineId> {
        let profile = self.profile();
        let may_vote = |id: &MachineId| !profile.switches.is_observer(*id, profile.member_count);
        self.machines().into_iter().filter(may_vote).collect()
    }

    /// True if every machine runs and is listed at its address, and no voter is missing. Also true without autopilot.
    pub(super) fn has_autopilot_finished(&self, roster: &[machine::Member]) -> bool {
        let Some(switch) = self.profile().switches.autopilot else { return true };
        let is_member = |id| self.member(id).is_some() && self.is_listed_in(id, roster);
        self.machines().into_iter().all(is_member)
            && roster.iter().filter(|member| !member.is_learner).count() >= switch.voters
    }
}
