//! Options of a work queue.

use std::time::Duration;

/// Default limit of keys.
const KEYS_MAX: usize = 100_000;
/// Default pause after the first failure of a key.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Default upper limit of the pause.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Limit of any pause that can be set.
const PAUSE_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);

/// Options for [`WorkQueue::new`](super::WorkQueue::new).
#[derive(Clone, Debug, PartialEq)]
pub struct WorkQueueOptions {
    pub(super) keys_max: usize,
    pub(super) pause_min: Duration,
    pub(super) pause_max: Duration,
    /// Time between two keys at the allowed rate; zero without a limit.
    pub(super) interval: Duration,
    pub(super) burst: u32,
}

impl Default for WorkQueueOptions {
    fn default() -> WorkQueueOptions {
        WorkQueueOptions::new()
    }
}

impl WorkQueueOptions {
    /// At most 100,000 keys, no limit of the rate, and pauses from 10 ms to 5 minutes after failures.
    pub fn new() -> WorkQueueOptions {
        WorkQueueOptions {
            keys_max: KEYS_MAX,
            pause_min: PAUSE_MIN,
            pause_max: PAUSE_MAX,
            interval: Duration::ZERO,
            burst: 1,
        }
    }

    /// Sets the limit of keys in the queue, including those that workers have. At least 1.
    pub fn keys(self, count: usize) -> WorkQueueOptions {
        WorkQueueOptions { keys_max: count.max(1), ..self }
    }

    /// Sets the pause after the first failure of a key, and its upper limit. Neither is longer than a day.
    pub fn pauses(self, first: Duration, longest: Duration) -> WorkQueueOptions {
        let pause_min = first.min(PAUSE_LIMIT);
        let pause_max = longest.max(first).min(PAUSE_LIMIT);
        WorkQueueOptions { pause_min, pause_max, ..self }
    }

    /// Gives out at most this many keys per second, over all workers. A rate that is not a number above zero sets no
    /// limit.
    pub fn per_second(self, rate: f64) -> WorkQueueOptions {
        let interval = Duration::try_from_secs_f64(1.0 / rate).unwrap_or(Duration::ZERO);
        WorkQueueOptions { interval: interval.min(PAUSE_LIMIT), ..self }
    }

    /// Lets up to this many keys out at once after a quiet time, in spite of the rate. At least 1, which is the default.
    pub fn burst(self, count: u32) -> WorkQueueOptions {
        WorkQueueOptions { burst: count.max(1), ..self }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::WorkQueueOptions;

    #[test]
    fn an_impossible_rate_sets_no_limit() {
        let interval = |rate| WorkQueueOptions::new().per_second(rate).interval;
        assert_eq!(interval(4.0), Duration::from_millis(250));
        for rate in [0.0, -1.0, f64::NAN, f64::INFINITY] {
            assert_eq!(interval(rate), Duration::ZERO, "{rate}");
        }
    }
}
