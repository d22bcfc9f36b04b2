//! The whole state at one log position, for a backup.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::Rules;
use kvorum_lease::LeaseView;
use kvorum_mvcc::View;
use kvorum_types::Position;

/// The whole state at one position, kept readable while it is written to a backup.
pub struct Pin {
    pub(crate) view: View,
    pub(crate) position: Position,
    pub(crate) state: Bytes,
    pub(crate) leases: LeaseView,
    pub(crate) auth: Arc<Rules>,
}

impl Pin {
    /// The last log entry included in the pinned state.
    pub fn position(&self) -> Position {
        self.position
    }
}
