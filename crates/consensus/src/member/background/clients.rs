//! Tells the clients that wait for their writes and reads what the applier has done.

use std::sync::Arc;

use kvorum_types::Position;
use kvorum_wal::Log;

use crate::reads::Reads;
use crate::storage::{Applied, ApplyListener};
use crate::writes::Proposals;

/// The clients of this member that wait for an entry to be applied.
///
/// - `applied <= committed`: no client learns of an entry before `log` has it as committed.
pub(crate) struct Clients {
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) log: Log,
}

impl ApplyListener for Clients {
    fn applied(&self, applied: Applied) {
        debug_assert!(
            self.log.committed().is_some_and(|committed| applied.last_index <= committed.index),
            "entry {} is applied, the commit index is {:?}",
            applied.last_index,
            self.log.committed()
        );
        self.proposals.applied(applied.outcomes, applied.newer_term, applied.since);
        self.reads.applied(applied.last_index);
    }

    fn installing(&self, end: Position) {
        self.proposals.fail_in_snapshot(end);
    }

    fn installed(&self, end: Position) {
        self.reads.applied(end.index);
    }
}
