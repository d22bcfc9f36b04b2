//! Auto-compaction: the leader compacts history by age or by number of revisions, as in etcd.
//!
//! A revision is old if either of these says so:
//!
//! | source | clock | covers |
//! |---|---|---|
//! | the [`RevisionTimes`] | the time marks, confirmed by the member's uptime | all runs of the member |
//! | samples in memory | the monotonic one | this run; also revisions without a time, and members without a catalog |
//!
//! Both wait on a monotonic clock, so no jump of a wall clock deletes history early.
//!
//! A sample gets the newest revision that is known to have existed when the sample was due. That matters for samples that are
//! taken late, for example after the machine was suspended: the member may have applied new writes since it resumed.

use std::collections::VecDeque;
use std::time::Duration;

/// Maximum time between two decisions. The member's clock may jump: after the machine was suspended, or in a test.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Time between two compactions when a number of revisions is retained.
const REVISIONS_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Maximum time between two compactions when history is retained for a period.
const COMPACTION_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// Maximum time between two reads of the revision times. Each saves the uptime, so a kill loses no more of it than this.
const REVISION_TIMES_INTERVAL_MAX: Duration = Duration::from_secs(60);

const SAMPLES_PER_COMPACTION: u32 = 10;

/// The history that a compaction leaves.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Retention {
    /// Every revision that was current within this time.
    Age(Duration),
    /// This many revisions.
    Revisions(i64),
}

/// The state of a member.
#[derive(Clone, Copy, Debug)]
pub struct Facts {
    /// The newest revision.
    pub revision: i64,
    /// A time at which the member already had that revision, usually the time at which the revision was read.
    pub revision_time: Duration,
    /// True on the leader, except during a live migration: then the upstream etcd decides about history.
    pub may_compact: bool,
}

/// The newest revision that is older than the retention, by two records that outlast a restart.
#[derive(Clone, Copy, Debug)]
pub struct RevisionTimes {
    /// By the time marks in the store, and the wall clock.
    pub by_marks: i64,
    /// By the uptime in the catalog.
    pub by_uptime: i64,
    /// The oldest revision that can still be read.
    pub oldest_revision: i64,
}

/// The schedule of one run of a member.
#[derive(Debug)]
pub struct Schedule {
    retention: Retention,
    /// The revision at each sample time within the retention, the oldest first.
    samples: VecDeque<i64>,
    /// The time of the last sample, or of the start.
    sampled_at: Duration,
    /// The revision at the last decision.
    last_revision: i64,
    /// The time of the last compaction of this run, or of the start.
    compacted_at: Duration,
    /// The revision of that compaction; 0 before the first.
    compact_revision: i64,
    revision_times_due_at: Duration,
    /// The newest revision that is old by the revision times, until a compaction is tried.
    expired_by_revision_times: Option<i64>,
}

impl Schedule {
    /// The schedule of a member that starts now.
    pub fn new(retention: Retention, now: Duration) -> Schedule {
        Schedule {
            retention,
            samples: VecDeque::new(),
            sampled_at: now,
            last_revision: 0,
            compacted_at: now,
            compact_revision: 0,
            revision_times_due_at: now,
            expired_by_revision_times: None,
        }
    }

    /// The pause before each call of [`Schedule::decide`].
    pub fn poll_interval(&self) -> Duration {
        self.sample_interval().min(POLL_INTERVAL_MAX)
    }

    /// True if it is time for [`Schedule::record_revision_times`].
    pub fn needs_revision_times(&self, now: Duration) -> bool {
        matches!(self.retention, Retention::Age(_)) && now >= self.revision_times_due_at
    }

