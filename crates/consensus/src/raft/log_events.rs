//! Lets tasks wait until entries of this member's log are synced or committed.

use kvorum_types::Position;
use kvorum_wal::Log;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The newest sync of the log, and the tasks that wait for a sync or a commit.
#[derive(Default)]
pub(crate) struct LogEvents {
    /// The last entry of the newest sync. A later leader may have truncated it.
    synced: Mutex<Option<Position>>,
    on_sync: Notify,
    on_commit: Notify,
}

impl LogEvents {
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
