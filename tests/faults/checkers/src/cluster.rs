//! Checks the members themselves, by what a test observes of them from outside.
//!
//! - Members that hold the same revisions, compacted alike, have the same hash.
//! - Applying the same entries gives the same revision, on every member and after every restart.
//! - An entry is durable on a quorum of voters before any member applies it. The voters may change meanwhile, more than
//!   once before a slow member applies the entry, so a quorum in any of the last few configurations that a member knew
//!   is enough.
//! - A member's revision does not decrease while it runs. After a restart it is not below what the member had made
//!   durable, which is checked by what the member applies.
//! - A restart succeeds, and a running member does not stop by itself. The test that observed a failure decides whether
//!   it was excused.
//! - Once the faults are over, every member serves again within a bounded time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::fault::Fault;
use crate::history::Moment;

/// The id of a witness. It is a voter with a durable index, and serves no client.
const WITNESS: u64 = u64::MAX;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// Equal revisions have equal hashes.
    EqualHashes,
    /// Equal entries give equal revisions.
    EqualRevisions,
    /// An applied entry is durable on a quorum.
    AppliedIsDurable,
    /// The state of a running member does not go back.
    NeverBack,
    /// Every restart succeeds.
    RestartWorks,
    /// Members run until they are stopped.
    KeepsRunning,
    /// Every member serves again once the faults are over.
    ServesAgain,
}

/// One observation of a member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Observation {
    /// The member hashed its whole state.
    Hashed {
        /// The newest revision.
        revision: i64,
        /// The compaction revision.
        compact_revision: i64,
        /// The hash.
        hash: u64,
    },
    /// The member has applied the log up to an index.
    Applied {
        /// The index.
        index: u64,
        /// The newest revision after applying that entry.
        revision: i64,
    },
    /// The member's newest revision, where its log cannot be observed.
    Holds {
        /// The revision.
        revision: i64,
    },
    /// The member's log is durable up to an index, and no further.
    Durable {
        /// The index.
        index: u64,
    },
    /// The voters as this member knows them. Each set needs a majority; there are two during a joint configuration.
    Voters(Vec<BTreeSet<u64>>),
    /// The member was started. Its state may be older than before.
    Started,
    /// The member failed to start.
    StartFailed {
        /// The error text.
        why: String,
        /// True if the failure was the right reaction, for example to a corrupt disk.
        is_excused: bool,
    },
    /// The member stopped by itself.
    Stopped {
        /// The error text.
        why: String,
        /// True if stopping was the right reaction.
        is_excused: bool,
    },
    /// The member served a write and a linearizable read for a client.
    Served,
    /// The last fault is over. The member in this sighting has no meaning.
    FaultsOver,
    /// The member was removed from the cluster.
    Removed,
}

/// An observation with its time and its member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Sighting {
    /// The time of the observation.
    pub at: Moment,
    /// The id of the member.
    pub member: u64,
    /// The observation.
    pub what: Observation,
}

/// The limits that the rules need.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The time in which members have to serve again after the last fault, in the clock's units.
    pub recovery_max: u64,
}

/// Checks sightings, which must be in the order in which they were made.
pub fn check(sightings: &[Sighting], rules: &Rules) -> Vec<Fault<Rule>> {
    let mut faults = Vec::new();
    faults.extend(equal(sightings, Rule::EqualHashes, |what| match what {
        Observation::Hashed { revision, compact_revision, hash } => {
            Some(((*revision, *compact_revision), i128::from(*hash)))
        }
        _ => None,
    }));
    faults.extend(equal(sightings, Rule::EqualRevisions, |what| match what {
        Observation::Applied { index, revision } => Some((*index, i128::from(*revision))),
        _ => None,
    }));
    faults.extend(applied_is_durable(sightings));
    faults.extend(never_back(sightings));
    faults.extend(sightings.iter().filter_map(runs_on));
    faults.extend(serves_again(sightings, rules));
    faults
}

fn describe(sighting: &Sighting) -> String {
    let Moment { at, place } = sighting.at;
    format!("[{place}, {at}] member {:x}: {:?}", sighting.member, sighting.what)
}

fn fault<'a>(
    rule: Rule,
    what: impl Into<String>,
    between: impl IntoIterator<Item = &'a Sighting>,
) -> Fault<Rule> {
    Fault::new(rule, what).between(between.into_iter().map(describe))
}

/// Reports the first two sightings for which `pick` gives the same key and different values.
fn equal<K: Ord>(
    sightings: &[Sighting],
    rule: Rule,
    pick: impl Fn(&Observation) -> Option<(K, i128)>,
) -> Option<Fault<Rule>> {
    let mut known: BTreeMap<K, (i128, &Sighting)> = BTreeMap::new();
    for sighting in sightings {
        let Some((name, thing)) = pick(&sighting.what) else { continue };
        let (first, seen) = known.entry(name).or_insert((thing, sighting));
        if *first != thing {
            return Some(fault(rule, "members disagree", [*seen, sighting]));
        }
    }
    None
}

