//! The single writer of a store.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::compaction::Compaction;
use crate::engine::Engine;
use crate::error::ReadError;
use crate::followers::Wake;
use crate::hub::Hub;
use crate::maintainer::Maintainer;
use crate::sealed::{SealRequest, Sealed, Sealing};
use crate::state::State;
use crate::store_reader::StoreReader;
use crate::tail::Entry;
use crate::txn::WriteTxn;
use crate::view::{NextView, View};
use crate::writer::Writer;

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
    /// The second that new changes get.
    second: u64,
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
        let revision = state.revision;
        let compact_revision = state.compact_revision;
        Store { hub, engine, batch: None, revision, compact_revision, second: 0 }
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
        let second = self.second;
        let batch = self.batch();
        batch.writer.second = second;
        WriteTxn::new(&mut batch.writer, &batch.base)
    }

    /// Sets the time of the transactions to come, in seconds since the Unix epoch; 0 if it is unknown.
    pub fn set_second(&mut self, second: u64) {
        self.second = second;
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
        let previous_revision = self.compact_revision();
        if revision <= previous_revision {
            return Err(ReadError::Compacted);
        }
        let current = self.revision();
        if revision > current {
            return Err(ReadError::Future { wanted: revision, current });
        }
        self.batch().writer.compact_revision = revision;
        if self.hub.hashes_compactions.load(Ordering::Relaxed) {
            self.engine.compactions.lock().push(Compaction { previous_revision, revision });
        }
        Ok(())
    }

    /// Makes all transactions committed since the last publish visible to readers, atomically.
    pub fn publish(&mut self) {
        let Some(Batch { mut writer, base, next_view }) = self.batch.take() else { return };
        let mut pending = writer.take_pending();
        let newest = pending.last().map(|entry| entry.first_revision.main);
        assert!(newest <= Some(writer.revision), "revision {newest:?} is not committed");
        let published_bytes = pending.iter().map(Entry::stored_bytes).sum();
        let was_compacted = writer.compact_revision > self.compact_revision;
        let guard = was_compacted.then(|| self.hub.followers.lock_for_compaction());
        let state = self.engine.update(|before| {
            assert_eq!(before.revision, self.revision, "only the store's writer adds revisions");
            let mut content = before.content.clone();
            content.tail.push(pending.drain(..), published_bytes);
            assert_eq!(content.tail.end(), writer.next_change(), "every change is in the tail");
            State {
                tree: writer.tree.clone(),
                history: writer.history.clone(),
                content,
                revision: writer.revision,
                compact_revision: writer.compact_revision,
                deletions_after: before.deletions_after,
                whole_after: before.whole_after,
                dead_bytes: before.dead_bytes,
            }
        });
        self.hub.published_bytes.fetch_add(published_bytes, Ordering::Release);
        // Before the writer is returned: then the maintainer may remove what a compaction in this batch has freed.
        if let Some(NextView(view)) = next_view {
            view.get_or_init(|| View::new(state.clone()));
        }
        if was_compacted {
            let compact_revision = self.compact_revision;
            let uncut = View::new(Arc::new(State { compact_revision, ..State::clone(&state) }));
            self.hub.followers.keep(&uncut);
        }
        drop(guard);
        self.revision = writer.revision;
        self.compact_revision = writer.compact_revision;
        writer.reuse_pending(pending);
        let is_requested = self.engine.writer.put_back(writer);
        let is_due =
            self.engine.config.is_tail_due(base.content.tail.bytes(), state.content.tail.bytes());
        drop(base);
        if is_due || was_compacted || is_requested {
            self.hub.notify();
        }
        self.hub.followers.notify();
    }

    /// Asks the maintainer to make the last published state durable, and calls `wake` when that has ended. Later
    /// publishes are not part of it, and need not wait.
    pub fn seal(&mut self, wake: Wake) -> Sealing {
        let state = self.engine.state();
        let (request, sealing) =
            SealRequest::new(state.content.tail.end(), state.revisions(), wake);
        *self.engine.seal_request.lock() = Some(request);
        self.hub.notify();
        sealing
    }

    /// The revision of the last committed transaction, published or not.
    pub fn revision(&self) -> i64 {
        self.batch.as_ref().map_or(self.revision, |batch| batch.writer.revision)
    }

    /// The revision of the last compaction, or -1 if there was none.
    pub fn compact_revision(&self) -> i64 {
        self.batch.as_ref().map_or(self.compact_revision, |batch| batch.writer.compact_revision)
    }

    /// True after [`StoreReader::discard`], until another store is adopted. Nothing may be written meanwhile.
    pub fn is_discarded(&self) -> bool {
        self.engine.is_discarded.load(Ordering::Acquire)
    }

    /// Creates a handle for readers.
    pub fn reader(&self) -> StoreReader {
        StoreReader { hub: self.hub.clone() }
    }

    /// Replaces the content with that of another store. Readers and the maintainer of this store switch over; existing
    /// views continue to read the old content. Unpublished transactions are discarded.
    pub fn adopt(&mut self, fresh: Opened) {
        let Opened { store, maintainer, .. } = fresh;
        *self.hub.requests.adopted.lock() = Some(maintainer.into_core());
        let guard = self.hub.followers.lock_for_compaction();
        self.hub.followers.keep(&View::new(self.engine.state()));
        self.hub.engine.store(store.engine.clone());
        drop(guard);
        self.batch = None;
        self.revision = store.revision;
        self.compact_revision = store.compact_revision;
        self.engine = store.engine.clone();
        self.hub.notify();
        self.hub.followers.notify();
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
    /// The state that was opened.
    pub sealed: Sealed,
    /// The live keys that are attached to a lease, with its id. The store itself does not manage leases, but its caller
    /// needs this.
    pub leased: HashMap<Bytes, i64>,
}
