//! Runs clusters with a witness, from a few seeds.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;

use kvorum_simulation::jobs;
use kvorum_simulation::run::Plan;

const SEEDS: u64 = 40;

/// Each must show in some seed.
const SIGNS: [&str; 6] = [
    "witness: held",
    "witness: released",
    "half lost: done",
    "record deleted",
    "isolated copy started",
    "majority held with the witness",
];

#[test]
fn nothing_is_wrong_in_any_seed_with_a_witness() {
    let mut seen = BTreeSet::new();
    let run = |seed| Plan::draw_witness(seed).run();
    jobs::run(1..SEEDS + 1, NonZeroUsize::new(2).unwrap(), run, |outcome| {
        assert!(!outcome.has_failed(), "{outcome}");
        seen.extend(outcome.faults.into_keys());
        ControlFlow::Continue(())
    });
    let unseen: Vec<&str> = SIGNS.into_iter().filter(|sign| !seen.contains(sign)).collect();
    assert!(unseen.is_empty(), "no seed shows these: {unseen:?}");
}
