//! Checks that a cluster accepts writes while a majority of its voters is up and connected.
//!
//! The voters are those that the operator was told of: the result of all changes that were answered. A change without an
//! answer may or may not have happened, so its member counts against the majority either way.

use std::collections::{BTreeMap, BTreeSet};

use crate::fault::Fault;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// Every voter of a connected majority takes a write within a bounded time.
    WritesResume,
}

/// The voters, and a group of members that are up and connected to each other.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Situation {
    /// The voters after all answered changes.
    pub voters: BTreeSet<u64>,
    /// Members that may or may not be voters.
    pub uncertain: BTreeSet<u64>,
    /// The members of the group. Those that are rightly refused are not among them.
    pub connected: BTreeSet<u64>,
    /// The witness, for this group.
    pub witness: Witness,
}

/// The part of a witness in a group's majority.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Witness {
    /// No member counts a witness.
    #[default]
    None,
    /// It has a vote, the group reaches its record, and the record needs the disk of no other member.
    Usable,
    /// It may have a vote, which the group may not get.
    Unusable,
}

impl Situation {
    /// The members that have to accept writes: the certain voters of the group, if they are a majority in the worst case.
    pub fn obliged(&self) -> BTreeSet<u64> {
        let present = &(&self.voters & &self.connected) - &self.uncertain;
        let absent = &(&self.voters | &self.uncertain) - &self.connected;
        let votes_for = present.len() + usize::from(self.witness == Witness::Usable);
        let votes_against = absent.len() + usize::from(self.witness == Witness::Unusable);
        if votes_for > votes_against { present } else { BTreeSet::new() }
    }
}

/// An event for this checker.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// The situation from now on. The bound starts anew.
    Began(Situation),
    /// A write through this member was acknowledged.
    Wrote(u64),
}

/// Checks events, each with its time and in order. The last situation is not checked, because it has no end.
pub fn check(events: &[(u64, Event)], bound: u64) -> Vec<Fault<Rule>> {
    let mut waiting: BTreeMap<u64, (u64, &Situation)> = BTreeMap::new();
    for (now, event) in events {
        if let Some((member, (since, situation))) =
            waiting.iter().find(|(_, (at, _))| now - at > bound)
        {
            let what = format!("member {member:x} took no write from {since} to {now}");
            return vec![Fault::new(Rule::WritesResume, what).between([format!("{situation:?}")])];
        }
        match event {
            Event::Began(situation) => {
                waiting =
                    situation.obliged().into_iter().map(|id| (id, (*now, situation))).collect();
            }
            Event::Wrote(member) => drop(waiting.remove(member)),
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUND: u64 = 10;

    fn situation(voters: &[u64], uncertain: &[u64], connected: &[u64]) -> Situation {
        let [voters, uncertain, connected] =
            [voters, uncertain, connected].map(|ids| ids.iter().copied().collect());
        Situation { voters, uncertain, connected, witness: Witness::None }
    }

    /// True if it is accepted that only these members write, at these times, in a situation that lasts until 20.
    fn is_good(situation: Situation, writes: &[(u64, u64)]) -> bool {
        let mut events = vec![(0, Event::Began(situation))];
        events.extend(writes.iter().map(|(at, member)| (*at, Event::Wrote(*member))));
        events.push((20, Event::Began(Situation::default())));
        check(&events, BOUND).is_empty()
    }

    #[test]
    fn every_voter_of_a_majority_has_to_write_in_time() {
        let two_of_three = || situation(&[1, 2, 3], &[], &[1, 2, 9]);
        assert!(is_good(two_of_three(), &[(1, 1), (10, 2)]));
        assert!(!is_good(two_of_three(), &[]));
        assert!(!is_good(two_of_three(), &[(1, 1), (2, 9)]));
        assert!(!is_good(two_of_three(), &[(1, 1), (11, 2)]));
    }

    #[test]
    fn an_uncertain_member_counts_against_the_majority() {
        assert!(is_good(situation(&[1, 2, 3, 4], &[], &[1, 2]), &[]));
        assert!(is_good(situation(&[1, 2, 3], &[2], &[1, 2]), &[]), "2 may have been removed");
        assert!(is_good(situation(&[1, 2, 3], &[4], &[1, 2]), &[]), "4 may have been added");
        assert!(!is_good(situation(&[1, 2, 3], &[3], &[1, 2]), &[]));
        assert!(!is_good(situation(&[1, 2, 3], &[4], &[1, 2, 4]), &[]));
    }

    #[test]
    fn half_of_the_voters_have_to_write_with_a_usable_witness() {
        let with =
            |witness, voters, connected| Situation { witness, ..situation(voters, &[], connected) };
        assert!(!is_good(with(Witness::Usable, &[1, 2], &[1]), &[]));
        assert!(is_good(with(Witness::Unusable, &[1, 2], &[1]), &[]));
        assert!(!is_good(with(Witness::Unusable, &[1, 2], &[1, 2]), &[]));
        assert!(is_good(with(Witness::Usable, &[1, 2, 3, 4], &[1]), &[]));
    }

    #[test]
    fn a_new_situation_restarts_the_bound() {
        let began = |at| (at, Event::Began(situation(&[1], &[], &[1])));
        assert_eq!(check(&[began(0), began(9), (18, Event::Wrote(1)), began(40)], BOUND), []);
    }
}
