//! The handle that the readers of a store share.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kvorum_types::Revision;

use crate::compaction::CompactionHash;
use crate::corruption::{CorruptionCounts, MissingRecord, RepairStatus};
use crate::follow::Follower;
use crate::followers::Wake;
use crate::hash::HashResult;
use crate::hub::Hub;
use crate::maintainer::{Defragmentation, DefragmentationStatus, UnpausedMaintenance};
use crate::source::Source;
use crate::view::View;

/// A handle for reading the published states of a store. Readers never block the writer.
#[derive(Clone)]
pub struct StoreReader {
    pub(crate) hub: Arc<Hub>,
}

/// The size of a store. All but `disk_bytes` count records without compression.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Sizes {
    /// The size of live data and history.
    pub in_use_bytes: u64,
    /// The size of all stored changes, including superfluous ones that a defragmentation would drop.
    pub stored_bytes: u64,
    /// The length of the current segment files.
    pub disk_bytes: u64,
    /// The number of live keys.
    pub key_count: u64,
    /// The size of the changes that are not yet written behind.
    pub tail_bytes: u64,
    /// True when the tail has reached its limit. Stop applying entries until the maintainer has caught up.
    pub tail_is_full: bool,
    /// The number of segments.
    pub segment_count: u64,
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

    /// Starts to follow new changes. The writer calls `notify` after every publish, so it must be cheap.
    pub fn follow(&self, notify: Wake) -> Follower {
        Follower::new(self.hub.clone(), notify)
    }

    /// Makes the maintainer hash each compaction from now on. A running member needs these hashes. Tools that only convert or
    /// restore data do not, and neither does the replay of the log at a start.
    pub fn hash_compactions(&self) {
        self.hub.hashes_compactions.store(true, Ordering::Relaxed);
    }

    /// The hash of a compaction to `revision`. It stays pending while the disk is full, so check
    /// [`StoreReader::lacks_space`] when waiting for it.
    pub fn compaction_hash(&self, revision: i64) -> CompactionHash {
        self.hub.engine.load().compactions.lock().find(revision)
    }

    /// The known hashes of the last compactions, the oldest first.
    pub fn compaction_hashes(&self) -> Vec<HashResult> {
        self.hub.engine.load().compactions.lock().hashes()
    }

    /// The current published revision.
    pub fn revision(&self) -> i64 {
        self.view().pinned().revision
    }

    /// The published compaction revision, or -1 if there was none.
    pub fn compact_revision(&self) -> i64 {
        self.view().pinned().compact_revision
    }

    /// True when a compaction to `revision` is swept, and the segments that it made due are replaced, as far as there is
    /// disk space for that now.
    pub fn is_reclaimed_up_to(&self, revision: i64) -> bool {
        self.hub.engine.load().reclaimed_revision.load(Ordering::Acquire) >= revision
    }

    /// True if the sizes of the store no longer count what a compaction to `revision` has made superfluous.
    pub fn is_swept(&self, revision: i64) -> bool {
        self.hub.engine.load().swept_revision.load(Ordering::Acquire) >= revision
    }

    /// Keeps the changes after a revision for an [export](View::export_after), even if they are compacted. Their space is
    /// freed once the hold has moved on, or is lifted with None.
    pub fn hold_changes_after(&self, revision: Option<i64>) {
        let before = std::mem::replace(&mut *self.hub.requests.held_after.lock(), revision);
        if before != revision && before.is_some_and(|before| before < self.compact_revision()) {
            self.wake_maintainer();
        }
    }

    /// True when write-behind has stopped because the disk is full.
    pub fn lacks_space(&self) -> bool {
        self.hub.engine.load().lacks_space.load(Ordering::Relaxed)
    }

    /// True when the disk is full and the changes waiting in memory have reached half of their limit. The caller should
    /// then refuse new writes.
    pub fn is_filling_up(&self) -> bool {
        let engine = self.hub.engine.load();
        engine.lacks_space.load(Ordering::Relaxed)
            && engine.state().content.tail.bytes() >= engine.config.tail_bytes_max as u64 / 2
    }

    /// The logical size of all changes that were published since the start. It never decreases.
    pub fn published_bytes(&self) -> u64 {
        self.hub.published_bytes.load(Ordering::Acquire)
    }

    /// Ends the maintainer's work on this store, so that its files can be [deleted](crate::SegmentDirectory::remove_all) before
    /// another store is adopted. Returns true once it has ended.
    pub fn discard(&self) -> bool {
        let engine = self.hub.engine.load();
        engine.is_discarded.store(true, Ordering::Release);
        self.wake_maintainer();
        engine.is_halted.load(Ordering::Acquire)
    }

    /// True after [`StoreReader::discard`], until another store is adopted.
    pub fn is_discarded(&self) -> bool {
        self.hub.engine.load().is_discarded.load(Ordering::Acquire)
    }

    /// Requests a defragmentation, or joins the running one.
    pub fn defragment(&self) -> Defragmentation {
        self.defragment_up_to(i64::MAX)
    }

    /// Like [`StoreReader::defragment`], but it keeps the tombstones after a revision. Increments of later backups need them.
    pub fn defragment_up_to(&self, tombstone_revision_max: i64) -> Defragmentation {
        let defragmentation = self.hub.requests.defragment(tombstone_revision_max);
        self.wake_maintainer();
        defragmentation
    }

    /// The progress of the running defragmentation. None if there is none.
    pub fn defragmentation(&self) -> Option<DefragmentationStatus> {
        self.hub.requests.defragmentation().as_ref().map(Defragmentation::status)
    }

    /// Turns maintenance without pauses on or off, for callers that wait for it to free space.
    pub fn hurry_maintenance(&self, is_hurried: bool) {
        if self.hub.requests.hurry(is_hurried) {
            self.wake_maintainer();
        }
    }

    /// Makes maintenance run without pauses until the returned value is dropped, regardless of
    /// [`StoreReader::hurry_maintenance`].
    pub fn unpause(&self) -> UnpausedMaintenance {
        let unpaused = UnpausedMaintenance::new(self.hub.requests.clone());
        self.wake_maintainer();
        unpaused
    }

    /// True while somebody waits for maintenance to free space.
    pub fn is_hurried(&self) -> bool {
        self.hub.requests.is_hurried()
    }

    /// The progress of the repair of a record, after [`ReadError::Corrupt`](crate::ReadError::Corrupt).
    pub fn repair_status(&self, revision: Revision) -> RepairStatus {
        let status = self.source().corruption.status(revision);
        if status == RepairStatus::Inspecting {
            self.wake_maintainer();
        }
        status
    }

    /// At most `limit` corrupt records that need a copy, in order, from a revision on.
    pub fn missing_records(&self, from: Revision, limit: usize) -> Vec<MissingRecord> {
        self.source().corruption.missing(from, limit)
    }

    /// Takes a copy of a missing record, from [`View::record_at`] of another store. Reads get it at once, and its segment
    /// is rewritten later. Returns false if the record is not missing, or if this is no copy of it.
    pub fn repair(&self, revision: Revision, record: &[u8]) -> bool {
        let is_repaired = self.source().corruption.repair(revision, record);
        self.wake_maintainer();
        is_repaired
    }

    /// The numbers of corrupt records. They start at 0 when another store is adopted.
    pub fn corruption_counts(&self) -> CorruptionCounts {
        self.source().corruption.counts()
    }

    /// The number of current segments in which corruption was found. Each is replaced once none of its records is missing.
    pub fn corrupt_segment_count(&self) -> usize {
        self.view().pinned().content.segments.files().filter(|file| file.is_corrupt()).count()
    }

    /// The length of the replaced segment files that are not deleted yet.
    pub fn retired_bytes(&self) -> u64 {
        self.source().directory.retired_bytes()
    }

    /// Returns only [`Sizes::in_use_bytes`].
    pub fn in_use_bytes(&self) -> u64 {
        self.view().pinned().in_use_bytes()
    }

    /// The size that the store is known to have. It is [`Sizes::in_use_bytes`], except while a compaction is not swept yet: that
    /// size then includes an unknown amount of superfluous changes, so only the live keys and values count.
    pub fn in_use_bytes_min(&self) -> u64 {
        let engine = self.hub.engine.load();
        // A sweep publishes its state before its revision.
        let swept_revision = engine.swept_revision.load(Ordering::Acquire);
        let state = engine.state();
        match swept_revision >= state.compact_revision {
            true => state.in_use_bytes(),
            false => state.tree.live_bytes(),
        }
    }

    /// The current size of the store.
    pub fn sizes(&self) -> Sizes {
        let engine = self.hub.engine.load();
        let state = engine.state();
        let segments = &state.content.segments;
        let tail_bytes = state.content.tail.bytes();
        let segment_count = segments.sealed().len() as u64 + u64::from(segments.open().is_some());
        Sizes {
            in_use_bytes: state.in_use_bytes(),
            stored_bytes: state.stored_bytes(),
            disk_bytes: segments.file_bytes(),
            key_count: state.tree.live_count(),
            tail_bytes,
            tail_is_full: tail_bytes >= engine.config.tail_bytes_max as u64,
            segment_count,
        }
    }

    pub(crate) fn wake_maintainer(&self) {
        self.hub.notify();
    }

    fn source(&self) -> Arc<Source> {
        self.view().pinned().content.source.clone()
    }
}
