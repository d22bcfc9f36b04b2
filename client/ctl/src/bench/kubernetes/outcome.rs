//! Latencies of a measurement, and whether every p99 is below the limit.
//!
//! How many changes and events will be measured is known before. So the servers have failed as soon as more than a
//! hundredth of one kind took too long, and a search need not wait for the end. A change that fails, and an event that
//! never comes, took too long.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::objects::Change;
use super::schedule::Schedule;
use crate::bench::recorder::Recorder;

/// The name under which events of leases are recorded.
pub const LEASE_EVENT: &str = "lease-event";
/// The name under which events of pods are recorded.
pub const POD_EVENT: &str = "pod-event";

/// The part of all that may take longer than the 99th percentile.
const SLOWER_THAN_P99: u64 = 100;

/// The results of a measurement so far.
pub struct Outcome {
    schedule: Schedule,
    p99_max: Duration,
    changes: Recorder,
    events: Recorder,
    tallies: BTreeMap<&'static str, Tally>,
    /// Changes that were answered, measured or not.
    changed: u64,
    /// Events that arrived, measured or not.
    received: u64,
    last_event_at: Option<Instant>,
    conflicts: u64,
    out_of_order: u64,
    is_aborted: bool,
}

/// Changes or events of one kind.
#[derive(Clone, Copy, Debug)]
struct Tally {
    planned: u64,
    /// Those that took too long.
    late: u64,
}

impl Tally {
    fn is_lost(&self) -> bool {
        self.late * SLOWER_THAN_P99 > self.planned
    }
}

impl Outcome {
    pub fn new(schedule: Schedule, p99_max: Duration) -> Outcome {
        let tally = |planned| Tally { planned, late: 0 };
        let changes = Change::ALL.map(|change| (change.name(), tally(schedule.planned(change))));
        let leases = schedule.planned(Change::RenewLease);
        let pods = Change::ALL[1..].iter().map(|change| schedule.planned(*change)).sum();
        let events = [(LEASE_EVENT, tally(leases)), (POD_EVENT, tally(pods))];
        Outcome {
            schedule,
            p99_max,
            changes: Recorder::new(),
            events: Recorder::new(),
            tallies: changes.into_iter().chain(events).collect(),
            changed: 0,
            received: 0,
            last_event_at: None,
            conflicts: 0,
            out_of_order: 0,
            is_aborted: false,
        }
    }

    /// Records that a change was answered at `now`.
    pub fn changed(&mut self, change: Change, due: Instant, now: Instant) {
        self.changed += 1;
        if self.schedule.is_measured(due) {
            let latency = now.saturating_duration_since(due);
            self.changes.success(change.name(), latency, 0, now);
            self.check_latency(change.name(), latency);
        }
    }

    /// Records that a change failed.
    pub fn failed(&mut self, change: Change, due: Instant, error: String) {
        self.changes.failure(error);
        if self.schedule.is_measured(due) {
            self.late(change.name(), 1);
        }
    }

    /// Records that an object had another revision than its writer knew.
    pub fn conflict(&mut self) {
        self.conflicts += 1;
    }

    /// Records that a watcher received the event of a change.
    pub fn received(&mut self, name: &'static str, due: Instant, bytes: u64, now: Instant) {
        self.received += 1;
        self.last_event_at = Some(now);
        if self.schedule.is_measured(due) {
            let latency = now.saturating_duration_since(due);
            self.events.success(name, latency, bytes, now);
            self.check_latency(name, latency);
        }
    }

    /// Records an event that is not newer than the one before.
    pub fn received_out_of_order(&mut self) {
        self.out_of_order += 1;
    }

    /// Records that a watcher lost its stream.
    pub fn watch_failed(&mut self, error: String) {
        self.events.failure(error);
    }

    /// Records that changes were due but never sent.
    pub fn abort(&mut self) {
        self.is_aborted = true;
    }

    fn check_latency(&mut self, name: &'static str, latency: Duration) {
        if latency >= self.p99_max {
            self.late(name, 1);
        }
    }

