//! Runs simulations from seeds, reports what was wrong, and shortens failing runs.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;
use kvorum_simulation::run::{Outcome, Plan};
use kvorum_simulation::shrink::{self, Numbers};
use kvorum_simulation::{backups, jobs, logs};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Simulates whole clusters, each in one thread from one seed, and checks what their clients saw.
#[derive(Debug, Parser)]
#[command(name = "kvorum-sim")]
struct Options {
    /// The number of seeds to run at most; by default 100, or with --minutes as many as there is time for.
    #[arg(long)]
    seeds: Option<u64>,
    /// Run this seed alone.
    #[arg(long)]
    seed: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Skip the seeds without autopilot. They count for --seeds.
    #[arg(long)]
    only_autopilot: bool,
    /// Simulate weeks of continuous backups and restores, in place of seconds of a cluster's Raft.
    #[arg(long, conflicts_with_all = ["only_autopilot", "shrink", "faults", "millis", "clients", "history"])]
    backups: bool,
    /// Migrate to a simulated etcd and back, again and again, in place of the usual clients.
    #[arg(long, conflicts_with_all = ["only_autopilot", "backups", "history"])]
    migration: bool,
    /// Run the members as the pods of a StatefulSet whose replicas change again and again.
    #[arg(long, conflicts_with_all = ["backups", "migration"])]
    scaling: bool,
    /// Give two to four members a witness, in a location that has faults of its own.
    #[arg(long, conflicts_with_all = ["backups", "migration", "scaling"])]
    witness: bool,
    /// End after this many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// The number of seeds that run at a time; by default one for each core.
    #[arg(long, short)]
    jobs: Option<NonZeroUsize>,
    /// Stop at the first seed that finds something wrong, and exit with 0 then.
    #[arg(long)]
    until_found: bool,
    /// Run each seed twice and compare the two runs.
    #[arg(long)]
    twice: bool,
    /// The number of runs spent on shortening a failing seed; 0 by default with --until-found.
    #[arg(long)]
    shrink: Option<usize>,
    /// Keep only the faults with these numbers (`2,5,7`, or `none`).
    #[arg(long, requires = "seed")]
    faults: Option<Numbers>,
    /// Shorten the time with clients and faults to this many milliseconds.
    #[arg(long, requires = "seed")]
    millis: Option<u64>,
    /// The number of clients of each kind.
    #[arg(long, requires = "seed")]
    clients: Option<Numbers>,
    /// Print all requests and responses of clients, ordered by call.
    #[arg(long, requires = "seed")]
    history: bool,
    /// Print the members' logs with this filter, such as `kvorum_consensus=debug,openraft=info`.
    #[arg(long, requires = "seed", value_name = "FILTER")]
    logs: Option<String>,
    /// Print a summary of every seed.
    #[arg(long, short)]
    verbose: bool,
}

/// The default number of seeds.
const SEEDS: u64 = 100;

/// The default number of runs spent on shortening a failing run.
const SHRINK_RUNS: usize = 80;

