//! Runs seeds, and checks that their faults have happened.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;

use kvorum_simulation::jobs;
use kvorum_simulation::run::Plan;

/// Panics if one of the first `count` seeds fails, or if a sign shows in none of them.
pub(crate) fn run_seeds(draw: fn(u64) -> Plan, count: u64, signs: &[&str]) {
    let mut seen = BTreeSet::new();
    let run = |seed| draw(seed).run();
    jobs::run(1..count + 1, NonZeroUsize::new(2).unwrap(), run, |outcome| {
        assert!(!outcome.has_failed(), "{outcome}");
        seen.extend(outcome.faults.into_keys());
        ControlFlow::Continue(())
    });
    let unseen: Vec<_> = signs.iter().filter(|sign| !seen.contains(**sign)).collect();
    assert!(unseen.is_empty(), "no seed shows these: {unseen:?}");
}
