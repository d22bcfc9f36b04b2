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

    /// Opens the store of a listing, which is in the file at `path`, and attaches its keys.
    pub(crate) fn open(
        (segments, listing): (&mvcc::SegmentDirectory, &mvcc::Listing),
        state: State,
        mut leases: Table,
        path: &Path,
        on_indexed: impl FnMut(u64),
    ) -> Result<Loaded, CheckpointError> {
        let mut store = mvcc::open_with_progress(segments, listing, on_indexed)
            .map_err(CheckpointError::store(path))?;
        let attached = std::mem::take(&mut store.leased).into_iter();
        let unknown = |lease| CheckpointError::UnknownLease { path: path.to_owned(), lease };
        leases.attach_all(attached.map(|(key, id)| (key, LeaseId(id)))).map_err(unknown)?;
        Ok(Loaded { store, state, leases })
    }
}
