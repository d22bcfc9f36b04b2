//! The background work of a store, done in bounded steps.
//!
//! | task | does | waits for |
//! |---|---|---|
//! | write-behind | appends published changes to the open segment, and seals it | a batch, a lull or a request |
//! | inspect | decides how a corrupt record can be repaired | a read that failed |
//! | sweep | marks the changes made superfluous by a compaction, and [hashes](hashing) it; removes deleted keys from the index | write-behind |
//! | rewrite | replaces segments that are a quarter dead, small or corrupt; drops dead ones unread | the sweep |
//!
//! The maintainer deletes no file. A replaced segment goes when no manifest and no view holds it: see
//! [`SegmentDirectory`]. Rewrites wait while too many of them are left, which bounds the disk space.
//!
//! Write-behind gets every other turn. The other tasks pause after each step, for longer than the step took. There may be
//! gigabytes to rewrite, usually nobody waits for that, and clients need the same cores and disk. When something does
//! wait, the pauses can be [turned off](crate::StoreReader::hurry_maintenance).
//!
//! No data is lost when the disk is full: changes that are not in a segment yet stay in the tail.

mod erasure;
mod hashing;
mod inspect;
mod passes;
mod plan;
mod requests;
mod rewrite;
mod sweep;
mod write_behind;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;

use crate::change::disk_bytes_max;
use crate::engine::Engine;
use crate::error::{FileError, StoreError};
use crate::garbage::Garbage;
use crate::hash::HashResult;
use crate::maintainer::hashing::Hashing;
use crate::maintainer::passes::Passes;
use crate::maintainer::plan::Planner;
use crate::maintainer::rewrite::Rewrite;
use crate::maintainer::sweep::Sweep;
use crate::sealed::{SealRequest, Sealed};
use crate::segment::{Compressor, SegmentDirectory, SegmentSet, SegmentWriter};
use crate::state::{Content, State};

pub(crate) use crate::maintainer::requests::Requests;
pub use crate::maintainer::requests::{
    Defragmentation, DefragmentationStatus, UnpausedMaintenance,
};

/// The longest pause after a step. A step can appear very long if the host was suspended during it.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Does the background work of a store. See [`Maintainer::step`].
#[derive(Debug)]
pub struct Maintainer {
    /// Locked for each step. Only a [fork](crate::Fork) takes the lock too.
    worker: Arc<Mutex<Worker>>,
}

/// The state of a maintainer.
pub(crate) struct Worker {
    requests: Arc<Requests>,
    core: Core,
    failed: Option<StoreError>,
    reserve_bytes: u64,
    floor_bytes: u64,
}

/// A state without tail and open segment, with what its maintainer knows about it.
pub(crate) struct ForkState {
    pub sealed: Sealed,
    pub state: Arc<State>,
    pub garbage: Garbage,
    pub progress: SweepProgress,
}

/// How far a maintainer has swept, and what it has hashed.
#[derive(Clone)]
pub(crate) struct SweepProgress {
    sweep: Sweep,
    hashing: Hashing,
    hashes: Vec<HashResult>,
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("failed", &self.failed).finish_non_exhaustive()
    }
}

/// The result of one step.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Maintained {
    /// True when there is nothing to do until the store's wake callback is called, or time passes.
    pub idle: bool,
    /// Set when the maintainer is idle only for this time, because all tasks except write-behind pause between steps.
    pub pause: Option<Duration>,
    /// True when a rewrite waits for replaced segments to be deleted. New manifests would let them go.
    pub is_held_back: bool,
    /// True when the maintainer is idle because the disk is full. Call `step` again once there is free space.
    pub lacks_space: bool,
    /// The number of changes written.
    pub written_count: usize,
}

