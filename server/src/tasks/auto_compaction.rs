//! Auto-compaction: the leader compacts history by age or by number of revisions, as in etcd.
//!
//! Every member records the revisions as they come, so that a new leader knows how old they are. A revision is old if either
//! of these says so:
//!
//! | source | clock | covers |
//! |---|---|---|
//! | the [`Timeline`] | the time marks, confirmed by the member's uptime | all runs of the member |
//! | samples in memory | the monotonic one | this run; also revisions without a time, and members without a catalog |
//!
//! Both wait on a monotonic clock, so no jump of a wall clock deletes history early.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kvorum_consensus::{Clock, ProposeError, RepeatLimit};
use kvorum_machine::CommandError;
use kvorum_peer::CoreMember;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::CompactionRequest;
use prost::Message;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use super::timeline::Timeline;
use crate::config::AutoCompaction;

/// Maximum time between two looks at the member's clock, which may jump: after the machine was suspended, or in a test.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Interval between checks when a number of revisions is kept.
const REVISIONS_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Maximum time between two compactions when history is kept for a period.
const COMPACTION_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// Maximum time between two questions to the timeline. Each saves the uptime, so a kill loses no more of it than this.
const TIMELINE_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Number of revision samples taken between two compactions.
const SAMPLES_PER_COMPACTION: u32 = 10;

/// Runs auto-compaction until the member stops, except while `is_suspended`.
pub(crate) async fn run(
    member: CoreMember,
    timeline: Arc<Timeline>,
    clock: Clock,
    policy: AutoCompaction,
    is_suspended: fn(&CoreMember) -> bool,
) {
    let Some(mut plan) = Plan::new(policy, clock.now()) else { return };
    let warnings = RepeatLimit::new(clock.clone());
    loop {
        sleep(plan.interval().min(LOOK_INTERVAL)).await;
        if plan.asks_timeline(clock.now()) {
            let timeline = timeline.clone();
            plan.expired = spawn_blocking(move || timeline.expired_revision()).await.ok().flatten();
        }
        let now = clock.now();
        let sampled = plan.poll(now, member.reader().store().revision());
        let Some(revision) = sampled.max(plan.expired_if_due(now)) else { continue };
        if !member.status().is_leader || is_suspended(&member) {
            continue;
        }
        plan.expired = None;
        let request = CompactionRequest { revision, physical: false }.encode_to_vec();
        match member.propose(CommandKind::Compaction, request.into()).await {
            Ok(_) => info!(revision, "auto-compaction done"),
            // Somebody else has compacted to this revision or further.
            Err(ProposeError::Command(CommandError::Compacted)) => {}
            Err(ProposeError::Stopped) => return,
            Err(error) => {
                if let Some(suppressed) = warnings.pass(&error.to_string()) {
                    warn!(
                        member = %member.status().id,
                        %error,
                        revision,
                        suppressed,
                        "auto-compaction failed, retrying at the next interval"
                    );
                }
                continue;
            }
        }
        plan.done(plan.sampled_at, revision);
    }
}

/// Decides when to compact, and up to which revision.
struct Plan {
    policy: Policy,
    /// Time of the last sample, or of the plan's creation.
    sampled_at: Duration,
    /// Time of the last compaction by this plan, or of the plan's creation.
    done_at: Duration,
    /// Revision of that compaction.
    done: i64,
    /// Time of the last question to the timeline. `None` before the first.
    asked_at: Option<Duration>,
    /// The newest revision that is old by the timeline, until a compaction is tried.
    expired: Option<i64>,
}

enum Policy {
    /// Compact revisions older than this age. Also holds the revisions sampled during that time, oldest first.
    Age(Duration, VecDeque<i64>),
    /// Keep this many revisions.
    Count(i64),
}

impl Plan {
    fn new(policy: AutoCompaction, now: Duration) -> Option<Plan> {
        let policy = match policy {
            AutoCompaction::Off => return None,
            AutoCompaction::Periodic(age) => Policy::Age(age, VecDeque::new()),
            AutoCompaction::Revisions(count) => Policy::Count(count),
        };
        Some(Plan { policy, sampled_at: now, done_at: now, done: 0, asked_at: None, expired: None })
    }

    /// True, once in each interval, if it is time to ask the timeline.
    fn asks_timeline(&mut self, now: Duration) -> bool {
        let interval = self.interval().clamp(LOOK_INTERVAL, TIMELINE_INTERVAL_MAX);
        let asks = matches!(self.policy, Policy::Age(..))
            && self.asked_at.is_none_or(|asked_at| now.saturating_sub(asked_at) >= interval);
        if asks {
            self.asked_at = Some(now);
        }
        asks
    }

    /// The revision to compact now by the timeline, if any. The first compaction after a start waits for no interval.
    fn expired_if_due(&self, now: Duration) -> Option<i64> {
        let Policy::Age(age, _) = self.policy else { return None };
        let is_due =
            self.done == 0 || now.saturating_sub(self.done_at) >= age.min(COMPACTION_INTERVAL_MAX);
        self.expired.filter(|expired| is_due && *expired > self.done)
    }

    /// Takes the samples that are due. Returns the revision to compact now, if any.
    ///
    /// - If the clock has jumped, the revision has been the current one for all the time that it skipped.
    fn poll(&mut self, now: Duration, revision: i64) -> Option<i64> {
        let interval = self.interval().max(Duration::from_millis(1));
        let kept = match &self.policy {
            Policy::Age(age, _) => *age,
            Policy::Count(_) => Duration::ZERO,
        };
        // Samples from before that time would be dropped again.
        self.sampled_at =
            self.sampled_at.max(now.saturating_sub(kept.saturating_add(2 * interval)));
        let mut wanted = None;
        while now.saturating_sub(self.sampled_at) >= interval {
            self.sampled_at += interval;
            wanted = self.sample(self.sampled_at, revision);
        }
        wanted
    }

