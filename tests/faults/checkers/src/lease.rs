//! Checks when leases end: not before their TTL, and not much later.
//!
//! No client is told the moment at which a lease ends. A response shows only that the lease had ended by then: its keys
//! are gone at a revision that somebody has seen, or the response says that the lease does not exist. This is compared
//! with every response that promised a TTL. The TTL counts from the call of that request, in the time of the fastest
//! clock of any member. A lease may end earlier by as much as clocks jumped ahead since.
//!
//! - *Not early*: a lease does not end before a promised TTL has passed, unless a client revoked it.
//! - *Not risen*: a lease that has ended cannot be kept alive and accepts no keys in later requests.
//! - *Not late*: after the last fault, a lease that nobody keeps alive ends after its TTL in the time of the slowest
//!   clock, plus the delay that the rules allow.
//! - *Not prolonged*: the remaining TTL does not increase unless a client kept the lease alive. The rules allow for
//!   what a new leader does not know.
//! - *Granted*: keys are attached only to leases that a client asked for.
//!
//! [`crate::linear`] checks that all keys of a lease are deleted in one revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::PutRequest;
use kvorum_proto::api::mvccpb::event::EventType;

use crate::fault::Fault;
use crate::history::{ClockJump, History, Input, Moment, Op, Output, Refusal};
use crate::linear::{Order, Place};
use crate::model::{Effect, Store, is_local};

const SECOND: u64 = 1_000_000_000;

/// The rule that was broken.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rule {
    /// A lease does not end before its TTL.
    NotEarly,
    /// An ended lease stays ended.
    StaysEnded,
    /// A lease that is not kept alive ends.
    NotLate,
    /// The remaining TTL does not increase by itself.
    NotProlonged,
    /// Keys are attached only to leases that were granted.
    Granted,
}

/// The limits that the rules need.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The rate of the fastest member clock, in thousandths of the run's clock.
    pub fastest_permille: u64,
    /// The rate of the slowest member clock, in the same unit.
    pub slowest_permille: u64,
    /// The end of the last fault on the run's clock. None turns the check for late leases off.
    pub calm_since: Option<u64>,
    /// The delay in nanoseconds by which a lease may outlive its TTL: what a new leader adds, and the time until all
    /// members have applied the expiry.
    pub late_max: u64,
    /// The increase of the remaining TTL that is allowed, in seconds, because a new leader may not know all the time
    /// that has passed. None allows any increase.
    pub rise_max: Option<i64>,
}

/// The requests and observations that concern one lease.
#[derive(Debug, Default)]
struct Story<'a> {
    grants: Vec<&'a Op>,
    /// Keep-alives, and puts that name the lease, also within transactions.
    uses: Vec<&'a Op>,
    /// Requests for the remaining TTL.
    looks: Vec<&'a Op>,
    /// Revocations.
    revokes: Vec<&'a Op>,
    /// Observations that the lease had ended.
    over: Vec<Over<'a>>,
}

/// Evidence that a lease had ended by a certain moment.
#[derive(Clone, Copy, Debug)]
struct Over<'a> {
    by: Moment,
    /// The call time of the request whose response shows it; None for a watch event.
    asked: Option<Moment>,
    reported_by: Option<&'a Op>,
    /// The revision at which the lease's keys were deleted.
    revision: Option<i64>,
}

impl Over<'_> {
    fn text(&self) -> String {
        let gone = self.revision.map(|at| format!("the lease's keys are gone at revision {at}"));
        let reported_by = self.reported_by.map(|op| op.to_string());
        let all: Vec<String> = gone.into_iter().chain(reported_by).collect();
        format!("{} (by {} ns)", all.join(", shown by "), self.by.at)
    }
}

/// Checks all leases of a history.
pub fn check(history: &History, order: &Order, rules: &Rules) -> Vec<Fault<Rule>> {
    let stories = stories(history, order);
    let mut faults = Vec::new();
    for (id, story) in &stories {
        faults.extend(story.not_granted(*id));
        faults.extend(story.early(*id, &history.leaps, rules));
        faults.extend(story.risen(*id));
        faults.extend(story.prolonged(*id, rules));
        faults.extend(story.late(*id, (history, &order.store), rules));
    }
    faults
}