    fn late(&mut self, name: &'static str, count: u64) {
        self.tallies.get_mut(name).expect("all kinds have a tally").late += count;
    }

    /// True if some p99 cannot be below the limit any more.
    pub fn is_lost(&self) -> bool {
        self.tallies.values().any(Tally::is_lost)
    }

    /// The kinds of changes and events whose p99 is not below the limit.
    pub fn slow(&self) -> Vec<&'static str> {
        let slow = self.tallies.iter().filter(|(_, tally)| tally.is_lost());
        slow.map(|(name, _)| *name).collect()
    }

    /// True if the servers carry this load: every p99 is below the limit, and the watchers have all events in order.
    pub fn is_carried(&self) -> bool {
        !self.is_lost() && !self.is_aborted && self.missed() == 0 && self.out_of_order == 0
    }

    /// True if changes were due but never sent, because the servers were too far behind.
    pub fn is_aborted(&self) -> bool {
        self.is_aborted
    }

    /// Changes that were answered, but whose events have not arrived.
    pub fn missed(&self) -> u64 {
        self.changed.saturating_sub(self.received)
    }

    /// Events that were not newer than the ones before.
    pub fn out_of_order(&self) -> u64 {
        self.out_of_order
    }

    /// Changes that were tried again because the object had another revision.
    pub fn conflicts(&self) -> u64 {
        self.conflicts
    }

    /// The time of the last event.
    pub fn last_event_at(&self) -> Option<Instant> {
        self.last_event_at
    }

    /// Latencies of the changes, from when they were due to their answers, and errors.
    pub fn changes(&self) -> &Recorder {
        &self.changes
    }

    /// Latencies of the events, from when their changes were due to their delivery, and errors of the watchers.
    pub fn events(&self) -> &Recorder {
        &self.events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    /// The outcome of ten seconds with 1,000 nodes: 1,000 renewals, 200 pods.
    fn outcome() -> Outcome {
        Outcome::new(Schedule::new(1_000, Duration::ZERO, LIMIT * 10), LIMIT)
    }

    #[test]
    fn a_hundredth_of_each_kind_may_be_late() {
        let mut outcome = outcome();
        let due = outcome.schedule.measured_from();
        for _ in 0..10 {
            outcome.changed(Change::RenewLease, due, due + LIMIT);
            outcome.changed(Change::RenewLease, due, due + LIMIT / 2);
        }
        assert!(!outcome.is_lost() && outcome.slow().is_empty());
        outcome.failed(Change::RenewLease, due, "timeout".into());
        assert!(outcome.is_lost());
        assert_eq!(outcome.slow(), ["renew-lease"]);
        assert_eq!((outcome.changes().succeeded(), outcome.changes().failed()), (20, 1));
    }

    #[test]
    fn changes_outside_the_measurement_are_not_checked() {
        let mut outcome = outcome();
        let early = outcome.schedule.measured_from() - LIMIT;
        for _ in 0..100 {
            outcome.changed(Change::DeletePod, early, early + LIMIT * 2);
            outcome.received(POD_EVENT, early, 1, early + LIMIT * 2);
        }
        assert!(outcome.is_carried());
        assert_eq!(outcome.changes().succeeded() + outcome.events().succeeded(), 0);
    }

    #[test]
    fn every_change_needs_its_event_in_order() {
        let mut outcome = outcome();
        let due = outcome.schedule.measured_from();
        outcome.changed(Change::CreatePod, due, due);
        assert_eq!((outcome.missed(), outcome.is_carried()), (1, false));
        outcome.received(POD_EVENT, due, 1, due);
        assert_eq!((outcome.missed(), outcome.is_carried()), (0, true));
        outcome.received_out_of_order();
        assert!(!outcome.is_carried());
    }

    #[test]
    fn a_load_that_was_not_sent_is_not_carried() {
        let mut outcome = outcome();
        outcome.abort();
        assert!(!outcome.is_carried() && !outcome.is_lost());
    }
}
