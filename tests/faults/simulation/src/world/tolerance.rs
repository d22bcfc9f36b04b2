//! Checks that no automatic change of the Raft configuration lowers the number of failures that the cluster survives.
//!
//! That number is the count of working voters, less the quorum. A leader changes one voter at a time, so a step lowers it in two ways:
//!
//! - It adds a voter that does not work, and the quorum grows: a third member gets its vote beside a witness before it has started.
//! - It removes a voter that works, and the quorum stays: the witness goes although its record is intact.
//!
//! The operator may ask for either, by removing a member, or by adding several that have not started.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvorum_policy::witness::{WITNESS, is_useful};
use kvorum_types::MemberId;
use kvorum_witness::WitnessId;

use super::{SimMember, World, nanos};
use crate::machine_id::MachineId;
use crate::workload::connection::ClientWorld;

/// The time for which a member that had a fault may still look dead to its leader, on top of the autopilot's own patience.
const FAULT_ECHO: Duration = Duration::from_secs(30);

/// The checker's memory.
#[derive(Debug, Default)]
pub(super) struct Tolerance {
    /// The last configuration of the newest leader.
    last: Option<Configuration>,
    /// True if the members are observed. They are not in a script, or in the world of a copy, so no removal can be checked there.
    knows_faults: bool,
    /// The last time at which each member had a fault.
    faulty_at: BTreeMap<MemberId, u64>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct Configuration {
    leader: MachineId,
    term: u64,
    /// The voters, with the witness.
    voters: BTreeSet<MemberId>,
    witness: Option<WitnessId>,
}

impl Configuration {
    fn of(leader: MachineId, member: &SimMember) -> Option<Configuration> {
        let status = member.status();
        if !status.is_leader {
            return None;
        }
        let [mut voters] = <[_; 1]>::try_from(member.voters()).ok()?;
        let witness = member.witness().filter(|it| it.has_vote).map(|it| WitnessId(it.id));
        voters.extend(witness.map(|_| WITNESS));
        Some(Configuration { leader, term: status.term, voters, witness })
    }

    fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

/// The voter whose removal from the list of members has left an odd number of voters. The witness then has to go, so it is that
/// voter's removal that is checked. None during a replacement, through which the witness has to stay.
fn unlisted_voter(configuration: &Configuration, leader: &SimMember) -> Option<MemberId> {
    let members = leader.reader().members();
    let is_unlisted = |id: &MemberId| *id != WITNESS && members.iter().all(|it| it.id != *id);
    let is_needed = is_useful(members.iter().filter(|it| !it.is_learner).count());
    configuration.voters.iter().copied().find(is_unlisted).filter(|_| !is_needed)
}

impl World {
    /// Records the members that have a fault now. A removal is none: the reason for it is what is checked.
    pub(super) fn see_faults(&self) {
        let now = self.now();
        let faulty = self.faulty_members().into_iter().map(MemberId);
        let mut state = self.state();
        state.tolerance.knows_faults = true;
        let removed = state.logs.removed.clone();
        state
            .tolerance
            .faulty_at
            .extend(faulty.filter(|id| !removed.contains(id)).map(|id| (id, now)));
    }

    /// Checks the step that a leader has taken since it was last looked at, if any.
    pub(super) fn check_tolerance(&self, id: MachineId) {
        let knows_faults = self.state().tolerance.knows_faults;
        let Some(leader) = self.member(id).filter(|_| knows_faults) else { return };
        let Some(after) = Configuration::of(id, &leader) else { return };
        let Some(before) = self.state().tolerance.last.replace(after.clone()) else { return };
        let changed: Vec<_> = before.voters.symmetric_difference(&after.voters).copied().collect();
        let [voter] = changed[..] else { return };
        if before.leader != id || before.term != after.term || self.has_operator_asked(&before) {
            return;
        }
        let is_lower = match after.voters.contains(&voter) {
            true => {
                after.quorum() > before.quorum() && self.is_added_early(voter, &before, &leader)
            }
            false => {
                let removed =
                    unlisted_voter(&before, &leader).filter(|_| voter == WITNESS).unwrap_or(voter);
                after.quorum() == before.quorum() && self.is_removed_early(removed, &before)
            }
        };
        if is_lower {
            self.record_error(format_args!(
                "an automatic change lowers the tolerance: {before:?} becomes {:?}",
                after.voters
            ));
        }
    }

    fn has_operator_asked(&self, before: &Configuration) -> bool {
        self.profile().switches.scales || !self.state().removals.is_disjoint(&before.voters)
    }

    /// True if a new voter has never run, and is the only change that the list of members asks for.
    fn is_added_early(&self, voter: MemberId, before: &Configuration, leader: &SimMember) -> bool {
        let members = leader.reader().members();
        let listed = members.iter().filter(|it| !it.is_learner).map(|it| it.id);
        let listed: BTreeSet<_> = listed.chain(before.witness.map(|_| WITNESS)).collect();
        self.machines().into_iter().for_each(|id| self.see_log(id));
        listed.symmetric_difference(&before.voters).eq([&voter])
            && !self.state().logs.durable.contains_key(&voter)
    }

    /// True if a voter that has lost its vote still worked, and no other has taken its place.
    fn is_removed_early(&self, voter: MemberId, before: &Configuration) -> bool {
        if let Some(witness) = before.witness.filter(|_| voter == WITNESS) {
            // A record with a later vote, or with an entry that the cluster has lost, is of no use to this leader.
            let log_end = self.member(before.leader).and_then(|it| it.status().last_index);
            let record = self.location().intact(witness).filter(|_| {
                self.location().kind().is_sound() && self.location().is_newest(witness)
            });
            return record.is_some_and(|record| {
                let is_outvoted = record.vote.term > before.term;
                !is_outvoted && Some(record.last.index) <= log_end
            });
        }
        let Some(autopilot) = self.profile().switches.autopilot else { return false };
        let has_successor =
            before.voters.iter().filter(|id| **id != WITNESS).count() > autopilot.voters;
        let patience = autopilot.remove_after_elections * self.profile().election_timeout;
        let since = self.now().saturating_sub(nanos(patience + FAULT_ECHO));
        let had_fault = self.state().tolerance.faulty_at.get(&voter).is_some_and(|at| *at >= since);
        let has_run = self.state().logs.durable.contains_key(&voter);
        has_run && !has_successor && !had_fault && !self.is_gone_or_hidden(voter)
    }
}
