//! Runs simulated clusters from many seeds: nothing may be wrong, and the same seed must give the same run.
//!
//! `KVORUM_TEST_SEEDS` sets their number. A failure is reported with the command that repeats it, and the first one is
//! shortened.

use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::panic::{self, AssertUnwindSafe};
use std::process::Command;

use kvorum_simulation::jobs;
use kvorum_simulation::run::{Outcome, Plan};
use kvorum_simulation::shrink::tell;

/// The default number of seeds, and the number of them that run twice.
const SEEDS: u64 = 60;
const TWICE: u64 = 20;

const JOBS: NonZeroUsize = NonZeroUsize::new(2).unwrap();

/// The number of runs spent on shortening the first failure.
const SHRINK_RUNS: usize = 20;

/// Signs that the members do all of their work. Each must show in some of the default seeds.
const SIGNS: &[&str] = &[
    "seen: replaced segments",
    "seen: dropped tombstones",
    "seen: compressed segments",
    "seen: increments",
    "seen: observers",
    "seen: quotas",
    "seen: users",
    "seen: steady keep-alives",
    "autopilot: Replace",
    "autopilot: Promote",
    "compaction: by age",
    "compaction: by number",
    "compaction: near the quota",
    "hashes: no alarm",
    "hashes: member named",
    "hashes: self-check fails",
    "doctor: outage",
    "doctor: partial outage",
    "remedy: start",
    "remedy: connect",
    "remedy: replace",
    "backups: claim restored",
    "backups: clone started",
    "backups: restore interrupted",
    "backups: current timeline set",
    "backups: taken over",
];

fn run(plan: &Plan) -> Outcome {
    let run = || if plan.seed <= TWICE { plan.run_twice() } else { plan.run() };
    let ended = panic::catch_unwind(AssertUnwindSafe(run));
    ended.unwrap_or_else(|_| panic!("seed {} panicked", plan.seed))
}

/// The report of the failed runs.
fn describe(failed: &[Outcome]) -> String {
    let runs = [SHRINK_RUNS].into_iter().chain(std::iter::repeat(0));
    let reports = failed
        .iter()
        .zip(runs)
        .map(|(outcome, runs)| tell((&Plan::draw(outcome.seed), outcome), runs, run));
    reports.collect::<Vec<String>>().join("\n")
}

#[test]
fn nothing_is_wrong_in_any_seed() {
    let count = std::env::var("KVORUM_TEST_SEEDS");
    let count = count.ok().map_or(SEEDS, |count| count.parse().expect("a number of seeds"));
    let mut failed = Vec::new();
    let mut unseen = SIGNS.to_vec();
    let run_seed = |seed| run(&Plan::draw(seed));
    jobs::run(1..count + 1, JOBS, run_seed, |outcome| {
        unseen.retain(|sign| !outcome.faults.contains_key(sign));
        failed.extend(Some(outcome).filter(Outcome::has_failed));
        ControlFlow::Continue(())
    });
    assert!(failed.is_empty(), "{} of {count}:\n{}", failed.len(), describe(&failed));
    assert!(count < SEEDS || unseen.is_empty(), "no seed shows these: {unseen:?}");
}

#[test]
fn the_program_ends_at_the_bound_that_comes_first() {
    let runs = |bounds: [&str; 4]| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_kvorum-sim"));
        let output = program.args(bounds).output().expect("the program runs");
        String::from_utf8(output.stdout).expect("text")
    };
    let few = runs(["--seeds", "1", "--minutes", "1"]);
    assert!(few.starts_with("1 seeds, "), "{few}");
    let short = runs(["--seeds", "1000", "--minutes", "0"]);
    assert!(short.starts_with("0 seeds, "), "{short}");
}
