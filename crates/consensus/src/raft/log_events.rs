//! Lets tasks wait until entries of this member's log are appended, synced or committed.

use std::sync::atomic::{AtomicUsize, Ordering};

use kvorum_types::Position;
use kvorum_wal::Log;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The bytes of entries that end a wait for growth.
const GROWTH_BYTES: usize = 256 * 1024;

/// The newest sync of the log, and the tasks that wait for its events.
#[derive(Default)]
pub(crate) struct LogEvents {
    /// The last entry of the newest sync. A later leader may have truncated it.
    synced: Mutex<Option<Position>>,
    /// The bytes appended since `on_growth` was last notified.
    grown_bytes: AtomicUsize,
    on_growth: Notify,
    on_sync: Notify,
    on_commit: Notify,
}

impl LogEvents {
    pub(super) fn record_append(&self, bytes: usize) {
        if self.grown_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= GROWTH_BYTES {
            self.grown_bytes.store(0, Ordering::Relaxed);
            self.on_growth.notify_one();
        }
    }

    pub(crate) fn record_sync(&self, last: Position) {
        *self.synced.lock() = Some(last);
        self.on_sync.notify_waiters();
    }

    pub(super) fn record_commit(&self) {
        self.on_commit.notify_waiters();
    }

    /// The last entry of the newest sync.
    pub(crate) fn synced(&self) -> Option<Position> {
        *self.synced.lock()
    }

    /// Waits until the log has grown by [`GROWTH_BYTES`]. Only one task may wait.
    pub(super) async fn wait_for_growth(&self) {
        self.on_growth.notified().await;
    }

    /// Waits until `is_due` holds, which is checked now and after each sync.
    pub(crate) async fn wait_for_sync(&self, is_due: impl Fn() -> bool) {
        loop {
            let changed = self.on_sync.notified();
            if is_due() {
                return;
            }
            changed.await;
        }
    }

    /// Waits until `entry` is committed in `log`. False if an entry of a later term is, which may have replaced it.
    pub(crate) async fn wait_for_commit(&self, log: &Log, entry: Position) -> bool {
        loop {
            let changed = self.on_commit.notified();
            if let Some(committed) = log.committed().filter(|committed| *committed >= entry) {
                return committed.term == entry.term;
            }
            changed.await;
        }
    }
}
