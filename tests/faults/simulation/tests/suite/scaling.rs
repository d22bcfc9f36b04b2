//! Changes the replicas of a StatefulSet under faults, from a few seeds.

use kvorum_simulation::run::Plan;

use crate::signs::run_seeds;

const SEEDS: u64 = 12;

/// Each must show in some seed.
const SIGNS: [&str; 3] = ["scaling: left", "scaling: API server down", "autopilot: SetAside"];

#[test]
fn the_voters_follow_the_replicas_in_every_seed() {
    run_seeds(Plan::draw_scaling, SEEDS, &SIGNS);
}
