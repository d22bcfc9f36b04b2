//! Measures how a voter takes a leader's entries.

use std::time::Duration;

/// A voter's progress. A round ends when it has all entries that the leader had at the round's start (Raft thesis 4.2.1).
#[derive(Clone, Copy, Default)]
pub(super) struct Pace {
    /// The time since it last took entries, or had nothing to do.
    pub(super) stall: Duration,
    /// The longer of the last two rounds, if one has just ended. A single round may be short by chance.
    pub(super) round_time: Option<Duration>,
    matched: Option<u64>,
    moved_at: Duration,
    previous_round_time: Option<Duration>,
    round_end: u64,
    round_started_at: Duration,
}

impl Pace {
    pub(super) fn new(last_index: u64, now: Duration) -> Pace {
        Pace { moved_at: now, round_end: last_index, round_started_at: now, ..Pace::default() }
    }

    /// `matched` is None while the voter does not confirm its leader.
    pub(super) fn record(&mut self, matched: Option<u64>, last_index: u64, now: Duration) {
        if matched >= Some(last_index) || matched > self.matched {
            self.moved_at = now;
        }
        self.matched = matched.or(self.matched);
        self.stall = now.saturating_sub(self.moved_at);
        self.round_time = None;
        if matched >= Some(self.round_end) {
            let time = now.saturating_sub(self.round_started_at);
            self.round_time =
                self.previous_round_time.replace(time).map(|previous| previous.max(time));
            self.round_end = last_index;
            self.round_started_at = now;
        }
    }
}