impl Maintainer {
    pub(crate) fn new(requests: Arc<Requests>, core: Core) -> Maintainer {
        let worker = Arc::new(Mutex::new(Worker {
            requests: requests.clone(),
            core,
            failed: None,
            reserve_bytes: 0,
            floor_bytes: 0,
        }));
        *requests.worker.lock() = Arc::downgrade(&worker);
        Maintainer { worker }
    }

    pub(crate) fn into_core(self) -> Core {
        let worker =
            Arc::into_inner(self.worker).expect("nobody forks a store that is being adopted");
        worker.into_inner().core
    }

    /// Sets the free disk space that rewrites leave.
    pub fn set_reserve_bytes(&mut self, bytes: u64) {
        self.worker.lock().reserve_bytes = bytes;
    }

    /// Sets the free disk space below which no batch is written, as if the disk were full.
    pub fn set_floor_bytes(&mut self, bytes: u64) {
        self.worker.lock().floor_bytes = bytes;
    }

    /// The most disk space that it takes to seal what has been published.
    pub fn owed_bytes(&self) -> u64 {
        let core = &self.worker.lock().core;
        core.owed_bytes(&core.engine.state())
    }

    /// The disk space that comes back without a compaction: replaced segments, and the file of the running rewrite.
    pub fn reclaimable_bytes(&self) -> u64 {
        let core = &self.worker.lock().core;
        core.directory.retired_bytes() + core.rewrite.as_ref().map_or(0, Rewrite::bytes)
    }

    /// Does one bounded step, which writes at most one batch. `now` is the time of the monotonic clock that
    /// [`SegmentDirectory::remove_unused`] gets.
    ///
    /// After an error every further step returns the same error. A full disk is not an error.
    pub fn step(&mut self, now: Duration) -> Result<Maintained, StoreError> {
        self.worker.lock().run(|core, requests| {
            core.is_hurried = requests.is_hurried();
            core.step(now, requests)
        })
    }

    /// Looks at corrupt records as a step does, and writes nothing.
    pub fn inspect(&mut self) -> Result<Maintained, StoreError> {
        let mut worker = self.worker.lock();
        let lacks_space = worker.core.engine.lacks_space.load(Ordering::Relaxed);
        let inspected = worker.run(|core, _| {
            let state = core.begin_step();
            Ok(Maintained { idle: !core.inspect(&state), ..Maintained::default() })
        });
        worker.core.engine.lacks_space.store(lacks_space, Ordering::Relaxed);
        inspected
    }

    /// Writes behind all published changes, and completes a requested seal. It does nothing else.
    pub fn flush(&mut self) -> Result<Maintained, StoreError> {
        self.worker.lock().run(|core, _| core.flush())
    }
}

impl Worker {
    /// Seals all published changes. None if that fails, or if more were published meanwhile.
    pub fn fork(&mut self) -> Option<ForkState> {
        let mut forked = None;
        let sealing = self.run(|core, _| {
            let done = core.flush()?;
            core.seal_open()?;
            core.directory.sync()?;
            forked = core.fork();
            Ok(done)
        });
        sealing.ok().and(forked)
    }

    fn run(
        &mut self,
        work: impl FnOnce(&mut Core, &Requests) -> Result<Maintained, FileError>,
    ) -> Result<Maintained, StoreError> {
        if let Some(core) = self.requests.adopted.lock().take() {
            self.core = Core { now: self.core.now, ..core };
            self.failed = None;
        }
        if let Some(failed) = &self.failed {
            return Err(failed.clone());
        }
        if self.core.engine.is_discarded.load(Ordering::Acquire) {
            self.core.halt();
            return Ok(Maintained { idle: true, ..Maintained::default() });
        }
        self.core.reserve_bytes = self.reserve_bytes;
        self.core.floor_bytes = self.floor_bytes;
        let result = work(&mut self.core, &self.requests);
        let lacks_space = result.as_ref().is_err_and(FileError::is_out_of_space);
        self.core.engine.lacks_space.store(lacks_space, Ordering::Relaxed);
        if lacks_space {
            // Its file takes up the space that write-behind needs.
            self.core.abandon_rewrite();
            return Ok(Maintained { idle: true, lacks_space, ..Maintained::default() });
        }
        result.map_err(|error| self.failed.insert(StoreError(error)).clone())
    }
}

