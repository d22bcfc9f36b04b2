//! The last hour of a member, in samples of ten seconds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::admin::ActivitySample;
use kvorum_proto::peer::{Capacity, Latency, LimitRefusals, PrefixLimit, PrefixQuota};
use kvorum_types::MemberId;

pub(super) const INTERVAL: Duration = Duration::from_secs(10);

const SAMPLES_MAX: usize = 360;

/// The number of samples over which syncs and round trips are evaluated.
const RECENT_COUNT: usize = 30;

/// The number of samples for which a refusal is reported.
const REFUSAL_COUNT: u32 = 6;

/// A watcher counts as blocked if as many were in this number of samples.
const BLOCKED_COUNT: usize = 3;

/// The upper bound in seconds and the count of each bucket of a histogram.
#[derive(Clone, Debug, Default)]
pub(super) struct Buckets(pub(super) Vec<(f64, u64)>);

/// The histograms and counters of a member since its start.
#[derive(Clone, Debug, Default)]
pub(super) struct Totals {
    pub(super) calls: Buckets,
    pub(super) syncs: Buckets,
    pub(super) round_trips: BTreeMap<MemberId, Buckets>,
    pub(super) refusals: Vec<LimitRefusals>,
}

/// The gauges of a member at a time of its monotonic clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Gauges {
    pub(super) at: Duration,
    pub(super) unix_seconds: u64,
    pub(super) in_use_bytes: u64,
    pub(super) available_bytes: Option<u64>,
    pub(super) blocked_watchers: u64,
    /// The total since the member's start.
    pub(super) dropped_audit_lines: u64,
}

/// The samples, the oldest first.
#[derive(Debug)]
pub(super) struct Samples {
    hour: VecDeque<(Gauges, ActivitySample)>,
    /// The totals at the end of the recent samples, and at the start of the first of them.
    recent: VecDeque<Totals>,
    /// The last write that the quota of each prefix has lately refused, and its time.
    excesses: BTreeMap<Bytes, (PrefixLimit, Duration)>,
    pub(super) last_at: Duration,
}

impl Buckets {
    /// The durations that were counted since `earlier`.
    pub(super) fn since(&self, earlier: &Buckets) -> Latency {
        let before = earlier.0.iter().map(|(_, count)| *count).chain(std::iter::repeat(0));
        let counts = self.0.iter().zip(before).map(|((_, now), before)| now.saturating_sub(before));
        let sums: Vec<u64> = counts
            .scan(0, |sum, count| {
                *sum += count;
                Some(*sum)
            })
            .collect();
        let count = sums.last().copied().unwrap_or(0);
        let micros = |percent: u64| {
            // The last bucket has no bound.
            let index = sums
                .partition_point(|sum| sum * 100 < count * percent)
                .min(sums.len().saturating_sub(2));
            self.0
                .get(index)
                .filter(|_| count > 0)
                .map_or(0, |(bound, _)| (bound * 1e6).round() as u64)
        };
        Latency { count, median_micros: micros(50), p99_micros: micros(99) }
    }
}

impl Samples {
    pub(super) fn new(now: Duration) -> Samples {
        Samples {
            hour: VecDeque::new(),
            recent: [Totals::default()].into(),
            excesses: BTreeMap::new(),
            last_at: now,
        }
    }

    pub(super) fn add(&mut self, gauges: Gauges, totals: Totals) {
        let calls = totals.calls.since(&self.recent.back().expect("there is always one").calls);
        let elapsed = gauges.at.saturating_sub(std::mem::replace(&mut self.last_at, gauges.at));
        let sample = ActivitySample {
            unix_seconds: gauges.unix_seconds,
            millis: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            call_count: calls.count,
            median_micros: calls.median_micros,
            p99_micros: calls.p99_micros,
            in_use_bytes: gauges.in_use_bytes,
        };
        self.hour.push_back((gauges, sample));
        self.hour.drain(..self.hour.len().saturating_sub(SAMPLES_MAX));
        self.recent.push_back(totals);
        self.recent.drain(..self.recent.len().saturating_sub(RECENT_COUNT + 1));
        self.excesses.retain(|_, (_, at)| gauges.at < *at + REFUSAL_COUNT * INTERVAL);
    }

    pub(super) fn add_excess(&mut self, prefix: Bytes, limit: PrefixLimit, now: Duration) {
        self.excesses.insert(prefix, (limit, now));
    }

    pub(super) fn exceeded_quotas(&self) -> Vec<PrefixQuota> {
        let excesses = self.excesses.iter();
        excesses
            .map(|(prefix, (limit, _))| PrefixQuota {
                prefix: prefix.clone(),
                limits: vec![*limit],
            })
            .collect()
    }