fn stories<'a>(history: &'a History, order: &Order) -> BTreeMap<i64, Story<'a>> {
    let mut stories: BTreeMap<i64, Story<'a>> = BTreeMap::new();
    for op in &history.ops {
        match &op.input {
            Input::Grant { id, .. } => stories.entry(*id).or_default().grants.push(op),
            Input::KeepAlive { id } => stories.entry(*id).or_default().used(op),
            Input::TimeToLive { id } => stories.entry(*id).or_default().looked(op),
            Input::Revoke { id } => stories.entry(*id).or_default().revokes.push(op),
            Input::Put(PutRequest { lease, .. }) if *lease != 0 => {
                stories.entry(*lease).or_default().used(op);
            }
            _ => {}
        }
    }
    let Replayed { expiries, attached } = replay(history, order);
    for (lease, op) in attached {
        stories.entry(lease).or_default().uses.push(op);
    }
    for (lease, revision) in expiries {
        if let Some(over) = first_reported(history, revision) {
            stories.entry(lease).or_default().over.push(over);
        }
    }
    stories
}

/// Facts about leases that only the linearized order shows.
struct Replayed<'a> {
    /// Leases whose keys were deleted although no client was told of a revocation, with the revisions.
    expiries: Vec<(i64, i64)>,
    /// Leases that transactions attached keys to.
    attached: Vec<(i64, &'a Op)>,
}

/// Replays all requests in the linearized order.
///
/// If several requests and expiries could have made a revision, the order names one of them. Where no watcher saw
/// the deletions, any request without a response may have made them instead.
fn replay<'a>(history: &'a History, order: &Order) -> Replayed<'a> {
    let reported_by = reported_deletions(history);
    let mut store = Store::default();
    let (mut expiries, mut attached) = (Vec::new(), Vec::new());
    let is_open = |op: &&Op| op.end.is_none() && !matches!(op.input, Input::Compact { .. });
    let open: Vec<&Op> = history.ops.iter().filter(is_open).collect();
    for place in &order.places {
        match place {
            Place::Op(index) => {
                let op = &history.ops[*index];
                if matches!(op.output, Output::Rejected(_)) {
                    continue;
                }
                let (_, effect) = store.execute(&op.input);
                if matches!(op.input, Input::Txn(_)) && effect == Effect::Revision {
                    let changes = store.changes(store.revision()).iter();
                    let leases = changes.map(|change| change.kv.lease).filter(|lease| *lease != 0);
                    attached.extend(leases.map(|lease| (lease, op)));
                }
            }
            Place::Expiry(lease) => {
                let next = store.revision() + 1;
                let effect = store.expire(*lease);
                let gone = store.changes(next).to_vec();
                store.take_back(effect);
                let is_reported =
                    gone.iter().any(|change| reported_by.contains(&(next, &change.kv.key)));
                let may_be_asked = open.iter().any(|op| {
                    let (_, effect) = store.execute(&op.input);
                    let may_be =
                        effect == Effect::Revision && (!is_reported || store.changes(next) == gone);
                    store.take_back(effect);
                    may_be
                });
                store.expire(*lease);
                if !may_be_asked {
                    expiries.push((*lease, store.revision()));
                }
            }
            Place::Foreign => drop(store.pass()),
        }
    }
    Replayed { expiries, attached }
}

