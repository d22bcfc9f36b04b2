//! Chooses the spare that shares the fewest failures with the voters.

use std::cmp::Reverse;

use kvorum_types::MemberId;

use crate::leadership::Rank;

/// The failure domains of a member. None if its operator has not named one.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Placement {
    /// Its zone, rack or site.
    pub zone: Option<String>,
    /// The machine that runs it.
    pub node: Option<String>,
}

/// A learner that has caught up.
pub struct Spare {
    /// Its id.
    pub id: MemberId,
    /// Its failure domains.
    pub placement: Placement,
    /// Its fitness as a leader.
    pub rank: Rank,
}

/// The spare with the fewest of `voters` in its zone, then on its node, then the best leader.
pub fn best_spare(spares: &[Spare], voters: &[Placement]) -> Option<MemberId> {
    // An unknown domain is worse than an unused one, and better than a shared one.
    let sharing = |spare: &Spare, domain: fn(&Placement) -> Option<&String>| {
        let own = domain(&spare.placement);
        let voter_count = voters.iter().filter(|it| own.is_some() && domain(it) == own).count();
        (voter_count, own.is_none())
    };
    let best = spares.iter().min_by_key(|spare| {
        let in_zone = sharing(spare, |it| it.zone.as_ref());
        let on_node = sharing(spare, |it| it.node.as_ref());
        (in_zone, on_node, Reverse(spare.rank), spare.id)
    });
    best.map(|spare| spare.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leadership::Candidacy;

    /// A word has the zone and the node, `?` if unknown. A `+` raises the leader priority.
    fn placement(word: &str) -> Placement {
        let domain = |at| word.chars().nth(at).filter(|it| *it != '?').map(String::from);
        Placement { zone: domain(0), node: domain(1) }
    }

    #[test]
    fn the_zone_counts_first_then_the_node_then_the_priority() {
        let cases = [
            ("a1 b2", "a3+ c4", 1),
            ("a1 a2 b3 c4", "a5 b6", 1),
            ("a1 a2", "a1+ a3", 1),
            ("?1 ?2", "?2 ?3", 1),
            ("a1 b2", "?? c3", 1),
            ("a1 b2", "a3 ??", 1),
            ("?? ??", "?? ??+", 1),
            ("a1 b2", "c3 c4", 0),
        ];
        for (voters, spares, expected) in cases {
            let spare = |(id, word): (u64, &str)| Spare {
                id: MemberId(id),
                placement: placement(word),
                rank: Candidacy { priority: word.ends_with('+').into(), ..Candidacy::default() }
                    .rank(),
            };
            let candidates: Vec<_> = (0..).zip(spares.split(' ')).map(spare).collect();
            let voters: Vec<_> = voters.split(' ').map(placement).collect();
            assert_eq!(best_spare(&candidates, &voters), Some(MemberId(expected)), "{spares}");
        }
    }
}