    /// The limits that have refused something in the last minute.
    pub(super) fn recent_refusals(&self, totals: &Totals) -> Vec<LimitRefusals> {
        let earlier =
            self.recent.iter().nth_back(REFUSAL_COUNT as usize).unwrap_or(self.baseline());
        let mut refusals = totals.refusals.clone();
        for (now, before) in refusals.iter_mut().zip(&earlier.refusals) {
            now.count = now.count.saturating_sub(before.count);
        }
        refusals.retain(|it| it.count > 0);
        refusals
    }

    pub(super) fn activity(&self) -> Vec<ActivitySample> {
        self.hour.iter().map(|(_, sample)| *sample).collect()
    }

    /// The baseline totals for evaluating syncs and round trips.
    pub(super) fn baseline(&self) -> &Totals {
        self.recent.front().expect("there is always one")
    }

    /// The least number of watchers that were blocked in the last samples, and now.
    pub(super) fn blocked_watchers(&self, now: &Gauges) -> u64 {
        let last = self.hour.iter().rev().take(BLOCKED_COUNT).map(|(it, _)| it.blocked_watchers);
        if last.len() < BLOCKED_COUNT { 0 } else { last.fold(now.blocked_watchers, u64::min) }
    }

    /// The number of lines that the audit log has dropped in the last hour.
    pub(super) fn dropped_audit_lines(&self, now: &Gauges) -> u64 {
        // In the member's first hour, the lines before the first sample count too.
        let hour_ago = self.hour.front().filter(|_| self.hour.len() == SAMPLES_MAX);
        let before = hour_ago.map_or(0, |(gauges, _)| gauges.dropped_audit_lines);
        now.dropped_audit_lines.saturating_sub(before)
    }

    /// Some free space now, and its decrease since the oldest sample.
    pub(super) fn capacity(
        &self,
        now: &Gauges,
        scale_bytes: u64,
        free_bytes: impl Fn(&Gauges) -> Option<u64>,
    ) -> Option<Capacity> {
        let first = self.hour.front().map_or(now, |(first, _)| first);
        let before = free_bytes(first).unwrap_or(0);
        let free_bytes = free_bytes(now)?;
        let observed_seconds = now.at.saturating_sub(first.at).as_secs();
        Some(Capacity {
            free_bytes,
            scale_bytes,
            taken_bytes: before.saturating_sub(free_bytes),
            observed_seconds,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buckets(counts: [u64; 3]) -> Buckets {
        Buckets([0.001, 0.002, f64::INFINITY].into_iter().zip(counts).collect())
    }

    #[test]
    fn latencies_are_the_bounds_of_what_came_since() {
        let since = |now, earlier: &Buckets| {
            let Latency { count, median_micros, p99_micros } = buckets(now).since(earlier);
            (count, median_micros, p99_micros)
        };
        assert_eq!(since([99, 1, 0], &Buckets::default()), (100, 1000, 1000));
        assert_eq!(since([98, 0, 2], &Buckets::default()), (100, 1000, 2000));
        assert_eq!(since([99, 4, 0], &buckets([99, 1, 0])), (3, 2000, 2000));
        assert_eq!(since([9, 0, 0], &buckets([9, 0, 0])), (0, 0, 0));
    }

    #[test]
    fn dropped_audit_lines_are_reported_for_an_hour() {
        let mut samples = Samples::new(Duration::ZERO);
        let dropped = |count| Gauges { dropped_audit_lines: count, ..Gauges::default() };
        for _ in 0..SAMPLES_MAX {
            assert_eq!(samples.dropped_audit_lines(&dropped(5)), 5);
            samples.add(dropped(5), Totals::default());
        }
        assert_eq!(samples.dropped_audit_lines(&dropped(5)), 0);
        assert_eq!(samples.dropped_audit_lines(&dropped(7)), 2);
    }

    #[test]
    fn only_the_last_hour_is_retained() {
        let mut samples = Samples::new(Duration::ZERO);
        let gauges = |step: u32| Gauges {
            at: INTERVAL * step,
            in_use_bytes: step.into(),
            ..Gauges::default()
        };
        for step in 1..=1000 {
            samples.add(
                gauges(step),
                Totals { calls: buckets([7 * u64::from(step), 0, 0]), ..Totals::default() },
            );
        }
        let activity = samples.activity();
        assert!(
            activity.len() == 360
                && activity.iter().all(|it| (it.call_count, it.millis) == (7, 10_000))
        );
        assert_eq!(samples.baseline().calls.0[0].1, 7 * 970);
        let capacity =
            samples.capacity(&gauges(1001), 5000, |it| Some(5000 - it.in_use_bytes)).unwrap();
        assert_eq!(
            (capacity.free_bytes, capacity.taken_bytes, capacity.observed_seconds),
            (3999, 360, 3600)
        );
    }
}
