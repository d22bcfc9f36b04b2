//! Counts the bytes of both passes of a restore, for a progress bar.

use std::cell::Cell;
use std::sync::Arc;

/// Is told the bytes that a restore has downloaded, and those that it downloads in all.
pub type Progress = Arc<dyn Fn(u64, u64) + Send + Sync>;

pub(super) struct Meter {
    progress: Progress,
    done_bytes: Cell<u64>,
    total_bytes: Cell<u64>,
}

impl Meter {
    pub(super) fn new(progress: Progress) -> Meter {
        Meter { progress, done_bytes: Cell::new(0), total_bytes: Cell::new(0) }
    }

    /// The first pass begins with objects of this size, and the second pass will read them again.
    pub(super) fn begin_first_pass(&self, bytes: u64) {
        self.total_bytes.set(self.done_bytes.get() + 2 * bytes);
    }

    pub(super) fn begin_second_pass(&self, bytes: u64) {
        self.total_bytes.set(self.done_bytes.get() + bytes);
    }

    pub(super) fn count(&self, bytes: u64) {
        self.done_bytes.update(|done| done + bytes);
        (self.progress)(self.done_bytes.get(), self.total_bytes.get().max(self.done_bytes.get()));
    }
}
