//! Runs live migrations from a few seeds: nothing may be wrong, and the same seed must give the same run.

use kvorum_simulation::run::Plan;

use crate::signs::run_seeds;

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
    run_seeds(Plan::draw_migration, SEEDS, &SIGNS);
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let outcome = Plan::draw_migration(2).run_twice();
    assert!(!outcome.has_failed(), "{outcome}");
}
