//! Faults that only a cluster with a witness survives, and those of its record.

use std::collections::BTreeSet;
use std::mem;
use std::path::Path;

use kvorum_types::MemberId;
use kvorum_witness::{Record, WitnessId};

use super::World;
use super::disk_layout::DATA_DIR;
use super::members::ANY_HEALTH;
use super::node::first_url;
use super::witness::CHECK_ELECTIONS;
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The longest time until an emptied machine starts, and the time for which a copy runs, in election timeouts.
const RETURN_ELECTIONS: u64 = 5;
const COPY_ELECTIONS: u32 = 6;

impl World {
    /// The witness, if it is intact, no change of the members is in flight, and no member has lost data.
    fn whole_witness(&self) -> Option<(WitnessId, Record, Vec<MachineId>)> {
        self.machines().into_iter().for_each(|id| self.see_log(id));
        let (id, record, voters) = self.state().agreed_witness(self.location())?;
        let listed = self.roster().into_iter().filter(|it| !it.is_learner).map(|it| it.id);
        let is_listed = listed.collect::<BTreeSet<_>>() == voters;
        let machine =
            |id: &MemberId| self.machine_of(*id).filter(|it| self.reliable_id(*it).is_some());
        let machines: Vec<MachineId> = voters.iter().map(machine).collect::<Option<_>>()?;
        let is_whole = is_listed && machines.len().is_multiple_of(2) && self.are_addresses_known();
        is_whole.then_some((id, record, machines))
    }

    /// Destroys the disks of half of the voters, none of which the witness needs, or is about to need.
    pub async fn lose_half(&self) {
        let prepare = || {
            let (witness, record, mut voters) = self.whole_witness()?;
            let needed = self.state().needed_member(witness, &record);
            let turn = self.random(voters.len() as u64) as usize;
            voters.rotate_left(turn);
            let lost = voters.split_off(voters.len() / 2);
            let may_hold = |id: &MachineId| {
                self.member_id(*id) == needed || self.location().awaits_request_of(*id)
            };
            // Joining members ask initial members only.
            let is_found = voters.iter().any(|id| id.0 <= self.profile().member_count);
            (is_found && !lost.iter().any(may_hold)).then_some(lost)
        };
        let Some(lost) = self.when_possible(prepare).await else { return };
        self.record_fault("half lost: done", format_args!("{lost:?}"));
        let lose = if self.has_autopilot() { World::empty_disk } else { World::destroy_machine };
        lost.iter().for_each(|id| lose(self, *id));
        self.sleep(self.elections_up_to(RETURN_ELECTIONS)).await;
        for id in lost {
            self.replace(id, ANY_HEALTH).await;
        }
    }

    /// Deletes the record, or puts it back to before a state that all voters have saved. An unseen loss cannot be detected.
    pub async fn lose_record(&self) {
        let Some((id, _, voters)) = self.when_possible(|| self.whole_witness()).await else {
            return;
        };
        let saved = voters.iter().map(|voter| self.saved_counter(*voter, id)).min().flatten();
        let counter = saved.filter(|_| self.random(3) != 0);
        self.record_fault(if counter.is_some() { "record put back" } else { "record deleted" }, id);
        self.location().put_back(id, counter.unwrap_or(0));
    }

    /// Takes the last step of a clean shutdown. None if the member's process has ended meanwhile.
    pub async fn leave_witness(&self, id: MachineId) -> Option<()> {
        let member = self.member(id)?;
        self.run_on(id, async move { member.leave_witness().await }).await
    }

    /// True if a member's disk says that it holds the witness.
    pub(super) fn remembers_holding(&self, id: MachineId) -> bool {
        let saved = self.saved_record(id).zip(self.member_id(id));
        saved.is_some_and(|(text, member)| text.ends_with(&format!(" {member}\n")))
    }

    /// The file with the last holder that a member has seen, as it would be after a power loss.
    fn saved_record(&self, id: MachineId) -> Option<String> {
        self.profile().switches.witness?;
        let disk = self.on_disk(id, |disk| disk.fork())?;
        disk.power_loss_taking_all();
        String::from_utf8(disk.contents(&Path::new(DATA_DIR).join("witness")).ok()?).ok()
    }

    fn saved_counter(&self, id: MachineId, witness: WitnessId) -> Option<u64> {
        let text = self.saved_record(id)?;
        let counter = text.strip_prefix(&witness.to_string())?.split_whitespace().next()?;
        u64::from_str_radix(counter, 16).ok()
    }

    /// Starts a copy of a disk that reaches the location, and no member. It has other URLs than its original, or else is older
    /// than a write that the leader has had the time to store in the record.
    pub async fn run_isolated_copy(&self, original: MachineId, keeps_flags: bool) {
        let Some(mut copy) = self.copy_beside(original) else { return };
        let id = copy.id;
        let original_url = mem::replace(&mut copy.url, first_url(id));
        copy.claimed_url = keeps_flags.then_some(original_url);
        copy.is_unplugged = true;
        if keeps_flags && self.outdate_copies().await.is_none() {
            return;
        }
        self.record_fault(
            "isolated copy started",
            format_args!("{id} of {original}: {keeps_flags}"),
        );
        self.state().nodes.insert(id, copy);
        self.start(id);
        self.sleep(COPY_ELECTIONS * self.profile().election_timeout).await;
        self.destroy_machine(id);
    }

    /// Writes, and waits until the leader has had to check the record. None if a fault may have kept it from that.
    async fn outdate_copies(&self) -> Option<()> {
        let timeout = self.profile().election_timeout;
        let (witness, first, _) = self.whole_witness()?;
        let leader = self.leader()?;
        let term = self.member(leader)?.status().term;
        self.test_write(leader, 0, timeout).await.ok()?;
        let elections = if first.is_held { CHECK_ELECTIONS / 3 } else { CHECK_ELECTIONS };
        for _ in 0..20 * (elections + 1) {
            let member = self.member(leader)?;
            let is_calm = member.status().is_leader
                && member.status().term == term
                && member
                    .witness()
                    .is_some_and(|it| it.is_usable && it.is_acknowledging == first.is_held)
                && self.node_is(leader, |node| node.takes_part() && node.is_healthy())
                && self.location().is_reached_by(leader)
                && self.location().intact(witness).is_some();
            is_calm.then_some(())?;
            self.sleep(timeout / 20).await;
        }
        (!self.location().awaits_request_of(leader)).then_some(())
    }
}