    /// Time between two calls of [`Plan::sample`].
    fn interval(&self) -> Duration {
        match self.policy {
            Policy::Age(age, _) => age.min(COMPACTION_INTERVAL_MAX) / SAMPLES_PER_COMPACTION,
            Policy::Count(_) => REVISIONS_INTERVAL,
        }
    }

    /// Samples the current revision; to be called once every interval. Returns the revision to compact now, if any.
    fn sample(&mut self, now: Duration, revision: i64) -> Option<i64> {
        let interval = self.interval();
        let wanted = match &mut self.policy {
            Policy::Age(age, seen) => {
                let samples = age.as_nanos() / interval.as_nanos().max(1);
                let samples = usize::try_from(samples).unwrap_or(usize::MAX);
                seen.push_back(revision);
                if seen.len() > samples.saturating_add(1) {
                    seen.pop_front();
                }
                // The last sample was taken `samples` intervals after the first one kept.
                let is_old = seen.len() > samples;
                let is_due =
                    now.saturating_sub(self.done_at) >= (*age).min(COMPACTION_INTERVAL_MAX);
                seen.front().copied().filter(|_| is_old && is_due)
            }
            Policy::Count(count) => Some(revision.saturating_sub(*count)),
        };
        wanted.filter(|wanted| *wanted > 0 && *wanted > self.done)
    }

    fn done(&mut self, now: Duration, revision: i64) {
        (self.done_at, self.done) = (now, revision);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Runs a plan with one new revision a minute; returns the minute and the revision of every compaction.
    fn compactions(policy: AutoCompaction, minutes: u32) -> Vec<(u32, i64)> {
        let mut plan = Plan::new(policy, Duration::ZERO).unwrap();
        let mut now = Duration::ZERO;
        let mut done = Vec::new();
        while now <= MINUTE * minutes {
            now += plan.interval();
            let minute = u32::try_from(now.as_secs() / 60).unwrap();
            if let Some(revision) = plan.sample(now, i64::from(minute) + 1) {
                plan.done(now, revision);
                done.push((minute, revision));
            }
        }
        done
    }

    #[test]
    fn without_a_policy_there_is_no_plan() {
        assert!(Plan::new(AutoCompaction::Off, Duration::ZERO).is_none());
    }

    #[test]
    fn history_older_than_the_period_is_compacted_at_least_hourly() {
        let of = |age| compactions(AutoCompaction::Periodic(age), 360);
        let half_hours = of(30 * MINUTE);
        assert_eq!(half_hours[..3], [(33, 4), (63, 34), (93, 64)]);
        let four_hours = of(240 * MINUTE);
        assert_eq!(four_hours, [(246, 7), (306, 67), (366, 127)]);
    }

    #[test]
    fn a_number_of_revisions_is_kept() {
        let kept = compactions(AutoCompaction::Revisions(10), 25);
        assert_eq!(kept, [(10, 1), (15, 6), (20, 11), (25, 16), (30, 21)]);
    }

    #[test]
    fn a_clock_that_jumps_makes_history_old() {
        let mut plan = Plan::new(AutoCompaction::Periodic(60 * MINUTE), Duration::ZERO).unwrap();
        assert_eq!(plan.poll(MINUTE, 5), None);
        assert_eq!(plan.poll(67 * MINUTE, 5), Some(5));
        assert_eq!(plan.poll(68 * MINUTE, 9), None, "it is tried again at the next interval");
        plan.done(plan.sampled_at, 5);
        assert_eq!(plan.poll(1_000_000 * MINUTE, 9), Some(9));
        let mut plan = Plan::new(AutoCompaction::Revisions(10), Duration::ZERO).unwrap();
        assert_eq!(plan.poll(1_000_000 * MINUTE, 30), Some(20));
    }

    #[test]
    fn the_timeline_is_asked_each_minute_and_followed_once_in_each_period() {
        let mut plan = Plan::new(AutoCompaction::Periodic(30 * MINUTE), Duration::ZERO).unwrap();
        let asks = [0, 59, 60, 61].map(|second| plan.asks_timeline(Duration::from_secs(second)));
        assert_eq!(asks, [true, false, true, false]);
        plan.expired = Some(7);
        assert_eq!(plan.expired_if_due(MINUTE), Some(7));
        plan.done(MINUTE, 7);
        plan.expired = Some(9);
        assert_eq!(plan.expired_if_due(30 * MINUTE), None);
        assert_eq!(plan.expired_if_due(31 * MINUTE), Some(9));
    }

    #[test]
    fn a_failed_compaction_is_retried_at_the_next_interval() {
        let mut plan = Plan::new(AutoCompaction::Revisions(10), Duration::ZERO).unwrap();
        assert_eq!(plan.sample(MINUTE * 5, 30), Some(20));
        assert_eq!(plan.sample(MINUTE * 10, 30), Some(20));
        plan.done(MINUTE * 10, 20);
        assert_eq!(plan.sample(MINUTE * 15, 30), None, "nothing was written since");
    }

    #[test]
    fn a_tiny_period_neither_spins_nor_divides_by_zero() {
        let mut plan =
            Plan::new(AutoCompaction::Periodic(Duration::from_nanos(5)), Duration::ZERO).unwrap();
        assert_eq!(plan.sample(Duration::from_secs(1), 9), None);
    }
}
