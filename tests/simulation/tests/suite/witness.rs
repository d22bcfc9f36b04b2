//! Runs clusters with a witness, from a few seeds.

use kvorum_simulation::run::Plan;

use crate::signs::run_seeds;

const SEEDS: u64 = 40;

/// Each must show in some seed.
const SIGNS: [&str; 8] = [
    "witness: held",
    "witness: released",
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

/// In this seed, a holder resigns with an entry that its peer lacks. The witness then needs that former holder.
#[test]
fn the_judges_expect_no_vote_for_a_member_that_is_behind_a_resigned_holder() {
    let outcome = Plan::draw_witness(1091).run();
    assert!(!outcome.has_failed(), "{outcome}");
    assert!(
        outcome.faults.contains_key("witness: holder resigned"),
        "find another seed: {outcome}"
    );
}
