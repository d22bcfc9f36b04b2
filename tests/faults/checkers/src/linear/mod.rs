//! Decides whether a history is linearizable: whether the requests can have been carried out one after the other, each
//! between its call and its response.
//!
//! The search is that of Wing and Gong with Lowe's memory of visited states, as in porcupine: of all requests that may
//! be next, one is carried out on the model; where nothing fits, the last choice is undone. A request of unknown
//! outcome may be next at any time after its call, or never. The same holds for the expiry of a lease, which no client
//! requests.
//!
//! # Revisions
//!
//! Responses carry revisions. The checker verifies them instead of trusting them, but they narrow the search, because the
//! model counts revisions too: a response with revision 7 fits only where the model reaches 7. So
//!
//! - a read fits between the write of its revision and the next write; as it changes nothing, it is carried out as soon
//!   as it fits;
//! - the search leaves a revision only when every response of that revision has its place;
//! - the search has to guess only where no answered request claims the next revision: a request of unknown outcome made
//!   it, or an expiry. Other responses about that revision rule out most guesses. Watchers and serializable reads
//!   decide only which guess is tried first, because other checkers check them.
//!
//! # Partition
//!
//! A history of many keys could be checked key by key if each response spoke of one key alone. Here a revision counts
//! the writes of all keys. Contradictions can still be searched for within groups of requests that share keys (directly
//! or through other requests, by ranges, transactions and leases). The report then names only the requests of that
//! group, and the contradiction is found even where the whole history is too much work.
//!
//! # Example
//!
//! ```text
//! put a=1   |---- unknown
//! put b=1        |--| revision 3         nobody says who made 2: the put of a fits, and nothing else does
//! get a                |--| a=1 (m2)
//! ```

mod entries;
mod evidence;
mod partition;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::fault::Fault;
use crate::history::{History, Input, Op, Output, Refusal};
use crate::model::{Store, is_local};

use self::evidence::makes_revision;
pub use self::search::Place;

/// The first attempts get the steps limit divided by this.
const FIRST_SHARE: u64 = 16;

/// The limit of work for one history.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of requests that may be tried; repeated tries count.
    pub steps_max: u64,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { steps_max: 5_000_000 }
    }
}

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// Each revision is made by one request.
    OneWriteARevision,
    /// A request called after a response is not answered at an older revision.
    NeverBack,
    /// Some order exists in which all responses are right.
    SomeOrder,
}

/// An order in which all responses are right.
#[derive(Clone, Debug)]
pub struct Order {
    /// The store after the last request, with its whole history.
    pub store: Store,
    /// The requests by their index in the history, and the expiries between them.
    pub places: Vec<Place>,
    /// The number of requests that were tried.
    pub steps: u64,
}

/// The result of the checker.
#[derive(Clone, Debug)]
pub enum CheckResult {
    /// An order was found in which all responses are right.
    Linearizable(Box<Order>),
    /// There is no such order.
    Refused(Fault<Rule>),
    /// The search reached its limit.
    Undecided {
        /// The number of requests that were tried.
        steps: u64,
        /// The largest number of answered requests that had a place at once.
        placed: usize,
        /// The number of answered requests.
        of: usize,
    },
}

impl CheckResult {
    /// True if an order was found.
    pub fn is_linearizable(&self) -> bool {
        matches!(self, CheckResult::Linearizable(_))
    }
}

/// Checks all requests except serializable reads, which [`crate::local`] checks.
pub fn check(history: &History, limits: &Limits) -> CheckResult {
    let ops = &history.ops;
    let answered = || ops.iter().filter(|op| is_answered(op));
    if let Err(fault) = one_write_a_revision(answered()).and_then(|()| never_back(answered())) {
        return CheckResult::Refused(fault);
    }
    let all: Vec<usize> = (0..ops.len()).filter(|index| concerns(&ops[*index])).collect();
    // A fault late in a long history makes the search of the whole history long, but that of one group stays short.
    let first = Limits { steps_max: limits.steps_max / FIRST_SHARE };
    let believing = search::run_believing(history, all.clone(), &first);
    if believing.is_linearizable() {
        return believing;
    }
    match search::run(history, all.clone(), &first) {
        CheckResult::Refused(fault) => {
            CheckResult::Refused(partition::narrow(history, fault, &first))
        }
        CheckResult::Undecided { .. } => match partition::fault_of_part(history, &first) {
            Some(fault) => CheckResult::Refused(fault),
            None => with_all_work(history, all, limits),
        },
        // The believing search was cut off. This order may contradict watchers that are right, so search on with all
        // work.
        CheckResult::Linearizable(_) if matches!(believing, CheckResult::Undecided { .. }) => {
            with_all_work(history, all, limits)
        }
        result => result,
    }
}

fn with_all_work(history: &History, all: Vec<usize>, limits: &Limits) -> CheckResult {
    let believing = search::run_believing(history, all.clone(), limits);
    if believing.is_linearizable() { believing } else { search::run(history, all, limits) }
}

/// True if this checker covers the request.
fn concerns(op: &Op) -> bool {
    is_answered(op) || (op.end.is_none() && may_write(&op.input))
}

fn is_answered(op: &Op) -> bool {
    let is_known = !matches!(
        op.output,
        Output::Unknown | Output::Rejected(Refusal::Other(_) | Refusal::LeaseExists)
    );
    op.end.is_some() && is_known && !is_local(&op.input) && is_of_keys(&op.input)
}

fn is_of_keys(input: &Input) -> bool {
    !matches!(input, Input::Grant { .. } | Input::KeepAlive { .. } | Input::TimeToLive { .. })
}

fn may_write(input: &Input) -> bool {
    is_of_keys(input) && !matches!(input, Input::Range(_)) && !is_local(input)
}

fn one_write_a_revision<'a>(ops: impl Iterator<Item = &'a Op>) -> Result<(), Fault<Rule>> {
    let mut writers = BTreeMap::new();
    for op in ops.filter(|op| makes_revision(&op.output)) {
        let Some(revision) = op.output.revision() else { continue };
        if let Some(other) = writers.insert(revision, op) {
            let what = format!("two requests made revision {revision}");
            return Err(Fault::new(Rule::OneWriteARevision, what).between([other, op]));
        }
    }
    Ok(())
}

fn never_back<'a>(ops: impl Iterator<Item = &'a Op>) -> Result<(), Fault<Rule>> {
    let mut ops: Vec<(&Op, i64)> = ops.filter_map(|op| Some((op, op.output.revision()?))).collect();
    let mut ended = ops.clone();
    ops.sort_by_key(|(op, _)| op.call);
    ended.sort_by_key(|(op, _)| op.end);
    let mut ended = ended.into_iter().peekable();
    let mut newest: Option<(&Op, i64)> = None;
    for (op, revision) in ops {
        while let Some(before) = ended.next_if(|(before, _)| before.end < Some(op.call)) {
            newest = newest.filter(|newest| newest.1 >= before.1).or(Some(before));
        }
        let Some((before, seen)) = newest else { continue };
        if revision < seen || (revision == seen && makes_revision(&op.output)) {
            let what = format!("answered at revision {revision} after revision {seen}");
            return Err(Fault::new(Rule::NeverBack, what).between([before, op]));
        }
    }
    Ok(())
}