fn main() -> ExitCode {
    let options = Options::parse();
    if let Some(filter) = &options.logs
        && let Err(error) = logs::print(filter)
    {
        eprintln!("kvorum-sim: --logs: {error}");
        return ExitCode::from(2);
    }
    if options.clients.as_ref().is_some_and(|clients| clients.mix().is_none()) {
        eprintln!("kvorum-sim: --clients needs one number for each kind of client");
        return ExitCode::from(2);
    }
    let begun = Instant::now();
    let is_over = |minutes: u64| begun.elapsed() >= Duration::from_secs(60 * minutes);
    let mut stats = Stats::default();
    let cores = || thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    let run =
        |seed| if options.backups { options.run_backups(seed) } else { options.run_seed(seed) };
    jobs::run(options.seeds(), options.jobs.unwrap_or_else(cores), run, |ran| {
        if options.minutes.is_some_and(is_over) {
            return ControlFlow::Break(());
        }
        let Some((of_seed, report)) = ran else { return ControlFlow::Continue(()) };
        print!("{report}");
        stats.add(of_seed);
        match options.until_found && !stats.failed.is_empty() {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    stats.print(begun.elapsed());
    let is_found = !stats.failed.is_empty();
    if is_found == options.until_found { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl Options {
    fn seeds(&self) -> std::ops::Range<u64> {
        if let Some(seed) = self.seed {
            return seed..seed.saturating_add(1);
        }
        let by_default = if self.minutes.is_some() { u64::MAX } else { SEEDS };
        self.from..self.from.saturating_add(self.seeds.unwrap_or(by_default))
    }

    /// The plan of a seed with the cuts from the command line.
    fn plan(&self, seed: u64) -> Plan {
        let mut plan = if self.migration {
            Plan::draw_migration(seed)
        } else if self.witness {
            Plan::draw_witness(seed)
        } else if self.scaling {
            Plan::draw_scaling(seed)
        } else {
            Plan::draw(seed)
        };
        if let Some(faults) = &self.faults {
            plan.cut.faults = faults.places();
        }
        if let Some(millis) = self.millis {
            plan.cut.time = Duration::from_millis(millis);
        }
        if let Some(mix) = self.clients.as_ref().and_then(Numbers::mix) {
            plan.cut.mix = mix;
        }
        plan
    }

    /// Runs a seed, and returns its stats with the text to print. None if the seed is skipped.
    fn run_seed(&self, seed: u64) -> Option<(Stats, String)> {
        let plan = self.plan(seed);
        if self.only_autopilot && plan.profile.switches.autopilot.is_none() {
            return None;
        }
        if self.history {
            print!("{}", plan.history());
        }
        let outcome = self.run(&plan);
        let report = if self.has_failed(&outcome) {
            let runs = self.shrink.unwrap_or(if self.until_found { 0 } else { SHRINK_RUNS });
            shrink::tell((&plan, &outcome), runs, |plan| self.run(plan))
        } else if self.verbose {
            outcome.to_string()
        } else {
            String::new()
        };
        let stats = Stats {
            seeds: 1,
            undecided: outcome.is_undecided.into(),
            time: outcome.time,
            requests: outcome.requests,
            events: outcome.events,
            failed: Vec::from_iter(self.has_failed(&outcome).then_some(seed)),
            faults: outcome.faults,
        };
        Some((stats, report))
    }

    fn run_backups(&self, seed: u64) -> Option<(Stats, String)> {
        let mut outcome = backups::run(seed);
        if self.twice && backups::run(seed) != outcome {
            outcome.wrong.get_or_insert_with(|| "Repeatable: two runs differ".to_owned());
        }
        let is_shown = self.verbose || outcome.wrong.is_some();
        let report = if is_shown { outcome.to_string() } else { String::new() };
        let failed = Vec::from_iter(outcome.wrong.map(|_| seed));
        let stats = Stats {
            seeds: 1,
            time: outcome.time,
            faults: outcome.counts,
            failed,
            ..Stats::default()
        };
        Some((stats, report))
    }

    fn run(&self, plan: &Plan) -> Outcome {
        if self.twice { plan.run_twice() } else { plan.run() }
    }

    /// An undecided history does not show that a planted bug was found.
    fn has_failed(&self, outcome: &Outcome) -> bool {
        if self.until_found { !outcome.wrong.is_empty() } else { outcome.has_failed() }
    }
}

#[derive(Default)]
struct Stats {
    seeds: u64,
    undecided: u64,
    time: Duration,
    requests: usize,
    events: usize,
    faults: BTreeMap<&'static str, u64>,
    failed: Vec<u64>,
}

impl Stats {
    fn add(&mut self, other: Stats) {
        self.seeds += other.seeds;
        self.undecided += other.undecided;
        self.time += other.time;
        self.requests += other.requests;
        self.events += other.events;
        self.failed.extend(other.failed);
        for (kind, count) in other.faults {
            *self.faults.entry(kind).or_default() += count;
        }
    }

    fn print(&self, wall: Duration) {
        let Stats { seeds, undecided, time, requests, events, faults, failed } = self;
        let hours = time.as_secs_f64() / 3600.0;
        println!("{seeds} seeds, {hours:.2} h of simulated time in {:.1} s", wall.as_secs_f64());
        println!("{requests} requests, {events} events, {undecided} seeds undecided");
        for (kind, count) in faults {
            println!("{count:>8} {kind}");
        }
        println!("{} failed: {failed:?}", failed.len());
    }
}
