//! Counts how the applier performs, for the metrics of the server.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The time from which on applying an entry counts as slow, as with etcd's requests.
const SLOW_TIME: Duration = Duration::from_millis(100);

/// Statistics about applying entries.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ApplyStats {
    /// The number of entries that took longer than 100 ms to apply, since the member was started.
    pub slow_entries: u64,
    /// True while a snapshot is replacing the state.
    pub is_installing: bool,
}

/// The counters behind [`ApplyStats`].
#[derive(Default)]
pub(crate) struct ApplyCounters {
    slow_entries: AtomicU64,
    is_installing: AtomicBool,
}

impl ApplyCounters {
    /// Counts an entry by the time that it took to apply.
    pub(crate) fn applied(&self, took: Duration) {
        if took > SLOW_TIME {
            self.slow_entries.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sets whether a snapshot is replacing the state.
    pub(crate) fn set_installing(&self, is_installing: bool) {
        self.is_installing.store(is_installing, Ordering::Relaxed);
    }

    pub(crate) fn read(&self) -> ApplyStats {
        ApplyStats {
            slow_entries: self.slow_entries.load(Ordering::Relaxed),
            is_installing: self.is_installing.load(Ordering::Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_slow_above_100_ms() {
        let counters = ApplyCounters::default();
        for millis in [0, 99, 100, 101, 5_000] {
            counters.applied(Duration::from_millis(millis));
        }
        assert_eq!(counters.read(), ApplyStats { slow_entries: 2, is_installing: false });
    }
}
