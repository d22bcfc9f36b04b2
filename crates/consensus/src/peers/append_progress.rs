//! The progress of a long append on the link to one peer, in either direction.
//!
//! While an append crosses a narrow link, no log index moves for seconds, and other messages are delayed. So whatever judges a
//! member by its indexes or by its silence must also count the parts of that append.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::environment::Clock;

/// The times at which parts of an append have crossed a link.
pub(crate) struct AppendProgress {
    clock: Arc<Clock>,
    /// The first part since entries last arrived in full. An append that is sent again keeps this time.
    first_part_at: Mutex<Option<Duration>>,
    last_part_at: Mutex<Option<Duration>>,
}

impl AppendProgress {
    pub(super) fn new(clock: Arc<Clock>) -> AppendProgress {
        AppendProgress { clock, first_part_at: Mutex::new(None), last_part_at: Mutex::new(None) }
    }

    /// Records that a further part of an append has arrived.
    pub(crate) fn record_part(&self) {
        let now = self.clock.now();
        self.first_part_at.lock().get_or_insert(now);
        *self.last_part_at.lock() = Some(now);
    }

    /// Records that an append with entries has arrived in full.
    pub(crate) fn record_completion(&self) {
        *self.first_part_at.lock() = None;
    }

    /// The time since the last part of any append. `Duration::MAX` if there was none.
    pub(crate) fn time_since_part(&self) -> Duration {
        self.last_part_at.lock().map_or(Duration::MAX, |at| self.clock.now().saturating_sub(at))
    }

    /// The time that the incomplete append has taken so far. Zero if there is none.
    pub(crate) fn transfer_time(&self) -> Duration {
        self.first_part_at.lock().map_or(Duration::ZERO, |at| self.clock.now().saturating_sub(at))
    }
}
