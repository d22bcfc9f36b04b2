//! Checks what members do with data by themselves: give it up, or begin without it.
//!
//! - No member gives up the last copy of an acknowledged write. A log has every acknowledged entry up to its own last
//!   one, compared by term and then by index (Raft thesis 3.6.1).
//! - No empty cluster is bootstrapped beside a member with data that can be reached.

use crate::fault::Fault;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A member gives up its data only if another one has all of its acknowledged writes.
    LastCopyStays,
    /// Empty members found a cluster only if they can reach no member with data.
    NoEmptyCluster,
}

/// The position of a log entry.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Entry {
    /// The term of the leader that created it.
    pub term: u64,
    /// Its place in the log.
    pub index: u64,
}

/// A step that a member took without an operator.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// A member deleted its data, or set it aside.
    GaveUp {
        /// Its machine.
        machine: u64,
        /// The last entry of that data.
        held: Entry,
        /// The last entry that was acknowledged to any client.
        acknowledged: Entry,
        /// The last entry of the same history on each other machine.
        elsewhere: Vec<Entry>,
    },
    /// A member became the leader of an empty cluster, although another cluster had existed.
    Bootstrapped {
        /// Its machine.
        machine: u64,
        /// The machines on which a member with the data of that cluster runs, and which this one can reach.
        reachable_with_data: Vec<u64>,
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
        Event::GaveUp { machine, held, acknowledged, elsewhere } => {
            let needed = held.min(acknowledged);
            let what = format!("machine {machine} gave up the last copy of entry {}", needed.index);
            elsewhere
                .iter()
                .all(|other| other < needed)
                .then(|| Fault::new(Rule::LastCopyStays, what))
        }
        Event::Bootstrapped { machine, reachable_with_data } => {
            let with_data = reachable_with_data.first()?;
            let what =
                format!("machine {machine} founded an empty cluster beside machine {with_data}");
            Some(Fault::new(Rule::NoEmptyCluster, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn may_give_up(held: (u64, u64), acknowledged: (u64, u64), elsewhere: &[(u64, u64)]) -> bool {
        let entry = |(term, index)| Entry { term, index };
        let event = Event::GaveUp {
            machine: 1,
            held: entry(held),
            acknowledged: entry(acknowledged),
            elsewhere: elsewhere.iter().copied().map(entry).collect(),
        };
        check(&[event]).is_empty()
    }

    #[test]
    fn data_may_go_if_its_acknowledged_writes_are_elsewhere() {
        assert!(may_give_up((2, 9), (2, 9), &[(1, 3), (2, 9)]));
        assert!(may_give_up((2, 12), (2, 9), &[(2, 9)]), "10 to 12 were not acknowledged");
        assert!(may_give_up((2, 5), (2, 9), &[(2, 5)]), "it never had 6 to 9");
        assert!(may_give_up((2, 12), (3, 10), &[(3, 10)]), "a later leader has replaced 10 to 12");
    }

    #[test]
    fn the_last_copy_of_an_acknowledged_write_must_stay() {
        assert!(!may_give_up((2, 9), (2, 9), &[]));
        assert!(!may_give_up((2, 9), (2, 9), &[(2, 8), (2, 8)]));
        assert!(!may_give_up((2, 12), (2, 9), &[(2, 8)]));
        assert!(!may_give_up((2, 9), (2, 9), &[(1, 20)]), "a longer log of an earlier term");
    }

    #[test]
    fn an_empty_cluster_is_wrong_only_beside_reachable_data() {
        let bootstrapped =
            |reachable_with_data| check(&[Event::Bootstrapped { machine: 1, reachable_with_data }]);
        assert_eq!(bootstrapped(vec![]), []);
        assert_eq!(bootstrapped(vec![4])[0].rule, Rule::NoEmptyCluster);
    }
}
