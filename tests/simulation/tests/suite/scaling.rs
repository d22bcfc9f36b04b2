//! Changes the replicas of a StatefulSet under faults, from a few seeds.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;

use kvorum_simulation::jobs;
use kvorum_simulation::run::Plan;

const SEEDS: u64 = 12;

/// Each must show in some seed.
const SIGNS: [&str; 3] = ["scaling: left", "scaling: API server down", "autopilot: SetAside"];

#[test]
fn the_voters_follow_the_replicas_in_every_seed() {
    let mut seen = BTreeSet::new();
    let run = |seed| Plan::draw_scaling(seed).run();
    jobs::run(1..SEEDS + 1, NonZeroUsize::new(2).unwrap(), run, |outcome| {
        assert!(!outcome.has_failed(), "{outcome}");
        seen.extend(outcome.faults.into_keys());
        ControlFlow::Continue(())
    });
    let unseen: Vec<&str> = SIGNS.into_iter().filter(|sign| !seen.contains(sign)).collect();
    assert!(unseen.is_empty(), "no seed shows these: {unseen:?}");
}
