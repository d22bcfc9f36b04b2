//! Compares random histories with a simple model.
//!
//! A failure prints its seed, which can be pasted into [`the_pasted_seed_holds`]. `KVORUM_MVCC_SEEDS` and
//! `KVORUM_MVCC_STEPS` make the run longer.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::support::driver::{Counts, Driver};

fn run(seed: u64, steps: u64, is_tight: bool, counts: &mut Counts) {
    let work = || {
        let mut driver = Driver::new(seed, is_tight, counts);
        (0..steps).for_each(|_| driver.step());
    };
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        eprintln!("seed {seed}, {steps} steps, tight: {is_tight}");
        resume_unwind(panic);
    });
}

fn run_seeds(first: u64, is_tight: bool) -> Counts {
    let mut counts = Counts::default();
    for seed in first..first + from_environment("KVORUM_MVCC_SEEDS", 30) {
        run(seed, from_environment("KVORUM_MVCC_STEPS", 1000), is_tight, &mut counts);
    }
    counts
}

fn from_environment(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

#[test]
fn random_histories_agree_with_the_model() {
    let counts = run_seeds(0, false);
    let Counts { seals, opens_of_older, defragmentations, increments, cleaned, compressed, .. } =
        counts;
    let rare = [seals, opens_of_older, defragmentations, increments, cleaned, compressed];
    assert!(rare.iter().all(|count| *count > 20), "{counts:?}");
    assert!(counts.compaction_hashes > 100 && counts.forks > 20, "{counts:?}");
}

/// Changes that cannot be written behind on a full disk remain readable, and are written once there is space.
#[test]
fn random_histories_agree_with_the_model_on_a_disk_that_is_often_full() {
    let counts = run_seeds(2000, true);
    assert!(counts.full_disks > 300, "{counts:?}");
}

#[test]
fn the_pasted_seed_holds() {
    run(7, 500, false, &mut Counts::default());
}
