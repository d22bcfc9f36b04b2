//! Checks that a cluster recovers without a command once the faults are over.
//!
//! The test waits for as long as it allows, and then reports what it found. A disk is *current* if it has everything that
//! its member has voted for and acknowledged.

use std::collections::BTreeSet;

use crate::fault::Fault;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A quorum of current disks accepts writes.
    WritesResumeAlone,
    /// A cluster with autopilot and enough machines has the wanted number of voters.
    VotersReturn,
}

/// The end of a wait in which no operator gave a command.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// The wait for a write through any member.
    WaitedForWrites {
        /// The voters in the newest log. Each set needs a majority; there are two during a joint configuration.
        voters: Vec<BTreeSet<u64>>,
        /// The members that were started on a current disk.
        current: BTreeSet<u64>,
        /// True if a write was acknowledged.
        has_written: bool,
    },
    /// The wait for the autopilot, in a cluster whose history has not split.
    WaitedForVoters {
        /// The number of voters that the flags ask for.
        desired: usize,
        /// The number of machines that may vote.
        machine_count: usize,
        /// The number of voters.
        voter_count: usize,
    },
}

/// Checks each event.
pub fn check(events: &[Event]) -> Vec<Fault<Rule>> {
    events
        .iter()
        .filter_map(|event| Some(broken_by(event)?.between([format!("{event:?}")])))
        .collect()
}

fn broken_by(event: &Event) -> Option<Fault<Rule>> {
    match event {
        Event::WaitedForWrites { voters, current, has_written } => {
            let has_majority = |all: &BTreeSet<u64>| 2 * (all & current).len() > all.len();
            let is_stuck = !has_written && voters.iter().all(has_majority);
            let what = "a quorum of current disks takes no write";
            is_stuck.then(|| Fault::new(Rule::WritesResumeAlone, what))
        }
        Event::WaitedForVoters { desired, machine_count, voter_count } => {
            let what = format!("{voter_count} members vote, and {desired} are wanted");
            (machine_count >= desired && voter_count != desired)
                .then(|| Fault::new(Rule::VotersReturn, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may_take_no_write(voters: &[&[u64]], current: &[u64]) -> bool {
        let set = |ids: &[u64]| ids.iter().copied().collect();
        let event = |has_written| Event::WaitedForWrites {
            voters: voters.iter().map(|ids| set(ids)).collect(),
            current: set(current),
            has_written,
        };
        assert_eq!(check(&[event(true)]), []);
        check(&[event(false)]).is_empty()
    }

    #[test]
    fn a_quorum_of_current_disks_has_to_write() {
        assert!(!may_take_no_write(&[&[1, 2, 3]], &[1, 2]));
        assert!(!may_take_no_write(&[&[1, 2, 3], &[1, 2, 4]], &[1, 2]));
        assert!(!may_take_no_write(&[], &[1, 2]), "the cluster was never bootstrapped");
        assert!(may_take_no_write(&[&[1, 2, 3]], &[1, 8, 9]));
        assert!(may_take_no_write(&[&[1, 2, 3, 4]], &[1, 2]));
        assert!(may_take_no_write(&[&[1, 2, 3], &[1, 4, 5]], &[1, 2]));
    }

    #[test]
    fn enough_machines_give_exactly_the_wanted_voters() {
        let is_good = |machine_count, voter_count| {
            check(&[Event::WaitedForVoters { desired: 5, machine_count, voter_count }]).is_empty()
        };
        assert!(is_good(5, 5) && is_good(7, 5) && is_good(4, 3));
        assert!(!is_good(5, 4));
        assert!(!is_good(7, 6));
    }
}
