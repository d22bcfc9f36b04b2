//! Records for the checker when a member gives up its data, and when it bootstraps an empty cluster beside an existing one.

use kvorum_checkers::custody::{Entry, Event};
use kvorum_types::Position;
use kvorum_wal::inspect;

use super::disk_layout::set_aside_wal_dir;
use super::network::Contact;
use super::node::Node;
use super::{SimMember, World};
use crate::machine_id::MachineId;

fn entry(position: Position) -> Entry {
    Entry { term: position.term, index: position.index }
}

impl Node {
    /// The newest entry on the disk. For a log that cannot be read, the newest that it was seen with.
    pub fn newest_entry(&self) -> Option<Position> {
        self.member_id?;
        match inspect::verify(&self.disk.fork(), self.wal_dir) {
            Ok(log) => log.last.max(log.purged),
            Err(_) => self.held,
        }
    }

    fn newest_entry_set_aside(&self) -> Option<Position> {
        let log = inspect::verify(&self.disk.fork(), set_aside_wal_dir(self.wal_dir)).ok()?;
        log.last.max(log.purged)
    }

    /// Forgets everything about data that the machine no longer has.
    pub fn forget_data(&mut self) {
        self.held = None;
        self.rot = None;
        self.forgot_up_to = None;
        self.has_borrowed_id = false;
        self.is_put_back = false;
        self.has_lost_record = false;
    }
}

impl World {
    /// Records that the member on a machine has given up the data that it started with.
    pub(super) fn record_given_up(&self, id: MachineId) {
        let mut state = self.state();
        let Some(held) = state.nodes.get(&id).and_then(|node| node.held) else { return };
        let Some(acknowledged) = state.split_at.or(state.logs.applied) else { return };
        let others = state.own_nodes().filter(|node| node.id != id);
        let shared = |node: &Node| node.newest_entry().min(node.shares_up_to.or(Some(held)));
        // After a split a member may set its data aside, as long as it does not delete it.
        let own = state.nodes.get(&id).filter(|_| state.split_at.is_some());
        let kept = own.and_then(Node::newest_entry_set_aside);
        let elsewhere = others.filter_map(shared).chain(kept).map(entry).collect();
        let (held, acknowledged) = (entry(held), entry(acknowledged));
        state.custody_events.push(Event::GaveUp { machine: id.0, held, acknowledged, elsewhere });
    }

    /// Records it if a member that was started to bootstrap leads without the entries of the cluster that existed then. An
    /// initial member that is only late gets these entries first.
    pub(super) fn check_bootstrap(&self, id: MachineId) {
        let existing = self.state().nodes.get(&id).and_then(|node| node.bootstraps_beside);
        let Some((existing, member)) = existing.and_then(|it| Some((it, self.member(id)?))) else {
            return;
        };
        let status = member.status();
        let has_entries = status.last_index >= Some(existing.index);
        if has_entries || status.is_leader {
            self.change_node(id, |node| node.bootstraps_beside = None);
        }
        if has_entries || !status.is_leader {
            return;
        }
        self.record(format_args!("{id} leads an empty cluster"));
        let mut state = self.state();
        let has_data = |node: &&Node| {
            let is_of_other_cluster = |other: &SimMember| other.status().cluster != status.cluster;
            let has_older =
                node.held.is_some() && node.member.as_ref().is_some_and(is_of_other_cluster);
            node.takes_part() && (has_older || node.held >= Some(existing))
        };
        let is_reachable = |node: &&Node| state.links.contact(id, node.id) == Contact::Good;
        let with_data = state.own_nodes().filter(has_data).filter(is_reachable);
        let reachable_with_data = with_data.map(|node| node.id.0).collect();
        state.custody_events.push(Event::Bootstrapped { machine: id.0, reachable_with_data });
    }
}
