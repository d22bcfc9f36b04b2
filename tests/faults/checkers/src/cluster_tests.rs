use std::collections::BTreeSet;

use super::{Observation, Rule, Rules, Sighting, check};
use crate::history::Moment;

fn rules(all: Vec<(u64, Observation)>) -> Vec<Rule> {
    let seen = |(place, (member, what)): (u64, (u64, Observation))| Sighting {
        at: Moment::at_place(place),
        member,
        what,
    };
    let sightings: Vec<Sighting> = (1..).zip(all).map(seen).collect();
    let faults = check(&sightings, &Rules { recovery_max: 10 });
    faults.into_iter().map(|fault| fault.rule).collect()
}

fn voters() -> (u64, Observation) {
    (1, Observation::Voters(vec![BTreeSet::from([1, 2, 3])]))
}

/// The joint configuration while member 4 replaces member 3.
fn joint() -> (u64, Observation) {
    (1, Observation::Voters(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])]))
}

fn next() -> (u64, Observation) {
    (1, Observation::Voters(vec![BTreeSet::from([1, 2, 4])]))
}

fn durable(member: u64, index: u64) -> (u64, Observation) {
    (member, Observation::Durable { index })
}

fn applied(member: u64, index: u64, revision: i64) -> (u64, Observation) {
    (member, Observation::Applied { index, revision })
}

fn hashed(member: u64, revision: i64, hash: u64) -> (u64, Observation) {
    (member, Observation::Hashed { revision, compact_revision: -1, hash })
}

#[test]
fn a_cluster_that_works_is_good() {
    let mut all = vec![voters(), durable(1, 5), durable(2, 5)];
    all.extend([applied(1, 5, 4), applied(3, 5, 4), applied(1, 5, 4)]);
    all.extend([(1, Observation::Started), applied(1, 3, 3), applied(1, 5, 4)]);
    all.extend([hashed(1, 4, 77), hashed(2, 4, 77), hashed(3, 3, 66)]);
    all.push((0, Observation::FaultsOver));
    all.extend([(1, Observation::Served), (2, Observation::Served), (3, Observation::Served)]);
    assert_eq!(rules(all), []);
}

#[test]
fn each_way_to_break_is_refused() {
    assert_eq!(rules(vec![hashed(1, 4, 77), hashed(2, 4, 78)]), [Rule::EqualHashes]);
    assert_eq!(rules(vec![applied(1, 5, 4), applied(2, 5, 5)]), [Rule::EqualRevisions]);
    let early = vec![voters(), durable(1, 5), durable(2, 4), applied(1, 5, 4)];
    assert_eq!(rules(early), [Rule::AppliedIsDurable]);
    let lost = vec![voters(), durable(1, 5), durable(2, 5), durable(2, 1), applied(1, 5, 4)];
    assert_eq!(rules(lost), [Rule::AppliedIsDurable]);
    assert_eq!(rules(vec![applied(1, 5, 4), applied(1, 4, 3)]), [Rule::NeverBack]);
    let holds = |revision| (1, Observation::Holds { revision });
    assert_eq!(rules(vec![holds(5), holds(5), holds(4)]), [Rule::NeverBack]);
    assert_eq!(rules(vec![applied(1, 5, 4), holds(3)]), [Rule::NeverBack]);
    assert_eq!(rules(vec![holds(5), (1, Observation::Started), holds(4)]), []);
    let why = || "why".to_owned();
    let unstarted = |is_excused| vec![(1, Observation::StartFailed { why: why(), is_excused })];
    assert_eq!(rules(unstarted(false)), [Rule::RestartWorks]);
    assert_eq!(rules(unstarted(true)), []);
    let stopped = |is_excused| vec![(1, Observation::Stopped { why: why(), is_excused })];
    assert_eq!(rules(stopped(false)), [Rule::KeepsRunning]);
    assert_eq!(rules(stopped(true)), []);
}

#[test]
fn a_quorum_of_any_known_configuration_is_enough() {
    let all = |change: (u64, Observation), second| {
        vec![voters(), change, durable(1, 5), durable(second, 5), applied(1, 5, 4)]
    };
    // Enough is a majority of the old voters, of both sets of the joint configuration, or of the new voters.
    assert_eq!(rules(all(joint(), 2)), []);
    assert_eq!(rules(all(joint(), 3)), []);
    assert_eq!(rules(all(next(), 4)), []);
    // In the joint configuration a majority of the new voters alone is not enough.
    assert_eq!(rules(all(joint(), 4)), [Rule::AppliedIsDurable]);
    let late = vec![joint(), next(), next(), durable(1, 5), durable(3, 5), applied(1, 5, 4)];
    assert_eq!(rules(late), [Rule::AppliedIsDurable]);
    // No voters are known before the cluster has begun.
    assert_eq!(rules(vec![(1, Observation::Voters(Vec::new())), applied(1, 5, 4)]), []);
}

/// The Raft configuration changes on while entries committed under an older one wait to be applied.
#[test]
fn a_quorum_of_a_few_changes_ago_counts_and_an_older_one_does_not() {
    let of = |voters: [u64; 3]| (1, Observation::Voters(vec![BTreeSet::from(voters)]));
    let applied_after = |changes: usize| {
        let later = [of([1, 4, 5]), of([1, 5, 6]), of([1, 6, 7]), of([1, 7, 8])];
        let known = [voters()].into_iter().chain(later.into_iter().take(changes));
        known.chain([durable(1, 5), durable(2, 5), applied(1, 5, 4)]).collect()
    };
    assert_eq!(rules(applied_after(2)), []);
    assert_eq!(rules(applied_after(3)), []);
    assert_eq!(rules(applied_after(4)), [Rule::AppliedIsDurable]);
}

#[test]
fn a_removed_member_counts_for_durability_but_not_for_configurations() {
    let old = || (3, Observation::Voters(vec![BTreeSet::from([2, 3])]));
    let seen =
        |removed| vec![old(), voters(), durable(2, 5), durable(3, 5), removed, applied(1, 5, 4)];
    assert_eq!(rules(seen((3, Observation::Removed))), []);
    let alone =
        |removed| vec![old(), next(), durable(2, 5), durable(3, 5), removed, applied(1, 5, 4)];
    assert_eq!(rules(alone((2, Observation::Served))), []);
    assert_eq!(rules(alone((3, Observation::Removed))), [Rule::AppliedIsDurable]);
}

#[test]
fn a_member_that_does_not_serve_in_time_is_reported_unless_removed() {
    let unresponsive = |last| {
        vec![
            (2, Observation::Started),
            (0, Observation::FaultsOver),
            (1, Observation::Served),
            last,
        ]
    };
    assert_eq!(rules(unresponsive((1, Observation::Served))), [Rule::ServesAgain]);
    assert_eq!(rules(unresponsive((2, Observation::Removed))), []);
    let mut late = vec![(1, Observation::Started), (0, Observation::FaultsOver)];
    late.extend((0..12).map(|index| applied(1, index, 4)));
    late.push((1, Observation::Served));
    assert!(rules(late).contains(&Rule::ServesAgain));
}
