//! The schedule of a run: the start of each operation, and the end.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::plan::Plan;

/// Schedule of a run: the start of each operation, and the end.
#[derive(Debug)]
pub struct Throttle {
    end: End,
    /// Limit of operations per second; `None` for no limit.
    rate: Option<u64>,
    started: Instant,
    /// Number of operations begun.
    begun: Cell<u64>,
}

#[derive(Clone, Copy, Debug)]
enum End {
    After(u64),
    At(Instant),
}

impl Throttle {
    /// The throttle of the measured phase.
    pub fn of(plan: &Plan) -> Throttle {
        match plan.duration {
            Some(duration) => Throttle::lasting(duration, plan.rate),
            None => Throttle::new(End::After(plan.total), plan.rate),
        }
    }

    /// The throttle of a phase with this duration.
    pub fn lasting(duration: Duration, rate: Option<u64>) -> Throttle {
        let mut throttle = Throttle::new(End::After(0), rate);
        throttle.end = End::At(throttle.started + duration);
        throttle
    }

    /// The throttle of a phase with this number of operations, without a rate limit.
    pub fn counting(operations: u64) -> Throttle {
        Throttle::new(End::After(operations), None)
    }

    fn new(end: End, rate: Option<u64>) -> Throttle {
        Throttle { end, rate, started: Instant::now(), begun: Cell::new(0) }
    }

    /// Progress and total of the run, in operations or in milliseconds.
    pub fn progress(&self, finished: u64) -> (u64, u64) {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        match self.end {
            End::After(total) => (finished, total),
            End::At(end) => (millis(self.started.elapsed()), millis(end - self.started)),
        }
    }

    /// Waits until the next operation may begin, and returns its start time; `None` if the run is over.
    ///
    /// With a rate limit, each operation has a scheduled start. If all clients were busy at that time, the latency
    /// still counts from the scheduled start, since a user would have waited as well.
    pub async fn next(&self) -> Option<Instant> {
        let number = self.begun.get();
        let now = Instant::now();
        match self.end {
            End::After(total) if number >= total => return None,
            End::At(end) if now >= end => return None,
            _ => self.begun.set(number + 1),
        }
        let Some(rate) = self.rate else { return Some(now) };
        let due = self.started + Duration::from_secs_f64(number as f64 / rate as f64);
        if due <= now {
            return Some(due);
        }
        if let End::At(end) = self.end
            && due >= end
        {
            return None;
        }
        sleep(due - now).await;
        // The timer is coarse, and its delay must not count as the server's latency.
        Some(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{End, Throttle};

    #[tokio::test]
    async fn a_run_ends_after_its_total() {
        let throttle = Throttle::new(End::After(3), None);
        for _ in 0..3 {
            assert!(throttle.next().await.is_some());
        }
        assert!(throttle.next().await.is_none());
        assert_eq!(throttle.progress(2), (2, 3));
    }

    #[tokio::test]
    async fn a_run_ends_after_its_duration() {
        let over = Throttle::new(End::At(Instant::now()), None);
        assert!(over.next().await.is_none());
        let hour = Throttle::lasting(Duration::from_secs(3600), None);
        assert!(hour.next().await.is_some());
        assert_eq!(hour.progress(9).1, 3_600_000);
        // The second operation would begin after the end.
        let slow = Throttle::lasting(Duration::from_millis(500), Some(1));
        assert!(slow.next().await.is_some());
        assert!(slow.next().await.is_none());
    }

    #[tokio::test]
    async fn a_late_operation_counts_from_its_scheduled_start() {
        let mut throttle = Throttle::new(End::After(10), Some(1000));
        throttle.started = Instant::now() - Duration::from_secs(5);
        let first = throttle.next().await.unwrap();
        let second = throttle.next().await.unwrap();
        assert_eq!(first, throttle.started);
        assert_eq!(second, throttle.started + Duration::from_millis(1));
    }
}
