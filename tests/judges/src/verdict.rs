//! Runs all judges on the history of a run.

use std::fmt;

use crate::fault::Fault;
use crate::history::History;
use crate::{answers, lease, linear, local, lock, monotonic, watch};

/// The limits that the judges need.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The limit of work for the linearizability check.
    pub limits: linear::Limits,
    /// The limits of the lease rules.
    pub lease: lease::Rules,
}

/// A broken rule in a form that is common to all judges.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The judge and its rule.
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
    /// Converts the fault of one judge.
    pub fn by<R: fmt::Debug>(judge: &str, fault: &Fault<R>) -> Found {
        let rule = format!("{judge}: {:?}", fault.rule);
        let between = fault.between.iter().map(|one| format!("\n    {one}"));
        Found { rule, what: fault.what.clone() + &between.collect::<String>() }
    }
}

/// The result of all judges.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// All faults found.
    pub faults: Vec<Found>,
    /// True if the linearizability check reached its limit. The judges that need an order did not run then.
    pub is_undecided: bool,
    /// The newest revision of the order that was found.
    pub revision: i64,
    /// The number of requests tried during the search for the order.
    pub steps: u64,
}

/// Judges a history. The first two judges need no order; all others use the linearized one.
pub fn judge(history: &History, rules: &Rules) -> Verdict {
    let mut verdict = Verdict::default();
    verdict.faults.extend(found("answers", answers::check(history)));
    verdict.faults.extend(found("answers of one member", monotonic::check(history)));
    match linear::check(history, &rules.limits) {
        linear::Verdict::Linearizable(order) => {
            verdict.revision = order.store.revision();
            verdict.steps = order.steps;
            verdict.faults.extend(found("reads of one member", local::check(history, &order)));
            verdict.faults.extend(found("watch", watch::check(history, &order.store)));
            verdict.faults.extend(found("lease", lease::check(history, &order, &rules.lease)));
            verdict.faults.extend(found("lock", lock::check(history, &order.store)));
        }
        linear::Verdict::Refused(fault) => verdict.faults.extend(found("order", vec![fault])),
        linear::Verdict::Undecided { steps, .. } => {
            verdict.is_undecided = true;
            verdict.steps = steps;
        }
    }
    verdict
}

fn found<R: fmt::Debug>(judge: &str, faults: Vec<Fault<R>>) -> Vec<Found> {
    faults.iter().map(|fault| Found::by(judge, fault)).collect()
}
