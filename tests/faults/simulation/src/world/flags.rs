//! The flags of a member's start, right or wrong, and the identity that follows from them.

use std::time::Duration;

use kvorum_consensus::{Identity, InitialMember};
use kvorum_types::ClusterId;

use super::node::first_url;
use super::{CLUSTER, World};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The URLs at which other members reach a machine that has not moved.
pub(super) fn peer_urls(id: MachineId) -> Vec<String> {
    vec![first_url(id)]
}

impl World {
    /// The identity by a member's flags. The list of one that was added gives another cluster id than the first list.
    pub(super) fn configured(&self, machine: MachineId) -> Identity {
        let id = self.name_of(machine);
        let first_count = self.profile().member_count;
        let is_first = id.0 <= first_count;
        let (cluster, ids) = match is_first {
            true => (CLUSTER, (1..=first_count).map(MachineId).collect()),
            false => (ClusterId(CLUSTER.0 + id.0), vec![MachineId(1), id]),
        };
        let listed = |id: MachineId| InitialMember {
            id: id.assigned_member(),
            name: id.to_string(),
            peer_urls: peer_urls(id),
        };
        let has_wrong_flags = self.node_is(machine, |node| node.has_wrong_flags);
        let must_join = self.node_is(machine, |node| node.must_join);
        let initial_members = ids.into_iter().map(listed).collect();
        let member = id.assigned_member();
        Identity {
            cluster,
            member,
            initial_members,
            initialise: is_first != has_wrong_flags && !must_join,
        }
    }

    /// Starts a member anew with the other value of `--initial-cluster-state`, and after `time` with the right one.
    pub async fn start_with_wrong_flags(&self, id: MachineId, time: Duration) {
        self.record_fault("wrong flags", format_args!("{id} for {time:?}"));
        self.restart_with_flags(id, true);
        self.sleep(time).await;
        self.restart_with_flags(id, false);
    }

    /// Starts a member anew, with the other value of `--initial-cluster-state` if its flags `are_wrong`.
    pub fn restart_with_flags(&self, id: MachineId, are_wrong: bool) {
        self.kill(id);
        self.change_node(id, |node| node.has_wrong_flags = are_wrong);
        self.start(id);
    }
}
