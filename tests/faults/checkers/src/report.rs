//! Runs all checkers on the history of a run.

use std::fmt;

use crate::fault::Fault;
use crate::history::History;
use crate::{answers, lease, linear, local, lock, monotonic, watch};

/// The limits that the checkers need.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The limit of work for the linearizability check.
    pub limits: linear::Limits,
    /// The limits of the lease rules.
    pub lease: lease::Rules,
}

/// A broken rule in a form that is common to all checkers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The checker and its rule.
    pub rule: String,
    /// The description of the fault, with its evidence.
    pub what: String,
}

impl fmt::Display for Found {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.rule, self.what)
    }
}

impl Found {
    /// Converts the fault of one checker.
    pub fn by<R: fmt::Debug>(checker: &str, fault: &Fault<R>) -> Found {
        let rule = format!("{checker}: {:?}", fault.rule);
        let between = fault.between.iter().map(|one| format!("\n    {one}"));
        Found { rule, what: fault.what.clone() + &between.collect::<String>() }
    }
}

/// The result of all checkers.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// All faults found.
    pub faults: Vec<Found>,
    /// True if the linearizability check reached its limit. The checkers that need an order did not run then.
    pub is_undecided: bool,
    /// The newest revision of the order that was found.
    pub revision: i64,
    /// The number of requests tried during the search for the order.
    pub steps: u64,
}

/// Checks a history. The first two checkers need no order; all others use the linearized one.
pub fn check(history: &History, rules: &Rules) -> Report {
    let mut report = Report::default();
    report.faults.extend(found("answers", answers::check(history)));
    report.faults.extend(found("answers of one member", monotonic::check(history)));
    match linear::check(history, &rules.limits) {
        linear::CheckResult::Linearizable(order) => {
            report.revision = order.store.revision();
            report.steps = order.steps;
            report.faults.extend(found("reads of one member", local::check(history, &order)));
            report.faults.extend(found("watch", watch::check(history, &order.store)));
            report.faults.extend(found("lease", lease::check(history, &order, &rules.lease)));
            report.faults.extend(found("lock", lock::check(history, &order.store)));
        }
        linear::CheckResult::Refused(fault) => report.faults.extend(found("order", vec![fault])),
        linear::CheckResult::Undecided { steps, .. } => {
            report.is_undecided = true;
            report.steps = steps;
        }
    }
    report
}

fn found<R: fmt::Debug>(checker: &str, faults: Vec<Fault<R>>) -> Vec<Found> {
    faults.iter().map(|fault| Found::by(checker, fault)).collect()
}
