//! Puts the members of a cluster with autopilot into zones, and checks that the voters end up spread over them.

use kvorum_consensus::Autopilot;
use kvorum_machine as machine;
use kvorum_policy::membership::placement::Placement;
use kvorum_types::MemberId;

use super::node::Node;
use super::{SimMember, World};
use crate::machine_id::MachineId;

impl World {
    /// Tells a member its zone, and that it is started again after its removal, as the executable does.
    pub(super) fn deploy(&self, id: MachineId, member: &SimMember, autopilot: Option<&Autopilot>) {
        let Some(autopilot) = autopilot else { return };
        let listed_urls = autopilot.listed.values().flatten().cloned().collect();
        self.change_node(id, |node| node.listed_urls = listed_urls);
        let zone = self.profile().switches.zone_of(self.name_of(id));
        member.set_placement(Placement { zone: zone.map(|it| format!("z{it}")), node: None });
        member.set_restarts_after_removal();
    }

    /// True if no spare is left in a zone that has two voters fewer than another zone, and that the cluster could still lose.
    pub(super) fn are_voters_spread(&self, roster: &[machine::Member]) -> bool {
        let zone = |member: &machine::Member| {
            self.profile().switches.zone_of(self.name_of(self.machine_of(member.id)?))
        };
        let voters = || roster.iter().filter(|member| !member.is_learner);
        let count_in = |it: u64| voters().filter(|voter| zone(voter) == Some(it)).count();
        let removable = voters().filter(|voter| self.lists_a_peer(voter.id, roster));
        let fullest = removable.filter_map(zone).map(count_in).max().unwrap_or(0);
        let has_witness = self.profile().switches.witness.is_some_and(|kind| kind.is_sound());
        // A witness votes only beside an even number of voters.
        let vote_count = voters().count() | usize::from(has_witness);
        let spares = roster.iter().filter(|member| member.is_learner && !member.is_observer);
        let mut counts = spares.filter_map(zone).map(count_in);
        !counts.any(|count| count + 2 <= fullest && 2 * (count + 1) < vote_count)
    }

    /// False if all other initial members have moved since a member's start. It could not rejoin then, so it keeps its vote.
    fn lists_a_peer(&self, id: MemberId, roster: &[machine::Member]) -> bool {
        let urls = || roster.iter().filter(|peer| peer.id != id).flat_map(|peer| &peer.peer_urls);
        let lists_one = |node: &Node| urls().any(|url| node.listed_urls.contains(url));
        self.machine_of(id).is_some_and(|machine| self.node_is(machine, lists_one))
    }
}
