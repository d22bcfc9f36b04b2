//! The backoff between failed requests to the witness's location.

use std::time::Duration;

/// Counts failures in a row. The pause doubles with each.
pub(super) struct Retry {
    pause_min: Duration,
    pause_max: Duration,
    pub(super) failure_count: u32,
    due_at: Duration,
}

impl Retry {
    pub(super) fn new(pause_min: Duration, pause_max: Duration) -> Retry {
        Retry { pause_min, pause_max, failure_count: 0, due_at: Duration::ZERO }
    }

    pub(super) fn is_due(&self, now: Duration) -> bool {
        now >= self.due_at
    }

    pub(super) fn reset(&mut self) {
        *self = Retry::new(self.pause_min, self.pause_max);
    }

    /// Makes the next attempt due at `time`, unless it is due earlier.
    pub(super) fn hasten(&mut self, time: Duration) {
        self.due_at = self.due_at.min(time);
    }

    pub(super) fn record(&mut self, is_success: bool, now: Duration) {
        if is_success {
            return self.reset();
        }
        let pause = self.pause_min.saturating_mul(2_u32.saturating_pow(self.failure_count));
        self.due_at = now + pause.min(self.pause_max);
        self.failure_count = self.failure_count.saturating_add(1);
    }
}
