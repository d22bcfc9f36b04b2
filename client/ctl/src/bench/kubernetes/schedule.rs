//! The times at which changes are due, whatever became of earlier ones.

use std::time::{Duration, Instant};

use super::objects::Change;

/// Time between two renewals of a node's lease.
const RENEWAL_PERIOD: Duration = Duration::from_secs(10);
/// Time between the starts of two pods in a cluster of one node.
const POD_PERIOD: Duration = Duration::from_secs(50);
/// Time between two changes of a pod. It is not below the usual limit of the latency, so that a server within the limit
/// is never asked for a change before it has answered the last one.
pub const POD_STEP: Duration = Duration::from_secs(1);

/// The schedule of a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    pub nodes: u64,
    started: Instant,
    /// Changes that were due earlier are not measured. Not before `started`.
    measured_from: Instant,
    /// No change is due from here on.
    end: Instant,
}

impl Schedule {
    /// Creates a schedule that starts now.
    pub fn new(nodes: u64, warm_up: Duration, duration: Duration) -> Schedule {
        let started = Instant::now();
        let measured_from = started + warm_up;
        Schedule { nodes, started, measured_from, end: measured_from + duration }
    }

    /// Returns when the renewal with this number is due; `None` if the load has ended before that. The nodes take turns.
    pub fn renewal(&self, number: u64) -> Option<Instant> {
        self.within(self.share(RENEWAL_PERIOD, number))
    }

    /// Returns when a pod changes for the `step`th time, counted from 0; `None` if the load has ended before that.
    pub fn pod(&self, number: u64, step: u32) -> Option<Instant> {
        self.within(self.share(POD_PERIOD, number) + POD_STEP * step)
    }

    /// Returns the time after which the `number`th of the nodes has had its turn.
    fn share(&self, period: Duration, number: u64) -> Duration {
        let nanos = period.as_nanos() * u128::from(number) / u128::from(self.nodes);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    fn within(&self, after: Duration) -> Option<Instant> {
        self.started.checked_add(after).filter(|due| *due < self.end)
    }

    /// True if a change that was due at `due` is measured.
    pub fn is_measured(&self, due: Instant) -> bool {
        (self.measured_from..self.end).contains(&due)
    }

    /// The start of the measurement.
    pub fn measured_from(&self) -> Instant {
        self.measured_from
    }

    /// The end of the load.
    pub fn end(&self) -> Instant {
        self.end
    }

    /// Number of measured changes of one kind.
    pub fn planned(&self, change: Change) -> u64 {
        let (period, each) = match change {
            Change::RenewLease => (RENEWAL_PERIOD, 1),
            change => {
                let each = Change::POD_LIFE.iter().filter(|step| **step == change).count();
                (POD_PERIOD, each as u128)
            }
        };
        let measured = (self.end - self.measured_from).as_nanos();
        let count = measured * u128::from(self.nodes) * each / period.as_nanos();
        u64::try_from(count).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn nodes_take_turns_within_ten_seconds() {
        let schedule = Schedule::new(100, SECOND, SECOND * 29);
        let at = |number| schedule.renewal(number).unwrap() - schedule.started;
        assert_eq!((at(0), at(1), at(100)), (Duration::ZERO, SECOND / 10, SECOND * 10));
        assert_eq!(schedule.renewal(300), None);
        assert!(schedule.renewal(299).is_some());
    }

    #[test]
    fn fifty_nodes_have_a_pod_each_second_with_six_changes() {
        let schedule = Schedule::new(50, SECOND, SECOND * 9);
        let at = |number, step| schedule.pod(number, step).map(|due| due - schedule.started);
        assert_eq!((at(0, 0), at(3, 5)), (Some(Duration::ZERO), Some(SECOND * 8)));
        assert_eq!((at(4, 5), at(5, 5), at(10, 0)), (Some(SECOND * 9), None, None));
    }

    #[test]
    fn the_plan_has_as_many_changes_as_are_due() {
        let schedule = Schedule::new(100, SECOND * 5, SECOND * 10);
        let renewals = (0..).map_while(|number| schedule.renewal(number));
        let measured = renewals.filter(|due| schedule.is_measured(*due)).count() as u64;
        assert_eq!((measured, schedule.planned(Change::RenewLease)), (100, 100));
        for change in &Change::ALL[1..] {
            let steps = (0u32..).zip(Change::POD_LIFE).filter(|(_, step)| step == change);
            let due = steps.flat_map(|(step, _)| (0..30).map(move |pod| schedule.pod(pod, step)));
            let measured = due.flatten().filter(|due| schedule.is_measured(*due)).count() as u64;
            assert_eq!(measured, schedule.planned(*change), "{change:?}");
        }
    }
}
