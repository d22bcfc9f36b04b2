//! Time marks: the leader labels the first entry of each second with its wall clock.
//!
//! The state machine gives each change the second of the last mark in its term, so all members agree on the time of every
//! revision. A mark never makes an entry of its own: an idle cluster writes none.
//!
//! A leader whose clock is not trusted (`health::clocks`) marks its entries with [`NO_TIME`].

use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{info, warn};

use super::Writer;
use crate::environment::Environment;

/// The mark of changes whose time is not known.
const NO_TIME: u64 = 0;

/// Decides which entries of this leader carry a mark. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct TimeMarker(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The term, and the second on this member's clock, of the last mark that went to the log.
    last: Option<(u64, u64)>,
    /// The term in which the clock was last found to be wrong. `None` once it is right again.
    skewed_in: Option<u64>,
}

impl TimeMarker {
    /// Makes the next entry carry a mark, because the one with the last mark has not reached the log.
    pub(super) fn repeat(&self) {
        self.0.lock().last = None;
    }
}

impl<E: Environment> Writer<E> {
    fn warn_of_setback(&self, second: u64) {
        if let Some(ahead_seconds) = self.health.behind_newest_change(second)
            && let Some(suppressed) = self.raft.may_warn("clock went back")
        {
            warn!(
                ahead_seconds,
                suppressed,
                "the clock is over a minute behind the newest change: times that history now has twice cannot be read; check \
                 the clock"
            );
        }
    }

    /// The mark for the next entry in `term`, if it needs one. Most entries cost one reading of the clock.
    pub(super) fn time_mark(&self, marker: &TimeMarker, term: u64) -> Option<u64> {
        let second = self.health.clocks.own()?;
        let mut state = marker.0.lock();
        // A mark holds only within its term, so a new term needs one even in the same second.
        if state.last.replace((term, second)) == Some((term, second)) {
            return None;
        }
        let Some(ahead_seconds) = self.health.clock_skew(second) else {
            if state.skewed_in.take() == Some(term) {
                info!("the clock is believed again: changes get a time");
            }
            self.warn_of_setback(second);
            return Some(second);
        };
        if state.skewed_in.replace(term) != Some(term) {
            warn!(
                member = %self.raft.id,
                ahead_seconds,
                "the leader's clock is over a minute from the other members', or behind the whole history: changes get no time; \
                 set the clocks"
            );
        }
        // Without a mark, the changes would inherit the second of the previous one.
        Some(NO_TIME)
    }
}