/// The maintainer's data about one engine.
pub(crate) struct Core {
    engine: Arc<Engine>,
    directory: SegmentDirectory,
    /// The writer of the open segment.
    open: Option<SegmentWriter>,
    compressor: Compressor,
    seal_request: Option<SealRequest>,
    garbage: Garbage,
    sweep: Sweep,
    hashing: Hashing,
    planner: Planner,
    passes: Passes,
    rewrite: Option<Rewrite>,
    /// True once the directory knows that these segments are the current ones.
    is_running: bool,
    /// True when tasks do not pause.
    is_hurried: bool,
    reserve_bytes: u64,
    floor_bytes: u64,
    /// True when write-behind worked last, and the time at which it did.
    has_written: bool,
    written_at: Duration,
    /// The start of the last step, if a pause must follow it.
    pauses_after: Option<Duration>,
    resumes_at: Duration,
    /// The time of the last step in which the sweep marked changes.
    swept_at: Option<Duration>,
    now: Duration,
}

impl Core {
    /// `progress` is None if `garbage` has all changes that the state's compaction has made superfluous.
    pub fn new(engine: Arc<Engine>, garbage: Garbage, progress: Option<SweepProgress>) -> Core {
        let state = engine.state();
        let SweepProgress { sweep, hashing, hashes } = progress.unwrap_or_else(|| SweepProgress {
            sweep: Sweep::new(&state),
            hashing: Hashing::default(),
            hashes: Vec::new(),
        });
        engine.compactions.lock().inherit(hashes);
        engine.swept_revision.store(sweep.swept_revision(), Ordering::Release);
        let newest = state.content.segments.iter().next_back();
        let dictionary = newest.and_then(|segment| Some(segment.dictionary.clone()?.1));
        Core {
            directory: state.content.source.directory.clone(),
            open: None,
            compressor: Compressor::new(&engine.config, dictionary),
            seal_request: None,
            garbage,
            sweep,
            hashing,
            planner: Planner::default(),
            passes: Passes::default(),
            rewrite: None,
            is_running: false,
            is_hurried: false,
            reserve_bytes: 0,
            floor_bytes: 0,
            has_written: false,
            written_at: Duration::ZERO,
            pauses_after: None,
            resumes_at: Duration::ZERO,
            swept_at: None,
            now: Duration::ZERO,
            engine,
        }
    }

    /// Returns the state on which a step works. It is loaded before the seal request is taken, so if it has anything that
    /// was published after a request, the step sees that request too.
    fn begin_step(&mut self) -> Arc<State> {
        let state = self.engine.state();
        if let Some(request) = self.engine.seal_request.lock().take() {
            self.seal_request = Some(request);
        }
        if !std::mem::replace(&mut self.is_running, true) {
            self.directory.set_current(state.content.segments.files(), self.now);
        }
        // A request may in turn be newer than that state.
        if self.seal_request.is_some() { self.engine.state() } else { state }
    }

    fn step(&mut self, now: Duration, requests: &Requests) -> Result<Maintained, FileError> {
        self.now = self.now.max(now);
        if let Some(begun) = self.pauses_after.take() {
            let took = self.now.saturating_sub(begun);
            let rest = took.saturating_mul(self.engine.config.maintenance_rest);
            self.resumes_at = self.now + rest.min(PAUSE_MAX);
        }
        let state = self.begin_step();
        let mut done = Maintained::default();
        if self.inspect(&state) {
            return Ok(done);
        }
        // Nothing may be dropped before a requested seal: its state may precede a compaction.
        let writes_first = !std::mem::take(&mut self.has_written) || self.seal_request.is_some();
        if writes_first && self.write_behind(&state, false, &mut done)? {
            return Ok(done);
        }
        let pause = self.pause();
        if pause.is_none() && self.reclaim(&state, requests, &mut done)? {
            self.pauses_after = Some(self.now);
            return Ok(done);
        }
        if !writes_first && self.write_behind(&state, false, &mut done)? {
            return Ok(done);
        }
        Ok(Maintained { idle: true, pause, ..done })
    }

