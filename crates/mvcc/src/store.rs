//! The single writer of a store, and the handle that readers share.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::engine::{Engine, PublishMark};
use crate::error::ReadError;
use crate::follow::Follower;
use crate::followers::Wake;
use crate::hub::{CompactionObserver, Hub};
use crate::maintainer::{Maintainer, UnpausedMaintenance};
use crate::relocation::{RelocateError, Relocation};
use crate::state::State;
use crate::txn::WriteTxn;
use crate::view::{NextView, View};
use crate::writer::Writer;

/// The maintainer is woken at least once in this many publishes, however small they are.
const PUBLISHES_UNRUNG: u64 = 32;

/// The single writer of a store.
///
/// Transactions are committed one after the other and become visible together at the next publish. Dropping a store
/// discards unpublished transactions.
pub struct Store {
    hub: Arc<Hub>,
    engine: Arc<Engine>,
    /// The open batch. Its writer is taken from the engine until the next publish.
    batch: Option<Batch>,
    revision: i64,
    compact_revision: i64,
    publish_count: u64,
}

struct Batch {
    writer: Box<Writer>,
    base: Arc<State>,
    /// Set if somebody wants the view of the next publish.
    next_view: Option<NextView>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("revision", &self.revision())
            .field("compact_revision", &self.compact_revision())
            .finish_non_exhaustive()
    }
}

impl Store {
    pub(crate) fn new(hub: Arc<Hub>, engine: Arc<Engine>) -> Store {
        let state = engine.state();
        let (revision, compact_revision) = (state.revision, state.compact_revision);
        Store { hub, engine, batch: None, revision, compact_revision, publish_count: 0 }
    }

    fn batch(&mut self) -> &mut Batch {
        let engine = &self.engine;
        self.batch.get_or_insert_with(|| {
            let writer = engine.writer.take();
            Batch { writer, base: engine.state(), next_view: None }
        })
    }

    /// Starts a write transaction.
    pub fn begin(&mut self) -> WriteTxn<'_> {
        let batch = self.batch();
        WriteTxn::new(&mut batch.writer, &batch.base)
    }

    /// The view that the next publish makes, for reads at points of the transactions before it.
    pub fn next_view(&mut self) -> NextView {
        self.batch().next_view.get_or_insert_default().clone()
    }

    /// Raises the compaction revision. It applies to new transactions at once, and to new views from the next publish
    /// on. The maintainer frees the superfluous data later.
    ///
    /// Returns [`ReadError::Compacted`] for a revision at or below the last compaction, and [`ReadError::Future`] for
    /// one above the current revision.
    pub fn compact(&mut self, revision: i64) -> Result<(), ReadError> {
        if revision <= self.compact_revision() {
            return Err(ReadError::Compacted);
        }
        let current = self.revision();
        if revision > current {
            return Err(ReadError::Future { wanted: revision, current });
        }
        self.batch().writer.compact_revision = revision;
        Ok(())
    }

    /// Makes all transactions committed since the last publish visible to readers, atomically. `index` is the applied
    /// log index and `meta` the caller's own state at that index; both are stored with the changes.
    pub fn publish(&mut self, index: u64, meta: Bytes) {
        self.batch();
        let Some(Batch { mut writer, base, next_view }) = self.batch.take() else { return };
        let mut pending = writer.take_pending();
        let was_compacted = writer.compact_revision > self.compact_revision;
        let cut = was_compacted.then(|| self.hub.followers.cut());
        let state = self.engine.update(|before| {
            let mut tail = before.tail.clone();
            tail.push(pending.drain(..));
            State {
                source: before.source.clone(),
                tree: writer.tree.clone(),
                history: writer.history.clone(),
                blocks: before.blocks.clone(),
                tail,
                revision: writer.revision,
                compact_revision: writer.compact_revision,
                deletions_after: before.deletions_after,
            }
        });
        // Before the writer is put back: then the maintainer may remove what a compaction in this batch has freed.
        if let Some(NextView(view)) = next_view {
            view.get_or_init(|| View::new(state.clone()));
        }
        let uncut = cut.is_some().then(|| {
            let compact_revision = self.compact_revision;
            View::new(Arc::new(State { compact_revision, ..State::clone(&state) }))
        });
        uncut.iter().for_each(|uncut| self.hub.followers.keep(uncut));
        drop(cut);
        if let (Some(uncut), Some(observer)) = (uncut, &*self.hub.compaction_observer.load()) {
            observer(state.compact_revision, uncut);
        }
        (self.revision, self.compact_revision) = (writer.revision, writer.compact_revision);
        self.publish_count += 1;
        self.engine.push_mark(PublishMark {
            index,
            meta,
            end: state.tail.end(),
            bytes_end: state.tail.bytes_end(),
            revision: state.revision,
            compact_revision: state.compact_revision,
            number: self.publish_count,
        });
        writer.reuse_pending(pending);
        let is_wanted = self.engine.writer.put_back(writer);
        let is_due = self.engine.options.is_tail_due(base.tail.bytes(), state.tail.bytes());
        drop(base);
        if is_due
            || was_compacted
            || is_wanted
            || self.publish_count.is_multiple_of(PUBLISHES_UNRUNG)
        {
            self.hub.ring();
        }
        self.hub.followers.ring();
    }

    /// The revision of the last committed transaction, published or not.
    pub fn revision(&self) -> i64 {
        self.batch.as_ref().map_or(self.revision, |batch| batch.writer.revision)
    }

    /// The revision of the last compaction, or -1 if there was none.
    pub fn compact_revision(&self) -> i64 {
        self.batch.as_ref().map_or(self.compact_revision, |batch| batch.writer.compact_revision)
    }

    /// Creates a handle for readers.
    pub fn reader(&self) -> StoreReader {
        StoreReader { hub: self.hub.clone() }
    }

    /// Replaces the content with that of another store. Readers and the maintainer of this store switch over; existing
    /// views continue to read the old content. Unpublished transactions are discarded.
    pub fn adopt(&mut self, fresh: Opened) {
        let Opened { store, maintainer, meta: _, leased: _ } = fresh;
        *self.hub.requests.adopted.lock() = Some(maintainer.into_core());
        let cut = self.hub.followers.cut();
        self.hub.followers.keep(&View::new(self.engine.state()));
        self.hub.engine.store(store.engine.clone());
        drop(cut);
        self.batch = None;
        self.revision = store.revision;
        self.compact_revision = store.compact_revision;
        self.publish_count = store.publish_count;
        self.engine = store.engine.clone();
        self.hub.ring();
        self.hub.followers.ring();
    }

    /// Sets the callback that wakes the maintainer when it has work.
    pub fn set_wake(&mut self, wake: Wake) {
        self.hub.wake.store(Some(Arc::new(wake)));
    }
}

