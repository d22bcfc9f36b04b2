//! The time after the faults in which the operator gives no command: records for the checker how far the cluster gets by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_checkers::recovery::Event;
use kvorum_policy::witness::WITNESS;
use kvorum_types::MemberId;

use super::node::Node;
use super::{World, nanos};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;
use crate::workload::last::RECOVERY;

/// The pause between two rounds of writes.
const LOOK: Duration = Duration::from_millis(100);

impl World {
    /// Waits until any member takes a write, and holds back the operator's commands meanwhile.
    pub async fn await_writes(&self) {
        self.shared.is_hands_off.send_replace(true);
        let deadline = self.now() + nanos(RECOVERY);
        let mut has_written = false;
        while !has_written && self.now() < deadline {
            let time_max = 2 * self.profile().election_timeout;
            let writes = self.machines().into_iter().map(|id| self.test_write(id, 0, time_max));
            has_written = join_all(writes).await.iter().any(Result::is_ok);
            self.sleep(LOOK).await;
        }
        let numbers = |ids: BTreeSet<MemberId>| ids.into_iter().map(|id| id.0).collect();
        let mut current: BTreeSet<_> =
            self.state().own_nodes().filter_map(Node::current_id).collect();
        let mut voters = self.newest_voters();
        let newest = self.newest_machine().and_then(|id| self.member_id(id));
        if let Some(witness) = newest.and_then(|id| self.state().logs.witnesses.get(&id).copied()) {
            voters.iter_mut().for_each(|voters| voters.extend([WITNESS]));
            let record = self.location().intact(witness);
            let needed = record.map(|record| self.state().needed_member(witness, &record));
            if needed.is_some_and(|needed| needed.is_none_or(|id| current.contains(&id))) {
                current.insert(WITNESS);
            }
        }
        let voters = voters.into_iter().map(numbers).collect();
        let event = Event::WaitedForWrites { voters, current: numbers(current), has_written };
        self.record(format_args!("{event:?}"));
        self.state().recovery_events.push(event);
        self.shared.is_hands_off.send_replace(false);
    }

    /// Returns at once unless the operator's commands are held back.
    pub(super) async fn wait_while_hands_off(&self) {
        // The world keeps the sender.
        let _ = self.shared.is_hands_off.subscribe().wait_for(|is_off| !is_off).await;
    }

    /// Records the number of voters that a cluster with autopilot has reached.
    pub fn record_voter_count(&self) {
        let Some(switch) = self.profile().switches.autopilot else { return };
        let event = Event::WaitedForVoters {
            desired: if self.profile().switches.scales {
                self.replicas() as usize
            } else {
                switch.voters
            },
            machine_count: self.voting_machines().len(),
            voter_count: self.newest_voters().iter().map(BTreeSet::len).min().unwrap_or(0),
        };
        self.state().recovery_events.push(event);
    }

    /// The machine with the newest log among those whose disk is current. It has every acknowledged write.
    pub(super) fn newest_machine(&self) -> Option<MachineId> {
        let state = self.state();
        let current = state.own_nodes().filter(|node| node.current_id().is_some());
        current.max_by_key(|node| node.newest_entry()).map(|node| node.id)
    }

    /// The voters as the member with the newest log knows them.
    pub(super) fn newest_voters(&self) -> Vec<BTreeSet<MemberId>> {
        let Some(id) = self.newest_machine() else { return Vec::new() };
        self.see_log(id);
        let member = self.member_id(id);
        member.and_then(|it| self.state().logs.voters.get(&it).cloned()).unwrap_or_default()
    }
}
