//! Runs clusters with a witness, from a few seeds.

use kvorum_simulation::run::Plan;

use crate::signs::run_seeds;

const SEEDS: u64 = 40;

/// Each must show in some seed.
const SIGNS: [&str; 9] = [
    "witness: held",
    "witness: released",
    "witness: holder resigned",
    "half lost: done",
    "record deleted",
    "location unmounted",
    "leader stopped",
    "isolated copy started",
    "majority held with the witness",
];

#[test]
fn nothing_is_wrong_in_any_seed_with_a_witness() {
    run_seeds(Plan::draw_witness, SEEDS, &SIGNS);
}
