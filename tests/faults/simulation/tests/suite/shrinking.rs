//! Tests that a failing run is shortened: it still breaks the same rule, has fewer faults, and its command repeats it.

use std::ops::RangeInclusive;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use kvorum_checkers::report::Found;
use kvorum_simulation::faults::Kind;
use kvorum_simulation::run::{Outcome, Plan};
use kvorum_simulation::shrink::{Cut, Numbers, Shrunk, command, shrink, tell};
use kvorum_simulation::workload::record::{ClientRequest, ClientResponse, History};

/// A rule that healthy members break as soon as there is a fault.
const RULE: &str = "planted: every put is answered";

/// The number of faults in a run to shorten: few enough that the runs suffice for its clients as well.
const FAULTS: RangeInclusive<usize> = 4..=8;

/// The least number of puts without an answer in a run to shorten. A single one may be luck, which any change of the run ends.
const UNANSWERED_MIN: usize = 4;

/// A checker of a rule that no cluster can keep.
fn checker(history: &History) -> Vec<Found> {
    let is_unknown_put = |(asked, answered): (&ClientRequest, &ClientResponse)| {
        matches!(asked, ClientRequest::Put(_)) && *answered == ClientResponse::Unknown
    };
    let unknown = history.requests.iter().map(|request| (&request.asked, &request.answered));
    let found = unknown.filter(|request| is_unknown_put(*request));
    found.map(|(asked, _)| Found { rule: RULE.to_owned(), what: format!("{asked:?}") }).collect()
}

fn run(plan: &Plan) -> Outcome {
    plan.run_with_checker(checker)
}

/// The first seed whose first broken rule is the planted one. The search takes many runs, so the tests share it.
static FAILED: LazyLock<(Plan, Outcome)> = LazyLock::new(|| {
    let plans = (1..).map(Plan::draw).filter(|plan| FAULTS.contains(&plan.faults.len()));
    let mut runs = plans.map(|plan| (run(&plan), plan));
    let fits =
        |outcome: &Outcome| outcome.wrong.len() >= UNANSWERED_MIN && outcome.wrong[0].rule == RULE;
    let (outcome, plan) =
        runs.find(|(outcome, _)| fits(outcome)).expect("in some seed a put is not answered");
    (plan, outcome)
});

/// That run, and the shortened one.
fn shrunk(runs_max: usize) -> (Plan, Shrunk) {
    let (plan, outcome) = &*FAILED;
    (plan.clone(), shrink(plan, outcome, runs_max, run).expect("it failed"))
}

/// Parses the cut from its text, as `kvorum-sim` does.
fn read(text: &str) -> Cut {
    let words: Vec<&str> = text.split(' ').collect();
    let after = |name: &str| {
        let place = words.iter().position(|word| *word == name).expect("an option");
        words[place + 1]
    };
    let numbers = |name| after(name).parse::<Numbers>().expect("numbers");
    Cut {
        faults: numbers("--faults").places(),
        time: Duration::from_millis(after("--millis").parse().expect("a number")),
        mix: numbers("--clients").mix().expect("each kind"),
    }
}

#[test]
fn a_shorter_run_still_fails_by_the_same_rule() {
    let (plan, shrunk) = shrunk(60);
    let Shrunk { plan: short, outcome, rule, runs } = &shrunk;
    assert_eq!(rule, RULE);
    assert!(outcome.wrong.iter().any(|found| found.rule == RULE), "{outcome}");
    assert!(*runs <= 60, "{runs} runs");
    let (kept, all) = (short.kept().len(), plan.kept().len());
    assert!(kept < all, "{kept} of {all} faults are left");
    assert!(short.cut.faults.is_subset(&plan.cut.faults));
    assert!(short.cut.time < plan.cut.time, "{:?} of {:?} are left", short.cut.time, plan.cut.time);
    let clients = |cut: &Cut| cut.mix.counts().iter().sum::<u64>();
    assert!(clients(&short.cut) < clients(&plan.cut), "{:?} are left", short.cut.mix);
    // None of these faults alone makes a client lose an answer.
    let harmless = [Kind::ClockRate, Kind::ClockLeap, Kind::Defragmentation, Kind::Reset];
    let is_harmless = short.kept().iter().all(|(_, fault)| harmless.contains(&fault.kind));
    assert!(!is_harmless, "{:?} breaks no promise", short.kept());
    let again = run(short);
    assert_eq!((again.hash, &again.wrong), (outcome.hash, &outcome.wrong));
}

#[test]
fn the_command_of_a_shorter_run_is_the_same_run() {
    let (plan, shrunk) = shrunk(10);
    let cut = &shrunk.plan.cut;
    assert_ne!(*cut, plan.cut);
    assert_eq!(read(&cut.to_string()), *cut);
    let whole = command(&shrunk.plan);
    let (_, options) = whole.split_once(" -- ").expect("the program's own options");
    let mut program = Command::new(env!("CARGO_BIN_EXE_kvorum-sim"));
    let output = program.args(options.split(' ')).output().expect("the program runs");
    let printed = String::from_utf8(output.stdout).expect("text");
    // The program does not know the planted rule, so the run is good.
    assert!(output.status.success(), "{printed}");
    let hash = format!("hash {:016x}", shrunk.outcome.hash);
    assert!(printed.contains(&hash), "{hash} is not in:\n{printed}");
}

#[test]
fn the_number_of_runs_is_limited() {
    let (plan, shrunk) = shrunk(0);
    assert_eq!((shrunk.runs, &shrunk.plan.cut), (0, &plan.cut));
    let printed = tell((&plan, &shrunk.outcome), 0, run);
    let again = format!("again: {}\n", command(&plan));
    assert!(printed.ends_with(&again), "{again} is not the end of:\n{printed}");
    let mut count = 0;
    let counted = |plan: &Plan| {
        count += 1;
        run(plan)
    };
    let failed = run(&plan);
    let shrunk = shrink(&plan, &failed, 7, counted).expect("it failed");
    assert_eq!(shrunk.runs, count);
    assert!(count <= 7, "{count} runs");
}

#[test]
fn a_run_that_did_not_fail_is_not_shortened() {
    let plan = Plan::draw(1);
    let outcome = Outcome { wrong: Vec::new(), ..run(&plan) };
    assert!(shrink(&plan, &outcome, 60, run).is_none());
}

#[test]
fn an_empty_list_is_printed_as_none() {
    let mut cut = Plan::draw(1).cut;
    cut.faults.clear();
    assert!(cut.to_string().starts_with("--faults none "), "{cut}");
    assert_eq!(read(&cut.to_string()), cut);
    assert!("1,x".parse::<Numbers>().is_err());
    assert!("1,2".parse::<Numbers>().expect("numbers").mix().is_none());
}
