//! Checks the watch guarantees of etcd's API, by comparing each watcher with the real history of the store.
//!
//! | guarantee | broken when |
//! |---|---|
//! | well-formed | a response has no header, is a fragment that was not asked for, or comes between two fragments |
//! | created first | anything comes before the `created` response, or that comes twice |
//! | ordered | a change comes after a later one |
//! | unique | a change comes twice |
//! | atomic | the changes of one revision come in several responses (fragments of one response count as one) |
//! | reliable | a change between two others is missing, or one that never came although the client waited for it |
//! | resumable | the first event is not the first one from the start revision on, or a series does not resume where it was |
//! | bookmarkable | a progress revision comes before all changes up to it, or is below an earlier revision |
//! | previous value | `prev_kv` is not the previous value of the key |
//! | is-create | the create revision or the version of a key is wrong |
//! | filtered | an event comes that the request does not ask for |
//!
//! Two more rules: every event has really happened (*true*), and a watcher is cancelled for a compaction only if that
//! dropped changes which the watcher still had to get (*rightly cancelled*).
//!
//! A watcher is checked up to its first fault. The watchers of a series are checked one after the other: together they
//! must miss nothing.

#[cfg(test)]
mod recordings;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeMap;

use kvorum_proto::api::etcdserverpb::WatchCreateRequest;
use kvorum_proto::api::etcdserverpb::watch_create_request::FilterType;

use self::view::{Reached, View};
use crate::fault::Fault;
use crate::history::{History, Input, Moment, Watcher};
use crate::model::{KeyRange, Store};

/// The guarantee that was broken.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Guarantee {
    /// Responses have the form that the protocol allows.
    WellFormed,
    /// The `created` response comes first.
    CreatedFirst,
    /// Changes come in order.
    Ordered,
    /// Each change comes once.
    Unique,
    /// All changes of a revision come together.
    Atomic,
    /// No change is left out.
    Reliable,
    /// The first event is the first change from the start revision on, and a series resumes where it was.
    Resumable,
    /// A progress revision means that all changes up to it have come.
    Bookmarkable,
    /// The previous value of a key is right.
    PreviousValue,
    /// The create revision and the version of a key are right, so that clients can tell a new key.
    IsCreate,
    /// No event comes that the request does not ask for.
    Filtered,
    /// Every event has happened.
    True,
    /// A cancellation has its reason.
    RightlyCancelled,
}

/// The requested compactions, with the times of the calls.
type Compactions = [(i64, Moment)];

/// Checks every watcher. `store` holds the real changes, as [`crate::linear`] found them.
pub fn check(history: &History, store: &Store) -> Vec<Fault<Guarantee>> {
    let compactions: Vec<(i64, Moment)> = history
        .ops
        .iter()
        .filter_map(|op| match op.input {
            Input::Compact { revision } => Some((revision, op.call)),
            _ => None,
        })
        .collect();
    let mut all: BTreeMap<u64, Vec<&Watcher>> = BTreeMap::new();
    for watcher in &history.watchers {
        all.entry(watcher.series).or_default().push(watcher);
    }
    let check_one = |(series, watchers): (u64, Vec<&Watcher>)| {
        let goal = history.goals.get(&series).copied();
        check_series(store, &compactions, watchers, goal)
    };
    all.into_iter().flat_map(check_one).collect()
}

/// Checks the watchers of a series, which must get everything up to `goal` if there is one.
fn check_series(
    store: &Store,
    compactions: &Compactions,
    mut watchers: Vec<&Watcher>,
    goal: Option<i64>,
) -> Vec<Fault<Guarantee>> {
    watchers.sort_by_key(|watcher| watcher.call);
    let mut faults = Vec::new();
    // Where the series is; None before its first watcher is created, and after a fault.
    let mut reached: Option<Reached> = None;
    for watcher in &watchers {
        let start = watcher.request.start_revision;
        if let Some(Reached { next, .. }) = reached
            && next != start
        {
            let what = format!("the series goes on from {start} instead of {next}");
            faults.push(Fault::new(Guarantee::Resumable, what).between([watcher]));
        }
        match View::new(store, compactions, watcher).check() {
            Ok(now) => reached = now.or(reached),
            Err(fault) => {
                faults.push(fault);
                reached = None;
            }
        }
    }
    let complete = reached.map_or(0, |reached| reached.complete);
    if let Some(goal) = goal.filter(|goal| faults.is_empty() && complete < *goal) {
        let what = format!("the client got everything up to {complete} and waited for {goal}");
        faults.push(Fault::new(Guarantee::Reliable, what).between(watchers.last()));
    }
    faults
}

/// True if a watch request asks for this change.
pub fn asks_for(request: &WatchCreateRequest, is_delete: bool, key: &[u8]) -> bool {
    let unwanted = if is_delete { FilterType::Nodelete } else { FilterType::Noput };
    let first: &[u8] = if request.key.is_empty() { b"\0" } else { &request.key };
    KeyRange::new(first, &request.range_end).contains(key)
        && request.filters().all(|filter| filter != unwanted)
}