    /// Takes the revision times whose reading began at `now`; `None` if they could not be read.
    pub fn record_revision_times(&mut self, revision_times: Option<RevisionTimes>, now: Duration) {
        let interval = self.sample_interval().clamp(POLL_INTERVAL_MAX, REVISION_TIMES_INTERVAL_MAX);
        self.revision_times_due_at = now.saturating_add(interval);
        // Neither record is believed alone: a wall clock may jump, and the catalog may be stale.
        self.expired_by_revision_times = revision_times.and_then(|revision_times| {
            let expired = revision_times.by_marks.min(revision_times.by_uptime);
            (expired > revision_times.oldest_revision).then_some(expired)
        });
    }

    /// The revision to compact now, if any. The caller reports a success to [`Schedule::record_compaction`].
    pub fn decide(&mut self, facts: Facts, now: Duration) -> Option<i64> {
        let by_samples = self.take_samples(facts, now).filter(|_| self.is_due(self.sampled_at));
        // The first compaction after a start waits for no interval, or a member that restarts often would never compact.
        let is_due = self.compact_revision == 0 || self.is_due(now);
        let by_revision_times = self.expired_by_revision_times.filter(|_| is_due);
        let revision = by_samples.max(by_revision_times)?;
        if revision <= self.compact_revision || !facts.may_compact {
            return None;
        }
        self.expired_by_revision_times = None;
        Some(revision)
    }

    /// Records a compaction that has succeeded. A failed compaction is repeated at the next sample.
    pub fn record_compaction(&mut self, revision: i64) {
        self.compact_revision = revision;
        self.compacted_at = self.sampled_at;
    }

    /// Takes the samples that are due. Returns the newest expired revision, if a sample was taken.
    fn take_samples(&mut self, facts: Facts, now: Duration) -> Option<i64> {
        let previous_revision = std::mem::replace(&mut self.last_revision, facts.revision);
        let interval = self.sample_interval();
        let age = match self.retention {
            Retention::Age(age) => age,
            Retention::Revisions(_) => Duration::ZERO,
        };
        // Samples from before this time would be dropped again.
        let horizon = now.saturating_sub(age.saturating_add(2 * interval));
        self.sampled_at = self.sampled_at.max(horizon);
        let mut expired = None;
        while now.saturating_sub(self.sampled_at) >= interval {
            self.sampled_at += interval;
            let had_revision = facts.revision_time <= self.sampled_at;
            self.samples.push_back(if had_revision { facts.revision } else { previous_revision });
            if self.samples.len() as u128 > age.as_nanos().div_ceil(interval.as_nanos()) {
                expired = self.samples.pop_front();
            }
        }
        match self.retention {
            Retention::Age(_) => expired,
            // With a count of revisions, the samples only set the schedule.
            Retention::Revisions(count) => expired.map(|_| facts.revision.saturating_sub(count)),
        }
    }

    fn is_due(&self, now: Duration) -> bool {
        let Retention::Age(age) = self.retention else { return true };
        now.saturating_sub(self.compacted_at) >= age.min(COMPACTION_INTERVAL_MAX)
    }

