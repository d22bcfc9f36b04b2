//! The pause of a candidate whose votes reach the record, but are not answered in time.
//!
//! Each such vote raises the term in the record without winning an election. So without a pause, no other candidate might ever win.
//! A vote that the location refuses does not count. The candidate checks the location during the pause, and a check that is answered
//! in time ends it.

use std::time::Duration;

/// The number of unanswered votes after which a candidate pauses.
const PROMPT_VOTES: u32 = 3;

/// The pause begins at one election timeout, and doubles at most this often.
const DOUBLINGS_MAX: u32 = 6;

/// The votes that this member has written since its last write that was answered in time.
#[derive(Default)]
pub(super) struct VoteBackoff {
    unanswered_count: u32,
    /// The term of the last vote that was counted.
    counted_term: u64,
    paused_until: Duration,
}

impl VoteBackoff {
    /// True while this member must ask for no vote.
    pub(super) fn is_paused(&self, now: Duration) -> bool {
        now < self.paused_until
    }

    /// Counts a vote of this member that the record has, once for each term.
    pub(super) fn count(&mut self, term: u64, now: Duration, election_timeout: Duration) {
        if term <= self.counted_term {
            return;
        }
        self.counted_term = term;
        self.unanswered_count += 1;
        if let Some(doublings) = self.unanswered_count.checked_sub(PROMPT_VOTES) {
            self.paused_until = now + election_timeout * (1 << doublings.min(DOUBLINGS_MAX));
        }
    }

    /// Ends the pause, because a write was answered in time.
    pub(super) fn reset(&mut self) {
        *self = VoteBackoff { counted_term: self.counted_term, ..VoteBackoff::default() };
    }
}
