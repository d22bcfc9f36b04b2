//! Follows the progress of a member that catches up by a snapshot, and estimates when its stage ends.
//!
//! ```text
//!   transfer ------> index --------> switch ------------------> replay -----------> keeps up
//!   bytes stored     records indexed  leases, manifest, new state  entries fetched
//! ```
//!
//! Every stage grows with the store, so none has a fixed deadline.

use std::time::Duration;

use kvorum_proto::peer::{CatchUp, CatchUpProgress, CatchUpStage};
use kvorum_types::MemberId;

/// The progress within a stage. A `total` of 0 is unknown.
pub fn progress(stage: CatchUpStage, done: u64, total: u64) -> CatchUpProgress {
    CatchUpProgress { stage: stage.into(), done, total }
}

/// The history of one catch-up, as far as an estimate needs it.
#[derive(Clone, Copy, Debug)]
pub struct Tracker {
    progress: CatchUpProgress,
    /// The time at which the stage began, and the work that was left then.
    stage_began_at: Duration,
    left_at_begin: u64,
    advanced_at: Duration,
}

impl Tracker {
    /// Begins with the first report.
    pub fn new(progress: CatchUpProgress, now: Duration) -> Tracker {
        Tracker { progress, stage_began_at: now, left_at_begin: left(progress), advanced_at: now }
    }

    /// Takes the next report.
    pub fn record(&mut self, progress: CatchUpProgress, now: Duration) {
        let learns_total = self.progress.total == 0 && progress.total > 0;
        if progress.stage != self.progress.stage || learns_total {
            *self = Tracker::new(progress, now);
        } else if progress.done > std::mem::replace(&mut self.progress, progress).done {
            self.advanced_at = now;
        }
    }

    /// The last report.
    pub fn progress(&self) -> CatchUpProgress {
        self.progress
    }

    /// The time since the last progress.
    pub fn idle_time(&self, now: Duration) -> Duration {
        now.saturating_sub(self.advanced_at)
    }

    /// The catch-up as the doctor and the metrics show it.
    pub fn to_proto(&self, member: MemberId, now: Duration) -> CatchUp {
        CatchUp {
            member_id: member.0,
            progress: Some(self.progress),
            idle_seconds: self.idle_time(now).as_secs(),
            seconds_left: self.seconds_left(now),
        }
    }

    /// Extrapolates the rate at which the work that is left has shrunk in this stage. In a replay, new writes add to that work.
    fn seconds_left(&self, now: Duration) -> Option<u64> {
        let left = left(self.progress);
        let gained = self.left_at_begin.saturating_sub(left);
        let elapsed_millis = now.saturating_sub(self.stage_began_at).as_millis();
        let millis = elapsed_millis.saturating_mul(left.into()).checked_div(gained.into())?;
        u64::try_from(millis.div_ceil(1000)).ok()
    }
}

/// The point that a member has reached in its catch-up. Later points are greater, and a snapshot that begins again is not.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Position {
    applied_index: u64,
    stage: CatchUpStage,
    done: u64,
}

impl Position {
    /// `snapshot` is the progress of the snapshot that the member receives, if any.
    pub fn new(applied_index: u64, snapshot: Option<CatchUpProgress>) -> Position {
        let snapshot = snapshot.unwrap_or_default();
        Position { applied_index, stage: snapshot.stage(), done: snapshot.done }
    }
}

/// The time limit of a request that waits for its member's catch-up. It begins again whenever the member gets further than before.
#[derive(Clone, Copy, Debug)]
pub struct IdleTimeout {
    idle_time_max: Duration,
    furthest: Position,
    advanced_at: Duration,
}

impl IdleTimeout {
    /// Begins the wait.
    pub fn new(idle_time_max: Duration, position: Position, now: Duration) -> IdleTimeout {
        IdleTimeout { idle_time_max, furthest: position, advanced_at: now }
    }

    /// Takes the member's position. True if it has not advanced for too long.
    pub fn has_expired(&mut self, position: Position, now: Duration) -> bool {
        if position > self.furthest {
            self.furthest = position;
            self.advanced_at = now;
        }
        now >= self.advanced_at + self.idle_time_max
    }
}

fn left(progress: CatchUpProgress) -> u64 {
    progress.total.saturating_sub(progress.done)
}

#[cfg(test)]
mod tests {
    use super::CatchUpStage::{Index, Replay, Transfer};
    use super::*;

    #[test]
    fn a_request_waits_while_the_member_gets_further_than_before() {
        let at = |index, stage, done| Position::new(index, Some(progress(stage, done, 100)));
        let mut timeout =
            IdleTimeout::new(Duration::from_secs(60), Position::new(3, None), Duration::ZERO);
        let table = [
            (100, at(3, Transfer, 90), false),
            (200, at(3, Index, 5), false),
            (300, Position::new(70, None), false),
            (400, at(70, Transfer, 50), false),
            (459, at(70, Transfer, 10), false),
            (460, at(70, Transfer, 50), true),
        ];
        for (second, position, has_expired) in table {
            assert_eq!(
                timeout.has_expired(position, Duration::from_secs(second)),
                has_expired,
                "at {second} s"
            );
        }
    }

    #[test]
    fn the_estimate_follows_the_rate_of_the_current_stage() {
        // The transfer resumes after 400 bytes.
        let mut tracker = Tracker::new(progress(Transfer, 400, 1000), Duration::ZERO);
        let table = [
            (1, progress(Transfer, 400, 1000), 1, None),
            (10, progress(Transfer, 600, 1000), 0, Some(20)),
            (20, progress(Transfer, 600, 1000), 10, Some(40)),
            (30, progress(Index, 0, 0), 0, None),
            (40, progress(Index, 0, 90), 0, None),
            (50, progress(Index, 30, 90), 0, Some(20)),
            (60, progress(Replay, 0, 100), 0, None),
            (70, progress(Replay, 50, 170), 0, None),
            (80, progress(Replay, 150, 200), 0, Some(20)),
        ];
        for (second, progress, idle_seconds, seconds_left) in table {
            let now = Duration::from_secs(second);
            tracker.record(progress, now);
            let expected =
                CatchUp { member_id: 7, progress: Some(progress), idle_seconds, seconds_left };
            assert_eq!(tracker.to_proto(MemberId(7), now), expected, "at {second} s");
        }
    }
}