/// The revisions and keys of deletions that watchers were told of.
fn reported_deletions(history: &History) -> BTreeSet<(i64, &Bytes)> {
    let heard = history.watchers.iter().flat_map(|watcher| &watcher.heard);
    let events = heard.flat_map(|heard| &heard.response.events);
    let deletions = events.filter(|event| event.r#type() == EventType::Delete);
    let kvs = deletions.filter_map(|event| event.kv.as_ref());
    kvs.map(|kv| (kv.mod_revision, &kv.key)).collect()
}

/// The first response or watch event that shows this revision or a later one.
fn first_reported(history: &History, revision: i64) -> Option<Over<'_>> {
    let ops = history.ops.iter().filter(|op| op.output.revision() >= Some(revision));
    let first = ops.filter(|op| op.end.is_some()).min_by_key(|op| op.end);
    let revision = Some(revision);
    let by_op = first
        .and_then(|op| Some(Over { by: op.end?, asked: None, reported_by: Some(op), revision }));
    let heard = history.watchers.iter().flat_map(|watcher| &watcher.heard);
    let of_it = heard.filter(|heard| {
        heard.response.header.as_ref().is_some_and(|header| Some(header.revision) >= revision)
    });
    let by_watcher = of_it.map(|heard| heard.at).min();
    let by_watcher = by_watcher.map(|by| Over { by, asked: None, reported_by: None, revision });
    by_op.into_iter().chain(by_watcher).min_by_key(|over| over.by)
}

impl<'a> Story<'a> {
    fn used(&mut self, op: &'a Op) {
        self.uses.push(op);
        let is_over =
            matches!(op.output, Output::Kept { ttl: 0 } | Output::Rejected(Refusal::LeaseNotFound));
        if let (Some(by), true) = (op.end, is_over) {
            self.over.push(Over {
                by,
                asked: Some(op.call),
                reported_by: Some(op),
                revision: None,
            });
        }
    }

    fn looked(&mut self, op: &'a Op) {
        self.looks.push(op);
        if let (Some(by), Output::Left { ttl: ..0 }) = (op.end, &op.output) {
            self.over.push(Over {
                by,
                asked: Some(op.call),
                reported_by: Some(op),
                revision: None,
            });
        }
    }

    /// The answered grant and its TTL in seconds.
    fn grant(&self) -> Option<(&'a Op, u64)> {
        self.grants.iter().find_map(|op| Some((*op, promised(op)?)))
    }

