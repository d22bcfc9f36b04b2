//! Replaces the machine's state by a received checkpoint while the member runs.

use crate::checkpoint::{Checkpoint, Loaded};
use crate::fatal::FatalError;
use crate::machine::{Machine, Published};
use crate::quota_counts::QuotaCounts;

impl Machine {
    /// Replaces the state with a checkpoint that is ahead of the applied index.
    ///
    /// The checkpoint is verified and durable already, so this touches no file. Existing views keep reading the old
    /// segments, which are deleted when the last of them is dropped.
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
