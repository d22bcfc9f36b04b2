//! Decides whether a member stops because its peers have another history, or have forced a new cluster without it.
//!
//! Neither is a decision of this member's cluster. A forced member may only have been cut off, and the others may have taken
//! writes since. So a quorum that works never yields, and a member with writes that the forced one lacks waits for a person.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_types::MemberId;

use super::is_quorum;

/// The number of election timeouts for which a member looks for its own quorum before it yields to a forced one.
const SEARCH_ELECTIONS: u32 = 5;

/// This member's knowledge of its peers.
pub struct Facts {
    /// The voters of its newest configuration.
    pub voters: Vec<MemberId>,
    /// The peers whose history has split from this member's.
    pub split: BTreeSet<MemberId>,
    /// Set while a forced peer refuses it.
    pub force: Option<Force>,
    /// Its election timeout.
    pub election_timeout: Duration,
}

/// A forced new cluster that has removed this member, and has all entries that are applied here.
pub struct Force {
    /// A member of that cluster that refuses this one.
    pub by: MemberId,
    /// The time for which it has refused this member without a break.
    pub age: Duration,
    /// This member, and those that have answered it since the first refusal.
    pub answered: BTreeSet<MemberId>,
}

/// The decision to stay or to stop, with the peer that is the reason.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// No peer gives a reason to stop yet.
    Stay,
    /// A peer has another history, and the other voters may be a quorum.
    StayApartFrom(MemberId),
    /// A peer was forced, and the other voters have been a quorum since.
    StayDespiteForce(MemberId),
    /// No quorum has this member's history. It stops, and keeps its data.
    StopAsSplit(MemberId),
    /// The member counts as removed.
    YieldToForce(MemberId),
}

/// Decides from the peers' refusals. A split history takes precedence over a forced new cluster.
pub fn decide(facts: &Facts) -> Verdict {
    let Facts { voters, split, force, election_timeout } = facts;
    if let Some(peer) = split.first().copied() {
        // Voters that have not refused may share this history, so the member stays while they could be a quorum.
        return match voters.is_empty() || is_quorum(voters, |id| !split.contains(&id)) {
            true => Verdict::StayApartFrom(peer),
            false => Verdict::StopAsSplit(peer),
        };
    }
    match force {
        Some(Force { by, answered, .. })
            if is_quorum(voters, |id| id != *by && answered.contains(&id)) =>
        {
            Verdict::StayDespiteForce(*by)
        }
        Some(Force { by, age, .. }) if *age >= SEARCH_ELECTIONS * *election_timeout => {
            Verdict::YieldToForce(*by)
        }
        Some(_) | None => Verdict::Stay,
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::*;
    use super::*;

    fn ids<T: FromIterator<MemberId>>(ids: &[u64]) -> T {
        ids.iter().copied().map(MemberId).collect()
    }

    /// The verdict of member 1. `force` has its age in election timeouts, and the members that have answered; member 2 was
    /// forced.
    fn verdict(voters: &[u64], split: &[u64], force: Option<(u64, &[u64])>) -> Verdict {
        let force = force.map(|(age, answered)| Force {
            by: MemberId(2),
            age: Duration::from_secs(age),
            answered: ids(answered),
        });
        let election_timeout = Duration::from_secs(1);
        decide(&Facts { voters: ids(voters), split: ids(split), force, election_timeout })
    }

    #[test]
    fn a_member_stops_only_where_no_quorum_can_have_its_history() {
        assert_eq!(verdict(&[1, 2, 3], &[], None), Stay);
        assert_eq!(verdict(&[1, 2, 3], &[4], None), StayApartFrom(MemberId(4)), "a learner");
        assert_eq!(verdict(&[1, 2, 3], &[2], None), StayApartFrom(MemberId(2)));
        assert_eq!(verdict(&[1, 2, 3], &[2, 3], None), StopAsSplit(MemberId(2)));
        assert_eq!(verdict(&[1, 2], &[2], None), StopAsSplit(MemberId(2)));
        assert_eq!(verdict(&[1, 2, 3, 4, 5], &[2, 3], None), StayApartFrom(MemberId(2)));
    }

    #[test]
    fn a_quorum_never_yields_to_a_forced_member() {
        let (three, five) = (&[1, 2, 3], &[1, 2, 3, 4, 5]);
        assert_eq!(verdict(three, &[], Some((4, &[1]))), Stay);
        assert_eq!(verdict(three, &[], Some((5, &[1]))), YieldToForce(MemberId(2)));
        assert_eq!(verdict(three, &[], Some((5, &[1, 2]))), YieldToForce(MemberId(2)));
        assert_eq!(verdict(three, &[], Some((99, &[1, 3]))), StayDespiteForce(MemberId(2)));
        assert_eq!(verdict(five, &[], Some((5, &[1, 3]))), YieldToForce(MemberId(2)));
        assert_eq!(verdict(three, &[2], Some((99, &[1]))), StayApartFrom(MemberId(2)));
    }
}