/// An open store.
#[derive(Debug)]
pub struct Opened {
    /// The writer.
    pub store: Store,
    /// The background work of the store.
    pub maintainer: Maintainer,
    /// The caller's data from the last publish that reached the backend. None in a new store.
    pub meta: Option<Meta>,
    /// The live keys that are attached to a lease, with its id. The store itself does not manage leases, but its caller
    /// needs this.
    pub leased: HashMap<Bytes, i64>,
}

/// The caller's data, published together with its changes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Meta {
    /// The log index applied.
    pub index: u64,
    /// The caller's own state at that index.
    pub bytes: Bytes,
}

/// A handle for reading the published states of a store. Readers never block the writer.
#[derive(Clone)]
pub struct StoreReader {
    hub: Arc<Hub>,
}

impl fmt::Debug for StoreReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreReader").field("view", &self.view()).finish_non_exhaustive()
    }
}

impl StoreReader {
    /// Pins the current published state.
    pub fn view(&self) -> View {
        View::new(self.hub.engine.load().state())
    }

    /// Starts to follow new changes. The writer calls `ring` after every publish, so it must be cheap.
    pub fn follow(&self, ring: Wake) -> Follower {
        Follower::new(self.hub.clone(), ring)
    }

    /// Sets the function that is told of each compaction. It must return at once.
    pub fn observe_compactions(&self, observer: CompactionObserver) {
        self.hub.compaction_observer.store(Some(Arc::new(observer)));
    }

    /// The current published revision.
    pub fn revision(&self) -> i64 {
        self.view().pinned().revision
    }

    /// The published compaction revision, or -1 if there was none.
    pub fn compact_revision(&self) -> i64 {
        self.view().pinned().compact_revision
    }

    /// True when all compacted data has been removed from the blocks, except those that a view still holds.
    pub fn is_scrubbed(&self) -> bool {
        self.is_scrubbed_up_to(self.compact_revision())
    }

    /// True when that holds for a compaction to `revision`, regardless of later compactions.
    pub fn is_scrubbed_up_to(&self, revision: i64) -> bool {
        self.hub.engine.load().is_scrubbed_up_to(revision)
    }

