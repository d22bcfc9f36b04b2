//! The data shared by the store, its readers and its maintainer.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{Condvar, Mutex};

use crate::compaction::CompactionLog;
use crate::config::Config;
use crate::sealed::SealRequest;
use crate::state::State;
use crate::writer::Writer;

/// The storage engine: the state that the writer, the readers and the maintainer of one store share. Installing a
/// snapshot replaces the engine.
pub(crate) struct Engine {
    pub config: Config,
    state: ArcSwap<State>,
    /// Held while the state is replaced, which only assembles a few pointers. Readers never take this lock.
    update: Mutex<()>,
    pub writer: WriterSlot,
    /// The seal that the maintainer has not taken yet.
    pub seal_request: Mutex<Option<SealRequest>>,
    pub compactions: Mutex<CompactionLog>,
    /// The newest compaction revision that the maintainer is done with.
    pub reclaimed_revision: AtomicI64,
    /// The compaction revision of the last sweep that has ended.
    pub swept_revision: AtomicI64,
    /// True when the last write of a segment failed on a full disk.
    pub lacks_space: AtomicBool,
    /// True once the store is discarded for a snapshot, and once the maintainer has ended its work on it.
    pub is_discarded: AtomicBool,
    pub is_halted: AtomicBool,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").finish_non_exhaustive()
    }
}

impl Engine {
    pub fn new(config: Config, state: State, writer: Writer) -> Engine {
        Engine {
            config,
            state: ArcSwap::from_pointee(state),
            update: Mutex::new(()),
            writer: WriterSlot::new(writer),
            seal_request: Mutex::new(None),
            compactions: Mutex::default(),
            reclaimed_revision: AtomicI64::new(-1),
            swept_revision: AtomicI64::new(-1),
            lacks_space: AtomicBool::new(false),
            is_discarded: AtomicBool::new(false),
            is_halted: AtomicBool::new(false),
        }
    }

    /// The currently published state.
    pub fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    /// Publishes the state that `change` derives from the current one.
    pub fn update(&self, change: impl FnOnce(&State) -> State) -> Arc<State> {
        let guard = self.update.lock();
        let before = self.state.load_full();
        let after = Arc::new(change(&before));
        let replaced = self.state.swap(after.clone());
        drop(guard);
        // Free the old state's data after releasing the lock.
        drop((before, replaced));
        after
    }
}

/// Holds the writer between batches. The store takes the writer for a batch, and the maintainer takes it for a bounded
/// step, which is the only time that a batch may have to wait for it.
#[derive(Debug)]
pub(crate) struct WriterSlot {
    parked: Mutex<Option<Box<Writer>>>,
    returned: Condvar,
    /// True after the maintainer needed the writer while a batch had it.
    is_requested: AtomicBool,
}

impl WriterSlot {
    fn new(writer: Writer) -> WriterSlot {
        WriterSlot {
            parked: Mutex::new(Some(Box::new(writer))),
            returned: Condvar::new(),
            is_requested: AtomicBool::new(false),
        }
    }

    /// Takes the writer, and blocks until it is available.
    pub fn take(&self) -> Box<Writer> {
        let mut parked = self.parked.lock();
        loop {
            match parked.take() {
                Some(writer) => return writer,
                None => self.returned.wait(&mut parked),
            }
        }
    }

    /// Takes the writer if it is available. Otherwise [`WriterSlot::put_back`] reports that it was requested.
    pub fn try_take(&self) -> Option<Box<Writer>> {
        let mut parked = self.parked.lock();
        if parked.is_none() {
            self.is_requested.store(true, Ordering::Release);
        }
        parked.take()
    }

    /// Returns the writer. The result is true if the maintainer needed it in the meantime.
    pub fn put_back(&self, writer: Box<Writer>) -> bool {
        assert!(!writer.has_pending(), "the writer is returned with unpublished changes");
        *self.parked.lock() = Some(writer);
        self.returned.notify_one();
        self.is_requested.swap(false, Ordering::AcqRel)
    }
}
