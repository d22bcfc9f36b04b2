//! Events received by the watchers of a benchmark, and their faults.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use kvorum_client::api::mvccpb::Event;

use crate::bench::ledger::{self, Ledger, PutNumber};
use crate::bench::recorder::Recorder;

/// The name under which delivery latencies are recorded.
const DELIVERY: &str = "delivery";

/// Position of one watcher.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    /// Revision of the last event.
    revision: i64,
    /// Number of puts received, each counted once.
    received: u64,
}

/// Faults of the servers. All counts must be 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// Puts that a watcher did not receive, summed over all watchers.
    pub missed: u64,
    /// Events with the same revision as the one before.
    pub duplicated: u64,
    /// Events with an older revision than the one before.
    pub out_of_order: u64,
}

/// Counts of the events that all watchers received.
pub struct EventCounts {
    positions: Vec<Position>,
    ledger: Rc<RefCell<Ledger>>,
    /// The first put whose latency is recorded.
    measured_from: PutNumber,
    deliveries: Recorder,
    duplicated: u64,
    out_of_order: u64,
    last_event_at: Option<Instant>,
}

impl EventCounts {
    pub fn new(watcher_count: usize, ledger: Rc<RefCell<Ledger>>) -> EventCounts {
        EventCounts {
            positions: vec![Position::default(); watcher_count],
            ledger,
            measured_from: 0,
            deliveries: Recorder::new(),
            duplicated: 0,
            out_of_order: 0,
            last_event_at: None,
        }
    }

    /// Starts the measurement: earlier puts no longer count for latencies.
    pub fn begin(&mut self) {
        self.measured_from = self.ledger.borrow().next_number();
        self.deliveries = Recorder::new();
        self.last_event_at = None;
    }

    /// Records an event that a watcher received.
    pub fn event(&mut self, watcher: usize, event: &Event, now: Instant) {
        let (Some(position), Some(kv)) = (self.positions.get_mut(watcher), &event.kv) else {
            return;
        };
        if kv.mod_revision <= position.revision {
            let repeats = kv.mod_revision == position.revision;
            *(if repeats { &mut self.duplicated } else { &mut self.out_of_order }) += 1;
            return;
        }
        position.revision = kv.mod_revision;
        // Other clients may write under the prefix too. Their events are not counted.
        let Some(number) = ledger::number_in(&kv.value) else { return };
        let Some(sent) = self.ledger.borrow_mut().seen(number) else { return };
        position.received += 1;
        self.last_event_at = Some(now);
        if number >= self.measured_from {
            let bytes = (kv.key.len() + kv.value.len()) as u64;
            self.deliveries.success(DELIVERY, now.saturating_duration_since(sent), bytes, now);
        }
    }

    /// Records that a stream broke or a watcher was refused.
    pub fn failure(&mut self, error: String) {
        self.deliveries.failure(error);
    }

    /// Revision of the last event that a watcher received; 0 if there was none.
    pub fn revision(&self, watcher: usize) -> i64 {
        self.positions.get(watcher).map_or(0, |position| position.revision)
    }

    /// True if every watcher has received every put that was applied.
    pub fn has_received_all(&self) -> bool {
        let done = self.ledger.borrow().done_count();
        self.positions.iter().all(|position| position.received >= done)
    }

    /// Time at which a watcher last received a put.
    pub fn last_event_at(&self) -> Option<Instant> {
        self.last_event_at
    }

    /// Errors, and latencies from the sending of a put to its delivery.
    pub fn deliveries(&self) -> &Recorder {
        &self.deliveries
    }

    /// Returns the faults so far.
    pub fn faults(&self, puts_are_watched: bool) -> Faults {
        let done = if puts_are_watched { self.ledger.borrow().done_count() } else { 0 };
        let missed = self.positions.iter().map(|position| done.saturating_sub(position.received));
        Faults {
            missed: missed.sum(),
            duplicated: self.duplicated,
            out_of_order: self.out_of_order,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::time::Instant;

    use kvorum_client::api::mvccpb::{Event, KeyValue};

    use super::{EventCounts, Faults};
    use crate::bench::ledger::{Ledger, mark};

    fn event(put: u64, mod_revision: i64) -> Event {
        let value = mark(put, &[0; 8]);
        let kv = KeyValue { key: "k".into(), value, mod_revision, ..Default::default() };
        Event { kv: Some(kv), ..Default::default() }
    }

    fn event_counts(put_count: u64) -> EventCounts {
        let mut ledger = Ledger::default();
        for number in 0..put_count {
            ledger.sent(Instant::now());
            ledger.answered(number);
        }
        EventCounts::new(2, Rc::new(RefCell::new(ledger)))
    }

    #[test]
    fn missed_repeated_and_reordered_events_are_counted() {
        let mut event_counts = event_counts(3);
        let now = Instant::now();
        for (put, revision) in [(0, 5), (1, 6), (2, 9)] {
            event_counts.event(0, &event(put, revision), now);
        }
        assert!(!event_counts.has_received_all());
        for (put, revision) in [(0, 5), (0, 5), (2, 9), (1, 6)] {
            event_counts.event(1, &event(put, revision), now);
        }
        assert_eq!(event_counts.faults(true), Faults { missed: 1, duplicated: 1, out_of_order: 1 });
        assert_eq!((event_counts.revision(0), event_counts.revision(1)), (9, 9));
        assert_eq!(event_counts.deliveries().succeeded(), 5);
    }

    #[test]
    fn puts_of_other_clients_do_not_count() {
        let mut event_counts = event_counts(1);
        for watcher in 0..2 {
            event_counts.event(watcher, &event(77, 4), Instant::now());
            event_counts.event(watcher, &event(0, 5), Instant::now());
        }
        assert!(event_counts.has_received_all());
        assert_eq!(event_counts.faults(true), Faults::default());
    }

    #[test]
    fn only_puts_after_the_beginning_are_measured() {
        let mut event_counts = event_counts(1);
        event_counts.event(0, &event(0, 2), Instant::now());
        event_counts.begin();
        event_counts.event(1, &event(0, 2), Instant::now());
        assert_eq!(event_counts.deliveries().succeeded(), 0);
        event_counts.ledger.borrow_mut().sent(Instant::now());
        event_counts.event(1, &event(1, 3), Instant::now());
        assert_eq!(event_counts.deliveries().succeeded(), 1);
        assert_eq!(event_counts.faults(false), Faults::default());
    }
}