/// The last voter configurations that a member reported, newest last.
type Known<'a> = VecDeque<&'a [BTreeSet<u64>]>;

/// The number of configurations kept for each member.
const KNOWN_MAX: usize = 4;

fn applied_is_durable(sightings: &[Sighting]) -> Option<Fault<Rule>> {
    let mut durable: BTreeMap<u64, &Sighting> = BTreeMap::new();
    let mut known: BTreeMap<u64, Known<'_>> = BTreeMap::new();
    let mut applied_max = 0;
    for sighting in sightings {
        match &sighting.what {
            Observation::Durable { .. } => drop(durable.insert(sighting.member, sighting)),
            Observation::Voters(configs) => {
                let views = known.entry(sighting.member).or_default();
                views.push_back(configs);
                if views.len() > KNOWN_MAX {
                    views.pop_front();
                }
            }
            // Its durable index still counts: the member may have helped to commit an entry before it was removed.
            Observation::Removed => drop(known.remove(&sighting.member)),
            Observation::Applied { index, .. } if *index > applied_max => {
                applied_max = *index;
                let has =
                    |voter: &u64| durable.get(voter).is_some_and(|seen| reaches(seen, *index));
                let has_majority = |voters: &BTreeSet<u64>| {
                    2 * voters.iter().filter(|voter| has(voter)).count() > voters.len()
                };
                let views = known.values().flatten().filter(|configs| !configs.is_empty());
                let mut views = views.peekable();
                if views.peek().is_some() && !views.any(|all| all.iter().all(has_majority)) {
                    let count = durable.keys().filter(|member| has(member)).count();
                    let what =
                        format!("entry {index} is applied, but durable on only {count} members");
                    let seen = durable.values().copied();
                    return Some(fault(Rule::AppliedIsDurable, what, seen.chain([sighting])));
                }
            }
            _ => {}
        }
    }
    None
}

fn reaches(sighting: &Sighting, index: u64) -> bool {
    matches!(sighting.what, Observation::Durable { index: durable } if durable >= index)
}

fn never_back(sightings: &[Sighting]) -> Option<Fault<Rule>> {
    let mut newest: BTreeMap<u64, (u64, i64, &Sighting)> = BTreeMap::new();
    for sighting in sightings {
        let before = newest.get(&sighting.member).copied();
        let (index_before, revision_before) =
            before.map_or((0, 0), |(index, revision, _)| (index, revision));
        let (index, revision) = match sighting.what {
            Observation::Started | Observation::Removed => {
                newest.remove(&sighting.member);
                continue;
            }
            Observation::Applied { index, revision } => (index, revision),
            Observation::Holds { revision } => (index_before, revision),
            _ => continue,
        };
        if index < index_before || revision < revision_before {
            let what = "its revision went back while it ran";
            let seen = before.map(|(.., seen)| seen);
            return Some(fault(Rule::NeverBack, what, seen.into_iter().chain([sighting])));
        }
        newest.insert(sighting.member, (index, revision, sighting));
    }
    None
}

fn runs_on(sighting: &Sighting) -> Option<Fault<Rule>> {
    match &sighting.what {
        Observation::StartFailed { why, is_excused: false } => {
            Some(fault(Rule::RestartWorks, why, [sighting]))
        }
        Observation::Stopped { why, is_excused: false } => {
            Some(fault(Rule::KeepsRunning, why, [sighting]))
        }
        _ => None,
    }
}

fn serves_again(sightings: &[Sighting], rules: &Rules) -> Vec<Fault<Rule>> {
    let Some(over) = sightings.iter().position(|seen| seen.what == Observation::FaultsOver) else {
        return Vec::new();
    };
    let after = &sightings[over..];
    let deadline = sightings[over].at.at.saturating_add(rules.recovery_max);
    let removals = sightings.iter().filter(|seen| seen.what == Observation::Removed);
    let gone: BTreeSet<u64> = removals.map(|seen| seen.member).collect();
    let is_of_member =
        |seen: &&Sighting| seen.what != Observation::FaultsOver && seen.member != WITNESS;
    let members = sightings.iter().filter(is_of_member);
    let members: BTreeSet<u64> =
        members.map(|seen| seen.member).filter(|member| !gone.contains(member)).collect();
    let has_served = |member: &u64| {
        let mut served = after.iter().filter(|seen| seen.what == Observation::Served);
        served.any(|seen| seen.member == *member && seen.at.at <= deadline)
    };
    let unresponsive = members.iter().filter(|member| !has_served(member));
    let faults = unresponsive.map(|member| {
        let last = sightings.iter().rev().find(|seen| seen.member == *member);
        let what = format!("member {member:x} did not serve in time after the faults");
        fault(Rule::ServesAgain, what, [&sightings[over]].into_iter().chain(last))
    });
    faults.collect()
}

#[cfg(test)]
#[path = "cluster_tests.rs"]
mod tests;
