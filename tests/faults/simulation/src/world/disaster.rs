//! The loss of a majority, and the recovery from it with `--force-new-cluster`.
//!
//! The member with the newest log survives, so every acknowledged write does, and the history continues under all checkers.

use std::time::Duration;

use kvorum_consensus::Reconfiguration;
use kvorum_types::MemberId;

use super::World;
use super::answered::AnsweredVoters;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The longest time after which the other machines start, in milliseconds.
const RETURN_MILLIS: u64 = 4_000;

/// The number of members that the operator adds to the forced one.
const ADDED_COUNT: usize = 2;

impl World {
    /// Takes the power of all machines, destroys the data of all but one or two, and forces the newest. The second one
    /// returns, and has to learn that it was removed.
    pub async fn force_rightly(&self, returning: MachineId, rules: Reconfiguration) {
        let machines = self.machines();
        if machines.iter().any(|id| self.node_is(*id, |node| node.is_under_fault())) {
            return;
        }
        machines.iter().for_each(|id| self.cut_power(*id));
        // Joining members ask initial members only.
        let is_asked =
            |id: &MachineId| !self.has_autopilot() || id.0 <= self.profile().member_count;
        let survivor = self.newest_machine().filter(is_asked);
        let Some((survivor, member)) = survivor.and_then(|id| Some((id, self.reliable_id(id)?)))
        else {
            return machines.into_iter().for_each(|id| self.start(id));
        };
        self.record_fault("forced rightly: done", survivor);
        // The operator deletes the witness's record, as the docs say. A holder would wait for the operator.
        self.location().records().iter().for_each(|(id, _)| self.location().put_back(*id, 0));
        let is_minority = !self.remembers_holding(returning)
            && self.known_voters().iter().all(|voters| voters.len() != 1);
        let returns = is_minority && (self.has_autopilot() || self.knows_voter(returning, member));
        for id in machines.into_iter().filter(|id| *id != survivor) {
            let former: Option<MemberId> = self.member_id(id);
            self.state().removals.extend(former);
            match (id == returning && returns && self.has_log(id), self.has_autopilot()) {
                (true, _) => {}
                (false, true) => self.empty_disk(id),
                (false, false) => self.destroy_machine(id),
            }
        }
        self.force(survivor, member);
        self.sleep(Duration::from_millis(self.random(RETURN_MILLIS))).await;
        self.wait_while_held().await;
        self.machines().into_iter().for_each(|id| self.start(id));
        for _ in (0..ADDED_COUNT).filter(|_| !self.has_autopilot()) {
            self.grow(false, rules).await;
        }
    }

    /// A forced member calls nobody, so only a member that knows it can learn of its removal.
    fn knows_voter(&self, id: MachineId, voter: MemberId) -> bool {
        let known = self.member_id(id).and_then(|it| self.state().logs.voters.get(&it).cloned());
        known.is_some_and(|configs| configs.iter().all(|voters| voters.contains(&voter)))
    }

    /// Starts a stopped member with `--force-new-cluster`.
    pub fn force(&self, id: MachineId, member: MemberId) {
        let promotes_learners = self.profile().auto_promote;
        self.state().answered = AnsweredVoters::new([member].into_iter(), promotes_learners);
        self.change_node(id, |node| node.is_forced = true);
        self.start(id);
    }
}