    fn sample_interval(&self) -> Duration {
        let Retention::Age(age) = self.retention else { return REVISIONS_INTERVAL };
        (age.min(COMPACTION_INTERVAL_MAX) / SAMPLES_PER_COMPACTION).max(Duration::from_millis(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn by_age(minutes: u32) -> Schedule {
        Schedule::new(Retention::Age(minutes * MINUTE), Duration::ZERO)
    }

    fn ten_revisions() -> Schedule {
        Schedule::new(Retention::Revisions(10), Duration::ZERO)
    }

    /// A leader that has had this revision since its start.
    fn leader(revision: i64) -> Facts {
        Facts { revision, revision_time: Duration::ZERO, may_compact: true }
    }

    /// The decision of a leader that has read this revision just now.
    fn read_and_decide(schedule: &mut Schedule, revision: i64, now: Duration) -> Option<i64> {
        schedule.decide(Facts { revision_time: now, ..leader(revision) }, now)
    }

    /// Runs with one new revision a minute. Returns the minute and the revision of every compaction.
    fn compactions(mut schedule: Schedule, minutes: u32) -> Vec<(u32, i64)> {
        let compact = |minute| {
            let revision = read_and_decide(&mut schedule, i64::from(minute) + 1, minute * MINUTE)?;
            schedule.record_compaction(revision);
            Some((minute, revision))
        };
        (1..=minutes).filter_map(compact).collect()
    }

    #[test]
    fn history_beyond_the_retention_is_compacted_at_least_hourly() {
        assert_eq!(compactions(by_age(30), 100), [(33, 4), (63, 34), (93, 64)]);
        assert_eq!(compactions(by_age(240), 366), [(246, 7), (306, 67), (366, 127)]);
        assert_eq!(compactions(ten_revisions(), 25), [(10, 1), (15, 6), (20, 11), (25, 16)]);
    }

    #[test]
    fn a_retention_between_two_samples_is_rounded_up() {
        assert_eq!(compactions(by_age(65), 100), [(72, 7)]);
    }

    #[test]
    fn a_clock_that_jumps_makes_history_old() {
        let mut schedule = by_age(60);
        assert_eq!(schedule.decide(leader(5), MINUTE), None);
        assert_eq!(schedule.decide(leader(5), 67 * MINUTE), Some(5));
        assert_eq!(schedule.decide(leader(9), 68 * MINUTE), None, "no sample is due");
        schedule.record_compaction(5);
        assert_eq!(schedule.decide(leader(9), 1_000_000 * MINUTE), Some(9));
        assert_eq!(ten_revisions().decide(leader(30), 1_000_000 * MINUTE), Some(20));
    }

    #[test]
    fn samples_that_are_taken_late_make_no_new_revision_old() {
        let mut schedule = by_age(10);
        assert_eq!(read_and_decide(&mut schedule, 5, MINUTE), None);
        assert_eq!(read_and_decide(&mut schedule, 9, 31 * MINUTE), Some(5));
        assert_eq!(read_and_decide(&mut schedule, 9, 40 * MINUTE), Some(5));
        assert_eq!(read_and_decide(&mut schedule, 9, 41 * MINUTE), Some(9));
    }

    #[test]
    fn the_revision_times_is_read_each_minute_and_followed_once_in_each_period() {
        let revision_times =
            |by_marks, by_uptime| Some(RevisionTimes { by_marks, by_uptime, oldest_revision: 1 });
        let mut schedule = by_age(30);
        assert!(schedule.needs_revision_times(Duration::ZERO));
        schedule.record_revision_times(revision_times(7, 20), Duration::ZERO);
        assert!(
            !schedule.needs_revision_times(MINUTE * 59 / 60)
                && schedule.needs_revision_times(MINUTE)
        );
        assert_eq!(schedule.decide(Facts { may_compact: false, ..leader(20) }, MINUTE), None);
        assert_eq!(schedule.decide(leader(20), MINUTE), Some(7));
        schedule.record_compaction(7);
        schedule.record_revision_times(revision_times(20, 9), MINUTE);
        assert_eq!(schedule.decide(leader(20), 29 * MINUTE), None);
        assert_eq!(schedule.decide(leader(20), 30 * MINUTE), Some(9));
    }

    #[test]
    fn a_failed_compaction_is_retried_at_the_next_interval() {
        let mut schedule = ten_revisions();
        assert_eq!(schedule.decide(leader(30), 5 * MINUTE), Some(20));
        assert_eq!(schedule.decide(leader(30), 10 * MINUTE), Some(20));
        schedule.record_compaction(20);
        assert_eq!(schedule.decide(leader(30), 15 * MINUTE), None, "nothing was written since");
    }

    #[test]
    fn a_tiny_period_neither_spins_nor_divides_by_zero() {
        let mut schedule = Schedule::new(Retention::Age(Duration::from_nanos(5)), Duration::ZERO);
        assert!(!schedule.poll_interval().is_zero());
        assert_eq!(schedule.decide(leader(9), MINUTE), Some(9));
    }
}
