//! The truth about the witness, for the checkers: what its record says, and which members can count on it.
//!
//! These invariants are checked at once, since breaking one harms a client only after a further fault:
//!
//! - Each write raises the record's counter by one, and no copy of a disk gets the vote.
//! - A member that acknowledges for the witness is the record's holder, unless a later leader has written the record.
//! - A location that is not shared, or ignores conditions, gets no vote.

use std::collections::BTreeSet;

use kvorum_checkers::cluster::Observation;
use kvorum_checkers::quorum::Witness;
use kvorum_consensus::WitnessSettings;
use kvorum_policy::witness::{WITNESS, is_useful};
use kvorum_types::{MemberId, Position};
use kvorum_witness::{Record, WitnessId};

use super::node::Node;
use super::{State, World};
use crate::location::{Location, Write};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The interval of a leader's checks, in election timeouts.
pub(super) const CHECK_ELECTIONS: u32 = 6;

/// The last resignation of a holder.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resignation {
    witness: WitnessId,
    member: MemberId,
    /// The entry that the record demands since then.
    last: Position,
}

impl Resignation {
    /// True while `record` demands the entry that the holder has left there. A later leader of the same witness replaces that entry.
    fn is_in_force(&self, witness: WitnessId, record: &Record) -> bool {
        self.witness == witness && self.last == record.last
    }
}

/// The member without which the witness may give no vote. That is its holder, or a holder that has resigned: unlike a leader
/// that releases the witness, it leaves a position in the record that no other disk may have reached.
fn needed_member(
    witness: WitnessId,
    record: &Record,
    resignation: Option<Resignation>,
) -> Option<MemberId> {
    let resignation = resignation.filter(|it| it.is_in_force(witness, record));
    record.holder().or(resignation.map(|it| it.member))
}

impl State {
    /// The member that the witness needs, given the last resignation in this run.
    pub(super) fn needed_member(&self, witness: WitnessId, record: &Record) -> Option<MemberId> {
        needed_member(witness, record, self.resignation)
    }

    /// The witness that each member with a configuration knows, or None.
    fn known_witnesses(&self) -> impl Iterator<Item = Option<WitnessId>> {
        let has_voters = |id: &MemberId| self.logs.voters.get(id).is_some_and(|it| !it.is_empty());
        let ids = self.own_nodes().filter_map(|node| node.member_id).filter(has_voters);
        ids.map(|id| self.logs.witnesses.get(&id).copied())
    }

    /// True if a quorum may have to be counted with the witness.
    pub(super) fn may_have_witness(&self) -> bool {
        self.known_witnesses().any(|known| known.is_some())
    }

    /// The witness, if all members know the same one with the same voters, and its record is intact.
    pub(super) fn agreed_witness(
        &self,
        location: &Location,
    ) -> Option<(WitnessId, Record, BTreeSet<MemberId>)> {
        let id = self.known_witnesses().next()??;
        let known = self.own_nodes().filter_map(|node| self.logs.voters.get(&node.member_id?));
        let configs: BTreeSet<_> = known.flatten().collect();
        let is_agreed = configs.len() == 1 && self.known_witnesses().all(|known| known == Some(id));
        let voters = configs.first().filter(|_| is_agreed)?;
        Some((id, location.intact(id)?, BTreeSet::clone(voters)))
    }

    /// The witness's part in the quorum of a group of machines, if the operator knows these `voters`.
    pub(super) fn witness_for(
        &self,
        location: &Location,
        group: &[&Node],
        voters: &BTreeSet<u64>,
    ) -> Witness {
        let is_in_group = |member| group.iter().any(|node| node.current_id() == Some(member));
        let is_usable = self.agreed_witness(location).is_some_and(|(id, record, configured)| {
            configured.iter().map(|id| &id.0).eq(voters)
                && self.needed_member(id, &record).is_none_or(is_in_group)
                && group.iter().all(|it| location.is_reached_by(it.id) && it.forgot_up_to.is_none())
        });
        match (is_usable, self.may_have_witness()) {
            (true, _) => Witness::Usable,
            (false, true) => Witness::Unusable,
            (false, false) => Witness::None,
        }
    }
}

impl World {
    /// The location of the witness. It is empty in a world without one.
    pub fn location(&self) -> &Location {
        &self.shared.location
    }

