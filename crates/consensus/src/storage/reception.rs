//! The progress of the snapshot that this member receives. The worker records it, and the acknowledgements carry it.

use std::sync::Arc;

use kvorum_policy::catch_up::Tracker;
use kvorum_proto::peer::CatchUpProgress;
use parking_lot::Mutex;

use crate::environment::Clock;

/// Clones share the progress.
#[derive(Clone)]
pub(crate) struct Reception {
    clock: Arc<Clock>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_active: bool,
    /// None until the snapshot is accepted.
    tracker: Option<Tracker>,
}

/// Ends the reception when it is dropped.
pub(crate) struct ActiveReception<'a>(&'a Reception);

impl Reception {
    pub(super) fn new(clock: Arc<Clock>) -> Reception {
        Reception { clock, state: Arc::default() }
    }

    /// Begins a reception. The caller has the lock that lets in one transfer at a time.
    pub(crate) fn begin(&self) -> ActiveReception<'_> {
        self.state.lock().is_active = true;
        ActiveReception(self)
    }

    pub(super) fn record(&self, progress: CatchUpProgress) {
        let now = self.clock.now();
        let mut state = self.state.lock();
        if state.is_active {
            state.tracker.get_or_insert(Tracker::new(progress, now)).record(progress, now);
        }
    }

    pub(crate) fn tracker(&self) -> Option<Tracker> {
        self.state.lock().tracker
    }

    pub(crate) fn progress(&self) -> Option<CatchUpProgress> {
        self.tracker().map(|tracker| tracker.progress())
    }
}

impl Drop for ActiveReception<'_> {
    fn drop(&mut self) {
        *self.0.state.lock() = State::default();
    }
}
