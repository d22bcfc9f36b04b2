//! The wall clocks of the members, and whether this member's agrees with the others'.
//!
//! Each reply to a probe tells the peer's wall clock. A report is carried forward on this member's monotonic clock, so a jump
//! of its own wall clock shows at once, before the next probe. Wall clocks label history
//! (`writes::proposer`), start the [cluster clock](super::cluster_clock), and decide nothing else.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use kvorum_mvcc::Read;
use kvorum_types::MemberId;
use parking_lot::Mutex;

use super::Health;
use crate::environment::{Environment, WallClock};

/// The largest difference at which two clocks agree.
const SKEW_SECONDS_MAX: u64 = 60;

/// The time for which a peer's report counts.
const REPORT_AGE_MAX: Duration = Duration::from_secs(30);

/// The time after a start for which a clock that is behind the whole history counts as not set yet.
const UNSET_TIME_MAX: Duration = Duration::from_secs(15 * 60);

/// The revision of the first change of a store.
const FIRST_CHANGE: i64 = 2;

/// This member's wall clock, and the last report of each peer's.
#[derive(Default)]
pub(crate) struct Clocks {
    own: OnceLock<WallClock>,
    /// The time at which `own` was set, by the clock of the reports.
    set_at: OnceLock<Duration>,
    reports: Mutex<BTreeMap<MemberId, Report>>,
}

struct Report {
    unix_seconds: u64,
    /// Time of the report, by the clock of [`LeadershipTracker`](crate::raft::LeadershipTracker).
    at: Duration,
}

impl Clocks {
    /// Sets this member's wall clock. Once set, it stays.
    pub(crate) fn set_own(&self, clock: WallClock, now: Duration) {
        let _ = self.set_at.set(now);
        let _ = self.own.set(clock);
    }

    /// This member's time in seconds since the Unix epoch. `None` if it has no wall clock.
    pub(crate) fn own(&self) -> Option<u64> {
        self.own.get().map(WallClock::unix_seconds)
    }

    /// Records a peer's time. A peer without a wall clock reports 0.
    pub(super) fn record(&self, id: MemberId, unix_seconds: u64, now: Duration) {
        if unix_seconds != 0 {
            self.reports.lock().insert(id, Report { unix_seconds, at: now });
        }
    }

    /// Forgets all members except `ids`.
    pub(super) fn retain(&self, ids: &[MemberId]) {
        self.reports.lock().retain(|id, _| ids.contains(id));
    }

    /// The seconds by which the time `own` is ahead of each voter that has reported lately.
    fn offsets(&self, own: u64, voters: &[MemberId], now: Duration) -> Vec<i64> {
        let reports = self.reports.lock();
        let offsets = voters.iter().filter_map(|id| {
            let report = reports.get(id)?;
            let age = now.saturating_sub(report.at);
            let theirs = report.unix_seconds.saturating_add(age.as_secs());
            (age <= REPORT_AGE_MAX).then(|| own.wrapping_sub(theirs).cast_signed())
        });
        offsets.collect()
    }

    /// See [`Health::clock_skew`].
    fn skew(&self, own: u64, voters: &[MemberId], now: Duration) -> Option<i64> {
        let offsets = self.offsets(own, voters, now).into_iter();
        let (near, far): (Vec<i64>, Vec<i64>) =
            offsets.partition(|offset| offset.unsigned_abs() <= SKEW_SECONDS_MAX);
        // This member agrees with itself.
        let has_majority = near.len() + 1 > far.len();
        far.into_iter().min_by_key(|offset| offset.unsigned_abs()).filter(|_| !has_majority)
    }
}

impl<E: Environment> Health<E> {
    /// `None` if the time `own` agrees with a majority of the voters whose clocks are known. Otherwise the seconds by which it is
    /// ahead of the nearest clock that disagrees.
    ///
    /// If no other voter's clock is known, the history takes their place for the first minutes of a run. A clock that is behind
    /// all of it has probably not been set yet, as on a board without a battery. Later it is believed: the history may be wrong.
    pub(crate) fn clock_skew(&self, own: u64) -> Option<i64> {
        let clocks = &self.clocks;
        let now = self.raft.now();
        let voters = self.raft.voters();
        let is_new = clocks.set_at.get().is_some_and(|set_at| now < *set_at + UNSET_TIME_MAX);
        if is_new && clocks.offsets(own, &voters, now).is_empty() {
            let view = self.raft.reader.store().view();
            return behind(own, view.time_of(view.compact_revision().max(FIRST_CHANGE))?);
        }
        clocks.skew(own, &voters, now)
    }

    /// The seconds, below zero, by which the time `own` is ahead of the newest change, if it is far behind that.
    pub(crate) fn behind_newest_change(&self, own: u64) -> Option<i64> {
        let view = self.raft.reader.store().view();
        behind(own, view.time_of(view.revision())?)
    }
}

fn behind(own: u64, mark: u64) -> Option<i64> {
    (mark.saturating_sub(own) > SKEW_SECONDS_MAX).then(|| own.wrapping_sub(mark).cast_signed())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_000_000;

    /// The skew of a member at [`NOW`] whose peers have just reported these times.
    fn skew_among(peers: &[u64]) -> Option<i64> {
        let (clocks, voters) = (Clocks::default(), [1, 2, 3, 4].map(MemberId));
        for (id, time) in voters.iter().zip(peers) {
            clocks.record(*id, *time, Duration::ZERO);
        }
        clocks.skew(NOW, &voters, Duration::ZERO)
    }

    #[test]
    fn a_clock_needs_a_majority_of_the_known_ones_within_a_minute() {
        assert_eq!(skew_among(&[]), None);
        assert_eq!(skew_among(&[0, 0]), None, "peers without a clock do not count");
        assert_eq!(skew_among(&[NOW + 60, 7]), None);
        assert_eq!(skew_among(&[NOW + 61, 7]), Some(-61));
        assert_eq!(skew_among(&[NOW - 90]), Some(90), "of two, either may be wrong");
        assert_eq!(skew_among(&[NOW, NOW, 7, 7]), None);
        assert_eq!(skew_among(&[NOW, NOW - 70, 7, u64::MAX]), Some(70));
    }

    #[test]
    fn a_report_is_carried_forward_until_it_is_too_old() {
        let (clocks, voters) = (Clocks::default(), [MemberId(1)]);
        clocks.record(MemberId(1), NOW, Duration::ZERO);
        clocks.record(MemberId(9), NOW + 100, Duration::ZERO);
        let skew = |own, after| clocks.skew(own, &voters, Duration::from_secs(after));
        assert_eq!(skew(NOW + 90, 30), None);
        assert_eq!(skew(NOW + 100, 30), Some(70), "a learner does not count");
        assert_eq!(skew(NOW + 100, 31), None);
    }
}
