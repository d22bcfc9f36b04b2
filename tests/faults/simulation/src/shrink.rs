//! Shortens a failing run as long as it still fails by the same rule.
//!
//! The seed stays, and with it the world. Time at the end, faults and clients are left out. Each omission changes the
//! order in which tasks run, so an unrelated failure may disappear: therefore each step runs the plan again, and an
//! omission without a failure is undone. No plan is run twice, and the number of runs is limited.

use std::fmt;
use std::time::Duration;

use crate::run::{Outcome, Plan};
use crate::switches::Switches;
use crate::workload::Mix;

pub use crate::cut::{Cut, Numbers};

/// The number of times that the duration is halved.
const TIME_STEPS: u32 = 6;

/// A shortened run.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The shortened plan.
    pub plan: Plan,
    /// The outcome of the shortened run.
    pub outcome: Outcome,
    /// The rule that both the whole and the shortened run break.
    pub rule: String,
    /// The number of runs that the search took.
    pub runs: usize,
}

impl fmt::Display for Shrunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shrunk { plan, outcome, rule, runs } = self;
        let kept = plan.kept();
        writeln!(f, "{outcome}")?;
        writeln!(f, "shortened in {runs} runs, still fails ({rule}):")?;
        for (at, fault) in &kept {
            writeln!(f, "{:>12.6} {} ({:x})", at.as_secs_f64(), fault.kind.name(), fault.seed)?;
        }
        let (count, time) = (plan.faults.len(), plan.profile.time);
        let (left, all) = (plan.cut.mix, plan.mix);
        writeln!(f, "{} of {count} faults, {:?} of {time:?}", kept.len(), plan.cut.time)?;
        writeln!(f, "{left:?} of {all:?}")
    }
}

/// Shortens a failed run in at most `runs_max` runs. None if the run did not fail.
pub fn shrink(
    plan: &Plan,
    failed: &Outcome,
    runs_max: usize,
    run: impl FnMut(&Plan) -> Outcome,
) -> Option<Shrunk> {
    let rule = failed.wrong.first()?.rule.clone();
    let best = Shrunk { plan: plan.clone(), outcome: failed.clone(), rule, runs: 0 };
    let mut search = Search { best, runs_max, run, tried: Vec::new() };
    loop {
        let before = search.best.plan.cut.clone();
        search.shorten();
        search.leave_out_faults();
        search.leave_out_clients();
        if search.best.plan.cut == before || search.best.runs >= runs_max {
            return Some(search.best);
        }
    }
}

/// The report of a failed run: what was wrong, the command to repeat it, and the same for the shortened run. At most
/// `runs_max` runs are spent on shortening.
pub fn tell(
    (plan, failed): (&Plan, &Outcome),
    runs_max: usize,
    run: impl FnMut(&Plan) -> Outcome,
) -> String {
    let mut report = format!("{failed}\nagain: {}\n", command(plan));
    let shrunk = shrink(plan, failed, runs_max, run);
    if let Some(shrunk) = shrunk.filter(|shrunk| shrunk.plan.cut != plan.cut) {
        report += &format!("\n{shrunk}shorter: {}\n", command(&shrunk.plan));
    }
    report
}

/// The command that repeats a run.
pub fn command(plan: &Plan) -> String {
    // A debug assertion that has failed would not fail again in a release build.
    let profile = if cfg!(debug_assertions) { " --profile test" } else { " --release" };
    let program = format!("cargo run{profile} -p kvorum-simulation --bin kvorum-sim");
    let (mode, drawn) = match plan.profile.switches {
        Switches { migrates: true, .. } => (" --migration", Plan::draw_migration(plan.seed)),
        Switches { witness: Some(_), .. } => (" --witness", Plan::draw_witness(plan.seed)),
        Switches { scales: true, .. } => (" --scaling", Plan::draw_scaling(plan.seed)),
        _ => ("", Plan::draw(plan.seed)),
    };
    let is_whole = plan.cut == drawn.cut;
    let cut = if is_whole { String::new() } else { format!(" {}", plan.cut) };
    let seed = plan.seed;
    format!("{program} -- --verbose{mode} --seed {seed}{cut}")
}

struct Search<F> {
    best: Shrunk,
    runs_max: usize,
    run: F,
    /// Cuts that no longer failed.
    tried: Vec<Cut>,
}

impl<F: FnMut(&Plan) -> Outcome> Search<F> {
    /// Runs a cut. If it still fails, it becomes the best one and the result is true.
    fn fails(&mut self, cut: Cut) -> bool {
        let best = &mut self.best;
        if best.runs >= self.runs_max || cut == best.plan.cut || self.tried.contains(&cut) {
            return false;
        }
        let plan = Plan { cut, ..best.plan.clone() };
        best.runs += 1;
        let outcome = (self.run)(&plan);
        if outcome.wrong.iter().any(|found| found.rule == best.rule) {
            (best.plan, best.outcome) = (plan, outcome);
            return true;
        }
        self.tried.push(plan.cut);
        false
    }

    /// Ends the run earlier.
    fn shorten(&mut self) {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let mut least = 0;
        for _ in 0..TIME_STEPS {
            let time = least + (millis(self.best.plan.cut.time) - least) / 2;
            let mut cut = Cut { time: Duration::from_millis(time), ..self.best.plan.cut.clone() };
            let in_time = Plan { cut: cut.clone(), ..self.best.plan.clone() }.kept().len();
            cut.faults = cut.faults.into_iter().take(in_time).collect();
            if !self.fails(cut) {
                least = time;
            }
        }
    }

    /// Leaves faults out: half of them at once, then a quarter, and finally one by one.
    fn leave_out_faults(&mut self) {
        let mut size = self.best.plan.cut.faults.len().div_ceil(2);
        while size > 0 {
            let all: Vec<usize> = self.best.plan.cut.faults.iter().copied().collect();
            // From the end, because late faults depend on earlier ones.
            for some in all.rchunks(size) {
                let mut cut = self.best.plan.cut.clone();
                cut.faults.retain(|place| !some.contains(place));
                self.fails(cut);
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Leaves clients out: all of a kind, or all but one.
    fn leave_out_clients(&mut self) {
        for kind in 0..self.best.plan.cut.mix.counts().len() {
            for left in [0, 1] {
                let mut cut = self.best.plan.cut.clone();
                let mut counts = cut.mix.counts();
                if counts.get(kind).is_none_or(|count| *count <= left) {
                    break;
                }
                counts[kind] = left;
                cut.mix = Mix::of_counts(counts);
                if self.fails(cut) {
                    break;
                }
            }
        }
    }
}
