//! A member's test of whether it could upload, by which a leader that alone cannot reach the location hands over.
//!
//! The leader and its followers make the same test, [`Location::check`](crate::Location::check). An upload can fail for
//! other reasons, such as a full bucket, which every leader would meet. So those reasons move no leadership.

use std::time::Duration;

/// The time for which a passed test counts while the backups are fresh. Each test leaves a version in a bucket that keeps them.
const QUIET_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The number of tests in a row that must fail. After one failure, the location may be back before a follower tests it.
const FAILURES_MIN: u32 = 2;

/// The backups are behind after so many intervals, and this time, which covers the rounding of their age.
const BEHIND_INTERVALS: u32 = 3;
const BEHIND_MARGIN: Duration = Duration::from_secs(2);

/// The results of a member's tests.
#[derive(Debug, Default)]
pub struct Reach {
    passed_at: Option<Duration>,
    failure_count: u32,
    /// True if the backups were behind at the last round, in which the location was therefore tested.
    is_behind: bool,
}

impl Reach {
    /// Begins a round, and returns true if the test is due. `age` is that of the backups, which are uploaded at `interval`.
    pub fn begin_round(&mut self, age: Duration, interval: Duration, now: Duration) -> bool {
        self.is_behind =
            age > interval.saturating_mul(BEHIND_INTERVALS).saturating_add(BEHIND_MARGIN);
        self.is_behind
            || self.failure_count > 0
            || self.passed_at.is_none_or(|at| now >= at + QUIET_INTERVAL)
    }

    /// True if the backups were behind when this round began.
    pub fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Takes the result of a test.
    pub fn record(&mut self, has_passed: bool, now: Duration) {
        self.failure_count = if has_passed { 0 } else { self.failure_count.saturating_add(1) };
        self.passed_at = has_passed.then_some(now);
    }

    /// True if the member has reached the location although the backups are behind, and false if it cannot reach the location.
    /// None if neither is known.
    pub fn can_upload(&self) -> Option<bool> {
        match self.failure_count {
            0 => self.is_behind.then_some(true),
            count => (count >= FAILURES_MIN).then_some(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_while_the_backups_are_behind_counts_and_one_failure_does_not() {
        let seconds = Duration::from_secs;
        let mut reach = Reach::default();
        let rounds = [
            (0, true, (true, None)),
            (0, false, (false, None)),
            (60, true, (true, Some(true))),
            (120, false, (true, None)),
            (0, false, (true, Some(false))),
            (0, true, (true, None)),
        ];
        for (round, (age, would_pass, expected)) in rounds.into_iter().enumerate() {
            let now = seconds(60 * round as u64);
            let is_due = reach.begin_round(seconds(age), seconds(5), now);
            if is_due {
                reach.record(would_pass, now);
            }
            assert_eq!((is_due, reach.can_upload()), expected, "round {round}");
        }
    }
}