    fn flush(&mut self) -> Result<Maintained, FileError> {
        let mut done = Maintained { idle: true, ..Maintained::default() };
        loop {
            let state = self.begin_step();
            if !self.write_behind(&state, true, &mut done)? {
                return Ok(done);
            }
        }
    }

    /// The open segment must be sealed. None if the tail has changes.
    fn fork(&self) -> Option<ForkState> {
        let state = self.engine.state();
        let Content { source, segments, tail } = state.content.clone();
        (tail.start() == tail.end()).then(|| ForkState {
            sealed: Sealed::new(source, segments, state.revisions(), tail.end()),
            state,
            garbage: self.garbage.clone(),
            progress: SweepProgress {
                sweep: self.sweep.clone(),
                hashing: self.hashing.clone(),
                hashes: self.engine.compactions.lock().hashes(),
            },
        })
    }

    /// Does a step of a rewrite or of a sweep. Neither runs during the other. Returns false if there is nothing to do.
    fn reclaim(
        &mut self,
        state: &State,
        requests: &Requests,
        done: &mut Maintained,
    ) -> Result<bool, FileError> {
        if self.rewrite.is_some() {
            if let Err(error) = self.continue_rewrite(state, requests, done) {
                // The disk may have filled up because the copy was larger than its estimate.
                self.passes.expect_growth();
                return Err(error);
            }
            return Ok(true);
        }
        if self.sweep(state)? {
            return Ok(true);
        }
        Ok(self.is_swept() && self.plan(state, requests, done)?)
    }

    /// The remaining pause before a sweep or a rewrite may continue. None if it may now.
    fn pause(&self) -> Option<Duration> {
        let pause = self.engine.config.compaction_pause;
        let due = self.swept_at.map_or(Duration::ZERO, |at| at.saturating_add(pause));
        let resumes_at = if self.is_hurried { Duration::ZERO } else { self.resumes_at };
        due.max(resumes_at).checked_sub(self.now).filter(|rest| !rest.is_zero())
    }

    /// The space for the tail, and for the key table of the open segment, which is written only when that is sealed.
    fn owed_bytes(&self, state: &State) -> u64 {
        let table_bytes = self.open.as_ref().map_or(0, |open| open.table().bytes() as u64);
        disk_bytes_max(state.content.tail.bytes()) + table_bytes
    }

    /// Fails if the disk has less free space than the floor and `more_bytes`.
    fn check_floor(&self, doing: &'static str, more_bytes: u64) -> Result<(), FileError> {
        match self.floor_bytes > 0
            && self.directory.available_bytes() < self.floor_bytes + more_bytes
        {
            true => Err(FileError::io(doing)(io::ErrorKind::StorageFull.into())),
            false => Ok(()),
        }
    }

    /// Ends all work on a store that is discarded. Seals are abandoned.
    fn halt(&mut self) {
        self.rewrite = None;
        self.open = None;
        self.seal_request = None;
        *self.engine.seal_request.lock() = None;
        self.engine.lacks_space.store(false, Ordering::Relaxed);
        self.engine.is_halted.store(true, Ordering::Release);
    }

    /// Publishes a set that has other files than the current one.
    fn publish_segments(&mut self, segments: SegmentSet) {
        self.directory.set_current(segments.files(), self.now);
        self.planner.set_changed();
        let dead_bytes = self.garbage.dead_bytes();
        self.engine.update(|state| {
            let mut state = State { dead_bytes, ..state.clone() };
            state.content.segments = segments;
            state
        });
    }
}
