//! The evidence that a member's state files give about its log, read before either is opened.
//!
//! A store is written only up to entries that are synced in the log, or that an installed checkpoint covers. So a store
//! beyond all checkpoints proves that the log had reached its index. That holds after a reboot too, when the store's
//! content is not trusted.

use std::path::Path;
use std::sync::Arc;

use kvorum_disk::Disk;
use kvorum_mvcc as mvcc;

use crate::checkpoint::checkpoint_files;
use crate::layout::Layout;
use crate::open::OpenError;
use crate::stores::{BackendKind, Stores};

/// The newest log indexes in a member's stores and checkpoints.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogEvidence {
    stored: Option<u64>,
    checkpointed: Option<u64>,
}

impl LogEvidence {
    /// Reads the names of the checkpoints and the meta values of the stores below `dir`.
    pub fn read(
        disk: Arc<dyn Disk>,
        dir: &Path,
        backend: BackendKind,
    ) -> Result<LogEvidence, OpenError> {
        let layout = Layout { dir: dir.to_owned() };
        let checkpointed = checkpoint_files(&*disk, &layout)?.last().map(|(index, _)| *index);
        let stores = Stores::new(disk, layout, backend, mvcc::Options::default());
        Ok(LogEvidence { stored: stores.newest_applied_index()?, checkpointed })
    }

    /// True if the state is not empty, so that the member has had a log.
    pub fn has_state(&self) -> bool {
        self.stored.or(self.checkpointed).is_some()
    }

    /// The newest entry that is known to have been synced in the log.
    pub fn synced_index(&self) -> Option<u64> {
        self.stored.filter(|_| self.stored > self.checkpointed)
    }
}
