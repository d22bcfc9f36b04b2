//! Requests of a store and its readers to the maintainer, which takes them at its next step.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::maintainer::{Core, Worker};

/// The requests that the maintainer has not completed yet.
#[derive(Default)]
pub(crate) struct Requests {
    /// The maintainer's part of an adopted store.
    pub adopted: Mutex<Option<Core>>,
    /// The maintainer, for forks.
    pub worker: Mutex<Weak<Mutex<Worker>>>,
    /// The last defragmentation that was requested.
    defragmentation: Mutex<Weak<Mutex<DefragmentationStatus>>>,
    /// It keeps the tombstones of later revisions.
    tombstone_revision_max: AtomicI64,
    /// The last value set by [`Requests::hurry`].
    is_hurried: AtomicBool,
    /// The number of existing [`UnpausedMaintenance`] values.
    hurry_count: AtomicUsize,
    /// Changes after this revision are not dropped, even if they are compacted.
    pub held_after: Mutex<Option<i64>>,
}

impl Requests {
    /// True when maintenance should run without pauses.
    pub fn is_hurried(&self) -> bool {
        self.is_hurried.load(Ordering::Relaxed) || self.hurry_count.load(Ordering::Relaxed) > 0
    }

    /// Turns maintenance without pauses on or off. Returns true if that was a change.
    pub fn hurry(&self, is_hurried: bool) -> bool {
        self.is_hurried.swap(is_hurried, Ordering::Relaxed) != is_hurried
    }

    /// The last revision whose tombstones the running defragmentation erases.
    pub fn tombstone_revision_max(&self) -> i64 {
        self.tombstone_revision_max.load(Ordering::Relaxed)
    }

    /// Requests a defragmentation, or joins the running one.
    pub fn defragment(&self, tombstone_revision_max: i64) -> Defragmentation {
        let mut last = self.defragmentation.lock();
        let running = last.upgrade().map(Defragmentation).filter(Defragmentation::is_running);
        running.unwrap_or_else(|| {
            self.tombstone_revision_max.store(tombstone_revision_max, Ordering::Relaxed);
            let status = DefragmentationStatus::Running { done_bytes: 0, total_bytes: 0 };
            let status = Arc::new(Mutex::new(status));
            *last = Arc::downgrade(&status);
            Defragmentation(status)
        })
    }

    /// The running defragmentation, if somebody still waits for it.
    pub fn defragmentation(&self) -> Option<Defragmentation> {
        let last = self.defragmentation.lock().upgrade();
        last.map(Defragmentation).filter(Defragmentation::is_running)
    }
}

/// The progress of a defragmentation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DefragmentationStatus {
    /// Segments are being rewritten.
    Running {
        /// The bytes written so far.
        done_bytes: u64,
        /// The bytes to write in all; 0 until that is known.
        total_bytes: u64,
    },
    /// All segments with superfluous changes are replaced, except those with a missing record.
    Done,
    /// The disk has too little free space for the next segment.
    NoSpace {
        /// The free space that the segment needs, with the reserve.
        needed_bytes: u64,
        /// The free space of the disk.
        available_bytes: u64,
    },
}

/// A request to rewrite every segment that has superfluous changes, or may have traces of them, one at a time. Dropping it
/// cancels the rest.
#[derive(Debug)]
pub struct Defragmentation(Arc<Mutex<DefragmentationStatus>>);

impl Defragmentation {
    /// The progress so far.
    pub fn status(&self) -> DefragmentationStatus {
        *self.0.lock()
    }

    fn is_running(&self) -> bool {
        matches!(self.status(), DefragmentationStatus::Running { .. })
    }

    pub(super) fn end(&self, status: DefragmentationStatus) {
        *self.0.lock() = status;
    }

    /// Counts bytes as written.
    pub(super) fn advance(&self, bytes: u64) {
        if let DefragmentationStatus::Running { done_bytes, total_bytes } = &mut *self.0.lock() {
            *done_bytes += bytes;
            *total_bytes = (*total_bytes).max(*done_bytes);
        }
    }

    /// Sets the bytes that are still to be written.
    pub(super) fn set_left(&self, bytes: u64) {
        if let DefragmentationStatus::Running { done_bytes, total_bytes } = &mut *self.0.lock() {
            *total_bytes = *done_bytes + bytes;
        }
    }

    /// True if both are the same request.
    pub(super) fn is(&self, other: &Weak<Mutex<DefragmentationStatus>>) -> bool {
        Arc::as_ptr(&self.0) == other.as_ptr()
    }

    pub(super) fn downgrade(&self) -> Weak<Mutex<DefragmentationStatus>> {
        Arc::downgrade(&self.0)
    }
}

/// Makes maintenance run without pauses until this value is dropped.
pub struct UnpausedMaintenance {
    requests: Arc<Requests>,
}

impl UnpausedMaintenance {
    pub(crate) fn new(requests: Arc<Requests>) -> UnpausedMaintenance {
        requests.hurry_count.fetch_add(1, Ordering::Relaxed);
        UnpausedMaintenance { requests }
    }
}

impl Drop for UnpausedMaintenance {
    fn drop(&mut self) {
        self.requests.hurry_count.fetch_sub(1, Ordering::Relaxed);
    }
}
