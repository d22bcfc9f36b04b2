//! A whole state in memory, ready to run.

use std::path::Path;

use kvorum_lease::Table;
use kvorum_mvcc as mvcc;
use kvorum_types::LeaseId;

use super::format::CheckpointError;
use crate::state::State;

/// A verified state, with its index built and its keys attached to their leases.
pub(crate) struct Loaded {
    pub(crate) store: mvcc::Opened,
    pub(crate) state: State,
    pub(crate) leases: Table,
}

impl Loaded {
    /// The state before the first entry.
    pub(crate) fn empty(segments: &mvcc::SegmentDirectory) -> Loaded {
        Loaded { store: mvcc::create(segments), state: State::default(), leases: Table::new() }
    }

    /// Attaches the keys of a store, which is named in the file at `path`, to their leases.
    pub(crate) fn new(
        mut store: mvcc::Opened,
        state: State,
        mut leases: Table,
        path: &Path,
    ) -> Result<Loaded, CheckpointError> {
        let attached = std::mem::take(&mut store.leased).into_iter();
        let unknown = |lease| CheckpointError::UnknownLease { path: path.to_owned(), lease };
        leases.attach_all(attached.map(|(key, id)| (key, LeaseId(id)))).map_err(unknown)?;
        Ok(Loaded { store, state, leases })
    }
}
