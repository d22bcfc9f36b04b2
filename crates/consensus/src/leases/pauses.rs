//! Stops the time of leases while nobody can renew them.

use std::time::Duration;

/// The periods that do not count towards any TTL. A pause only makes leases live longer, so it is always safe.
#[derive(Default)]
pub(super) struct Pauses {
    /// The total length of the pauses that have ended.
    ended: Duration,
    /// The beginning of the current pause.
    since: Option<Duration>,
}

impl Pauses {
    pub(super) fn set_paused(&mut self, is_paused: bool, now: Duration) {
        if is_paused {
            self.since.get_or_insert(now);
        } else if let Some(since) = self.since.take() {
            self.ended += now.saturating_sub(since);
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.since.is_some()
    }

    /// The time `now` without the pauses.
    pub(super) fn lease_time(&self, now: Duration) -> Duration {
        self.since.unwrap_or(now).saturating_sub(self.ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_time_stands_during_a_pause_and_resumes_without_a_jump() {
        let mut pauses = Pauses::default();
        let steps = [(10, true), (12, true), (13, false), (15, false), (16, true), (20, false)];
        let times = steps.map(|(second, is_paused)| {
            let now = Duration::from_secs(second);
            pauses.set_paused(is_paused, now);
            pauses.lease_time(now).as_secs()
        });
        assert_eq!(times, [10, 10, 10, 12, 13, 13]);
    }
}