    /// Evidence that the lease ended after it had been granted.
    fn over_after_grant(&self) -> impl Iterator<Item = &Over<'a>> {
        let granted = self.grant().and_then(|(grant, _)| grant.end);
        let after = move |over: &&Over<'_>| over.asked.is_none_or(|asked| Some(asked) > granted);
        self.over.iter().filter(move |over| granted.is_some() && after(over))
    }

    fn not_granted(&self, id: i64) -> Option<Fault<Rule>> {
        let has_worked = |op: &&&Op| {
            matches!(op.output, Output::Put(_) | Output::Txn(_)) || promised(op).is_some()
        };
        let used = self.uses.iter().find(has_worked)?;
        let is_before = |grant: &&Op| {
            !matches!(grant.output, Output::Rejected(_)) && Some(grant.call) < used.end
        };
        if self.grants.iter().any(is_before) {
            return None;
        }
        let what = format!("lease {id:x} is in use, but no client asked for it");
        Some(Fault::new(Rule::Granted, what).between([used]))
    }

    fn early(&self, id: i64, leaps: &[ClockJump], rules: &Rules) -> Option<Fault<Rule>> {
        for over in self.over_after_grant() {
            if self.revokes.iter().any(|revoke| revoke.call < over.by) {
                continue;
            }
            let before = self.promises().filter(|(op, _)| op.call < over.by);
            // Any member's clock may have counted, so every jump is subtracted.
            let leapt = |op: &Op| {
                let since =
                    leaps.iter().filter(|leap| (op.call.at..=over.by.at).contains(&leap.at));
                since.map(|leap| leap.by).sum::<u64>()
            };
            let until = |op: &Op, ttl: u64| {
                let time = ttl * SECOND / rules.fastest_permille * 1000;
                op.call.at + time.saturating_sub(leapt(op))
            };
            let mut broken = before.filter(|(op, ttl)| until(op, *ttl) > over.by.at);
            if let Some((op, ttl)) = broken.next() {
                let left = until(op, ttl) - over.by.at;
                let what = format!("lease {id:x} ended {left} ns before its deadline");
                let between = [op.to_string(), over.text()];
                return Some(Fault::new(Rule::NotEarly, what).between(between));
            }
        }
        None
    }

    fn risen(&self, id: i64) -> Option<Fault<Rule>> {
        let over = self.over_after_grant().min_by_key(|over| over.by).copied();
        let revoked = self.revokes.iter().filter_map(|op| {
            let is_done = matches!(op.output, Output::Revoked { .. });
            let by = op.end.filter(|_| is_done)?;
            Some(Over { by, asked: Some(op.call), reported_by: Some(op), revision: None })
        });
        let over = over.into_iter().chain(revoked).min_by_key(|over| over.by)?;
        let is_alive = |op: &&&Op| {
            let is_there =
                matches!(op.output, Output::Put(_) | Output::Txn(_) | Output::Left { ttl: 0.. });
            op.call > over.by && (promised(op).is_some() || is_there)
        };
        let used = self.uses.iter().chain(&self.looks).find(is_alive)?;
        let what = format!("lease {id:x} had ended, but is alive again");
        Some(Fault::new(Rule::StaysEnded, what).between([over.text(), used.to_string()]))
    }

    fn prolonged(&self, id: i64, rules: &Rules) -> Option<Fault<Rule>> {
        let rise_max = rules.rise_max?;
        let left = |op: &&'a Op| match op.output {
            Output::Left { ttl } if ttl >= 0 => Some((*op, ttl)),
            _ => None,
        };
        for (op, ttl) in self.looks.iter().filter_map(left) {
            let is_risen = |(later, more): &(&Op, i64)| {
                Some(later.call) > op.end && *more > ttl + rise_max && !self.is_kept(op, later)
            };
            if let Some((later, more)) = self.looks.iter().filter_map(left).find(is_risen) {
                let what = format!("lease {id:x} had {ttl} s left, and later {more} s");
                return Some(Fault::new(Rule::NotProlonged, what).between([op, later]));
            }
        }
        None
    }

    /// True if a client may have kept the lease alive between two requests.
    fn is_kept(&self, first: &Op, last: &Op) -> bool {
        let may_be = |op: &&Op| {
            let is_before = op.end.is_some_and(|end| end < first.call);
            matches!(op.input, Input::KeepAlive { .. }) && !is_before && Some(op.call) < last.end
        };
        self.uses.iter().any(may_be)
    }

    fn late(
        &self,
        id: i64,
        (history, store): (&History, &Store),
        rules: &Rules,
    ) -> Option<Fault<Rule>> {
        let calm = rules.calm_since?;
        let ttls = self.grants.iter().filter_map(|op| match op.input {
            Input::Grant { ttl, .. } => Some(promised(op).unwrap_or(ttl.try_into().unwrap_or(0))),
            _ => None,
        });
        let ttl = ttls.max()?;
        // A request without an answer may be carried out until its client would have given up; that is part of
        // `late_max`.
        let requests = self.grants.iter().chain(&self.uses).copied();
        let last = requests.map(|op| op.end.unwrap_or(op.call).at).max()?;
        let until = last.max(calm) + ttl * SECOND / rules.slowest_permille * 1000 + rules.late_max;
        let asked = history.ops.iter().filter(|op| op.call.at > until && !is_local(&op.input));
        let known = asked.filter_map(|op| Some((op, op.output.revision()?)));
        let (op, revision) = known.min_by_key(|(op, _)| op.call)?;
        let key = store.attached_at(id, revision).into_iter().next()?;
        let what = format!(
            "lease {id:x} must have ended by {until} ns, but {} exists",
            crate::words::text(&key)
        );
        Some(Fault::new(Rule::NotLate, what).between([op]))
    }

    /// The answered requests that promised a TTL, with the TTL in seconds.
    fn promises(&self) -> impl Iterator<Item = (&'a Op, u64)> {
        let requests = self.grants.iter().chain(&self.uses).copied();
        requests.filter_map(|op| Some((op, promised(op)?)))
    }
}

/// The TTL in seconds that a response promises.
fn promised(op: &Op) -> Option<u64> {
    match op.output {
        Output::Granted { ttl } | Output::Kept { ttl } if ttl > 0 => ttl.try_into().ok(),
        _ => None,
    }
}

#[cfg(test)]
#[path = "lease_tests.rs"]
mod tests;
