//! State shared by the log's three handles.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::entry_index::{EntryIndex, SegmentFile};
use crate::errors::Failure;
use crate::log_state::LogState;
use crate::queue::{Queue, Unit};
use crate::read_request::ReadRequest;
use crate::rotation::Rotation;
use crate::space::Space;
use crate::tail::Tail;
use crate::terms::Terms;
use crate::{Options, WalStats};

/// Wakes a worker thread that has something to do.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The data shared by [`crate::Log`], [`crate::Writer`] and [`crate::Reader`].
pub struct Shared {
    pub options: Options,
    /// Locked only for a few memory operations at a time, never during disk I/O.
    state: Mutex<State>,
    wakes: RwLock<Wakes>,
}

#[derive(Default)]
struct Wakes {
    writer: Option<Wake>,
    reader: Option<Wake>,
}

/// The log's state in memory.
///
/// - `log_state`, `terms` and `tail` include everything submitted; `entry_index` only what is synced.
/// - Every entry from index `durable_end` on is in `tail`.
#[derive(Default)]
pub struct State {
    pub log_state: LogState,
    pub terms: Terms,
    pub tail: Tail,
    pub entry_index: EntryIndex,
    /// One more than the index of the last entry known to be synced.
    pub durable_end: u64,
    /// For each truncation not yet synced, one more than the index of the last entry it keeps.
    pub truncating: VecDeque<u64>,
    pub queue: Queue,
    pub reads: VecDeque<ReadRequest>,
    /// Segments that are no longer needed but whose files still exist, oldest first.
    pub retired: VecDeque<SegmentFile>,
    /// True when there is no disk space for another segment.
    pub is_full: bool,
    /// True while a batch waits for disk space: see [`crate::Writer`].
    pub is_blocked: bool,
    /// The space left in existing segments.
    pub space: Space,
    pub rotation: Rotation,
    pub failure: Option<Failure>,
    /// Running counters. The fields that describe the current state are filled in by [`crate::Log::stats`].
    pub counted: WalStats,
}

impl State {
    /// True when the disk lacks space for another segment or for the next batch.
    pub fn lacks_space(&self) -> bool {
        self.is_full || self.is_blocked
    }
}

impl Shared {
    pub fn new(options: Options, state: State) -> Shared {
        Shared { options, state: Mutex::new(state), wakes: RwLock::default() }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn set_wakes(&self, writer: Wake, reader: Wake) {
        *self.wakes.write() = Wakes { writer: Some(writer), reader: Some(reader) };
    }

    pub fn wake_writer(&self) {
        notify(self.wakes.read().writer.clone());
    }

    pub fn wake_reader(&self) {
        notify(self.wakes.read().reader.clone());
    }

    /// Stops the log for good and reports the failure to `units`, then to everything in the queue.
    pub fn fail(&self, failure: Failure, units: Vec<Unit>) -> io::Error {
        let (failure, queued) = {
            let mut state = self.lock();
            let failure = state.failure.get_or_insert(failure).clone();
            (failure, state.queue.take_all())
        };
        for unit in units.into_iter().chain(queued) {
            if let Some(done) = unit.done {
                done(Err(failure.error()));
            }
        }
        failure.error()
    }
}

/// Calls the wake without holding the lock, so that it may itself call `set_wakes`.
fn notify(wake: Option<Wake>) {
    if let Some(wake) = wake {
        wake();
    }
}