    /// True when write-behind has stopped because the disk is full.
    pub fn lacks_room(&self) -> bool {
        self.hub.engine.load().figures.lacks_room.load(Ordering::Relaxed)
    }

    /// True when the disk is full and the changes waiting in memory have reached half of their limit. The caller should
    /// then refuse new writes.
    pub fn is_filling_up(&self) -> bool {
        let engine = self.hub.engine.load();
        engine.figures.lacks_room.load(Ordering::Relaxed)
            && engine.tail_bytes() >= engine.options.tail_bytes_max as u64 / 2
    }

    /// Requests a move of the store to another backend. Only one move runs at a time; a second request made before the
    /// first has started is refused.
    pub fn relocate(&self, relocation: Relocation) {
        let mut ordered = self.hub.requests.relocation.lock();
        if ordered.is_some() {
            drop(ordered);
            return relocation.end(Err(RelocateError::UnderWay));
        }
        *ordered = Some(relocation);
        drop(ordered);
        self.hub.ring();
    }

    /// The number of bytes copied by a move in progress, and the total to copy. The first is 0 if there is no move. The
    /// total grows with new writes.
    ///
    /// Blocks are copied unchanged, including any superfluous data in them.
    pub fn moved_bytes(&self) -> (u64, u64) {
        let engine = self.hub.engine.load();
        let state = engine.state();
        let blocks: u64 = state.blocks.blocks().iter().map(|info| u64::from(info.bytes)).sum();
        let moved = engine.figures.moved_bytes.load(Ordering::Relaxed);
        (moved, blocks + state.tail.bytes())
    }

    /// The disk space that a copy of the blocks takes, if nothing is written meanwhile. At most the total of
    /// [`StoreReader::moved_bytes`], and less where the backend compresses.
    pub fn copy_bytes(&self) -> u64 {
        let state = self.hub.engine.load().state();
        let (_, total_bytes) = self.moved_bytes();
        // Blocks that only views still need are counted too, although they are not copied.
        let stored_bytes = state.source.backend().block_bytes().unwrap_or(u64::MAX);
        // The tail will be compressed only when it is written behind.
        stored_bytes.saturating_add(state.tail.bytes()).min(total_bytes)
    }

    /// Turns maintenance without pauses on or off, for callers that wait for it to free space.
    pub fn hurry_maintenance(&self, is_hurried: bool) {
        if self.hub.requests.hurry(is_hurried) {
            self.hub.ring();
        }
    }

    /// Makes maintenance run without pauses until the returned value is dropped, regardless of
    /// [`StoreReader::hurry_maintenance`].
    pub fn hurry(&self) -> UnpausedMaintenance {
        let unpaused = UnpausedMaintenance::new(self.hub.requests.clone());
        self.hub.ring();
        unpaused
    }

    /// Returns only [`Sizes::in_use_bytes`], which is very cheap.
    pub fn in_use_bytes(&self) -> u64 {
        let engine = self.hub.engine.load();
        let live_bytes = engine.figures.live_block_bytes.load(Ordering::Relaxed);
        live_bytes + engine.tail_bytes()
    }

    /// The current size of the store.
    pub fn sizes(&self) -> Sizes {
        let engine = self.hub.engine.load();
        let state = engine.state();
        let tail_bytes = state.tail.bytes();
        let live_bytes = engine.figures.live_block_bytes.load(Ordering::Relaxed);
        Sizes {
            in_use_bytes: live_bytes + tail_bytes,
            disk_bytes: engine.figures.disk_bytes.load(Ordering::Relaxed),
            key_count: state.tree.live_count(),
            tail_bytes,
            tail_is_full: tail_bytes >= engine.options.tail_bytes_max as u64,
            block_count: state.blocks.blocks().len() as u64,
        }
    }
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Sizes {
    /// The size of live records in blocks and in the tail. The part in blocks is the maintainer's last estimate.
    pub in_use_bytes: u64,
    /// The disk space used by the backend, as last measured by the maintainer.
    pub disk_bytes: u64,
    /// The number of live keys.
    pub key_count: u64,
    /// The size of the changes that are not yet written behind.
    pub tail_bytes: u64,
    /// True when the tail has reached its limit. Stop applying entries until the maintainer has caught up.
    pub tail_is_full: bool,
    /// The number of blocks.
    pub block_count: u64,
}
