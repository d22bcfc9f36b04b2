//! Runs live migrations from a few seeds: nothing may be wrong, and the same seed must give the same run.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;

use kvorum_simulation::jobs;
use kvorum_simulation::run::Plan;

const SEEDS: u64 = 20;

/// Signs that the faults happen, and that each phase is reached and left in each way. Each must show in some seed.
const SIGNS: [&str; 21] = [
    "abandoned pause ended",
    "command killed",
    "etcd opened",
    "hand-over aborted",
    "hand-over done",
    "hand-over done with a fence",
    "hand-over left an alarm",
    "hand-over rolled back",
    "interrupted step",
    "kill",
    "late request",
    "leader move",
    "lost answer",
    "lost request",
    "partition",
    "pause",
    "stale fence lifted",
    "step timed out",
    "take-over done",
    "take-over left a fence",
    "take-over rolled back",
];

#[test]
fn one_side_takes_writes_in_every_seed() {
    let mut seen = BTreeSet::new();
    let run = |seed| Plan::draw_migration(seed).run();
    jobs::run(1..SEEDS + 1, NonZeroUsize::new(2).unwrap(), run, |outcome| {
        assert!(!outcome.has_failed(), "{outcome}");
        seen.extend(outcome.faults.into_keys());
        ControlFlow::Continue(())
    });
    let unseen: Vec<&str> = SIGNS.into_iter().filter(|sign| !seen.contains(sign)).collect();
    assert!(unseen.is_empty(), "no seed shows these: {unseen:?}");
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let outcome = Plan::draw_migration(2).run_twice();
    assert!(!outcome.has_failed(), "{outcome}");
}
