//! A leader's entry in the window of entries in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Proposals;

/// Counts an entry in the [`Window`](super::window::Window) until it is dropped.
pub(crate) struct Slot {
    proposals: Arc<Proposals>,
    bytes: usize,
    is_synced: AtomicBool,
}

impl Slot {
    pub(crate) fn take(proposals: Arc<Proposals>, bytes: usize) -> Slot {
        proposals.update(|queue, _| queue.window.add_unsynced(bytes));
        Slot { proposals, bytes, is_synced: AtomicBool::new(false) }
    }

    /// Records that the leader's own log has synced the entry.
    pub(crate) fn synced(&self) {
        if !self.is_synced.swap(true, Ordering::Relaxed) {
            self.proposals.update(|queue, _| queue.window.synced());
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if *self.is_synced.get_mut() {
            self.proposals.update(|queue, _| queue.window.remove(self.bytes));
        } else {
            self.proposals.update(|queue, _| queue.window.remove_unsynced(self.bytes));
        }
    }
}
