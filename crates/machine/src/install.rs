//! Replaces the machine's state by a received checkpoint while the member runs.

use kvorum_mvcc::{FileError, ReadError};
use kvorum_types::Position;

use crate::checkpoint::{Checkpoint, Loaded};
use crate::fatal::FatalError;
use crate::machine::{Machine, Published};
use crate::quota_counts::QuotaCounts;

impl Machine {
    /// Replaces the state with a checkpoint that is ahead of the applied index.
    ///
    /// The checkpoint is verified and durable already, so this touches no file. Existing views keep reading the old
    /// segments, which are deleted when the last of them is dropped.
    ///
    /// A later state of the same history never has a lower revision. Such a checkpoint would take back writes that clients
    /// have seen, and watchers would miss the new ones with those revisions. It stops the machine, and is deleted, so that
    /// the next start opens the member's own state.
    pub fn install(&mut self, checkpoint: Checkpoint) -> Result<(), FatalError> {
        if self.stopped {
            return Err(FatalError::Stopped);
        }
        let found = checkpoint.position();
        assert!(!self.is_suspended(), "snapshot {found} is installed within an entry");
        if let Some(applied) = self.state.applied
            && found.index <= applied.index
        {
            self.stopped = true;
            return Err(FatalError::OutOfOrder { expected: applied.index + 1, found });
        }
        let (Loaded { store, mut state, leases }, installing) = checkpoint.into_parts();
        let own = self.store.revision();
        let offered = store.store.revision();
        if offered < own {
            self.stopped = true;
            installing.discard();
            return Err(other_history(found, offered, own));
        }
        self.reader.auth().publish(&state.auth);
        self.store.adopt(store);
        self.quotas = QuotaCounts::new(&state.quotas, &self.store.reader().view());
        self.published = Published::of(&mut state);
        self.leases.replace(leases);
        self.reader.publish(&state, self.leases.view(), self.counts);
        self.state = state;
        installing.done();
        Ok(())
    }
}

fn other_history(snapshot: Position, offered: i64, own: i64) -> FatalError {
    let what = format!(
        "the leader's snapshot at {snapshot} has revision {offered}, and this member has applied revision {own}: their \
         histories differ. Keep this member's writes with `kvorum snapshot salvage DATA_DIR FILE`, then replace it"
    );
    FatalError::Store(ReadError::File(FileError::Corrupt { what }))
}
