//! Runs weeks of backups from a few seeds: nothing may be wrong, and the same seed must give the same run.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;

use kvorum_simulation::{backups, jobs};

const SEEDS: u64 = 32;

/// Signs that the episodes happen, and that the checker has something to check. Each must show in some seed.
const SIGNS: [&str; 8] = [
    "clean stop",
    "clock jump",
    "lost object",
    "new recipient",
    "promised day",
    "promised time",
    "refused time",
    "restored time",
];

#[test]
fn nothing_is_wrong_in_any_seed() {
    let mut seen = BTreeSet::new();
    jobs::run(1..SEEDS + 1, NonZeroUsize::new(2).unwrap(), backups::run, |outcome| {
        assert!(outcome.wrong.is_none(), "{outcome}");
        seen.extend(outcome.counts.into_keys());
        ControlFlow::Continue(())
    });
    let unseen: Vec<&str> = SIGNS.into_iter().filter(|sign| !seen.contains(sign)).collect();
    assert!(unseen.is_empty(), "no seed shows these: {unseen:?}");
}

#[test]
fn a_seed_gives_the_same_run_again() {
    assert_eq!(backups::run(2), backups::run(2));
}