    pub(super) fn witness_settings(&self, id: MachineId) -> Option<WitnessSettings> {
        self.profile().switches.witness?;
        let check_interval = CHECK_ELECTIONS * self.profile().election_timeout;
        Some(WitnessSettings {
            check_interval,
            ..WitnessSettings::new(self.location().store_of(id))
        })
    }

    /// Checks the invariants after a step of a member.
    pub(super) fn check_witness(&self, id: MachineId) {
        let Some(kind) = self.profile().switches.witness else { return };
        let writes = self.location().take_writes().into_iter();
        writes.filter(|_| kind.is_sound()).for_each(|write| self.check_write(write));
        let Some(member) = self.member(id) else { return };
        let Some(state) = member.witness() else { return };
        if state.has_vote && !kind.is_sound() {
            self.record_error(format_args!("a faulty location has got a vote: {kind:?}"));
        }
        let record = self.location().intact(WitnessId(state.id));
        let status = member.status();
        if let Some(record) = record.filter(|_| state.is_acknowledging && status.is_leader)
            && record.vote.term <= status.term
            && record.holder() != Some(status.id)
        {
            self.record_error(format_args!("{id} acknowledges without a hold: {record:?}"));
        }
    }

    fn check_write(&self, write: Write) {
        let Write { by, before: Some(before), after, .. } = write else { return };
        if after.counter != before.counter + 1 {
            self.record_error(format_args!("an outdated write has replaced the record: {write:?}"));
        }
        if after.vote != before.vote && self.node_is(by, |node| node.is_apart) {
            self.record_error(format_args!("a copy has got the witness's vote: {write:?}"));
        }
        // Only a member that has left the term of its hold resigns. One that is down may have done so before.
        let has_left_term = self.member(by).is_none_or(|it| it.status().term > after.vote.term);
        let sign = match (before.holder(), after.holder()) {
            (before, after) if before == after => return,
            (None, _) => "witness: held",
            (Some(member), None) if before.vote == after.vote && has_left_term => {
                self.state().resignation =
                    Some(Resignation { witness: write.id, member, last: after.last });
                "witness: holder resigned"
            }
            (Some(holder), _) if holder == after.vote.member => "witness: released",
            (Some(_), _) => "witness: hold overridden",
        };
        self.record_fault(sign, format_args!("by {by}: {after:?}"));
    }

    /// Records that the witness has what its holder has synced.
    pub(super) fn see_witness(&self) {
        for (_, record) in self.location().records() {
            let durable = &mut self.state().logs.durable;
            let held = record.holder().and_then(|holder| durable.get(&holder).copied());
            let index = durable.entry(WITNESS).or_default();
            *index = held.unwrap_or(0).max(record.last.index).max(*index);
        }
        let index = self.state().logs.durable.get(&WITNESS).copied();
        if let Some(index) = index {
            self.record_sighting(WITNESS, Observation::Durable { index });
        }
    }

    /// True if the witness has a vote exactly where it should, and all voters could use it. Also true without one.
    pub(super) fn is_witness_settled(&self, voters: &BTreeSet<MemberId>) -> bool {
        let Some(kind) = self.profile().switches.witness else { return true };
        self.machines().into_iter().for_each(|id| self.see_log(id));
        if !kind.is_sound() || !is_useful(voters.len()) {
            return !self.state().may_have_witness();
        }
        let can_use = |id: &MemberId| {
            let state = self.machine_of(*id).and_then(|id| self.member(id)?.witness());
            state.is_some_and(|it| {
                it.has_vote
                    && it.is_usable
                    && !it.is_slow
                    && it.holder.is_none()
                    && self.location().is_newest(WitnessId(it.id))
            })
        };
        voters.iter().all(can_use)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_witness::Vote;

    use super::*;

    #[test]
    fn the_witness_needs_a_resigned_holder_until_the_record_demands_another_entry() {
        let (witness, member) = (WitnessId(1), MemberId(7));
        let last = Position { term: 3, index: 20 };
        let vote = Vote { term: 3, member, run_id: 1 };
        let record = Record { counter: 5, vote, is_held: false, last };
        let resignation = Some(Resignation { witness, member, last });

        assert_eq!(needed_member(witness, &record, resignation), Some(member));
        assert_eq!(needed_member(witness, &record, None), None, "it was released");
        assert_eq!(needed_member(WitnessId(2), &record, resignation), None, "another witness");
        let later = Record { last: Position { term: 4, index: 21 }, ..record };
        assert_eq!(needed_member(witness, &later, resignation), None);
    }
}
