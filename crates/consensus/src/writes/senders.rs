//! The senders of the batches in an entry, and what a leader answers to those that are followers.

use kvorum_proto::peer::not_appended::Reason;
use kvorum_types::Position;
use tokio::sync::oneshot;

/// The senders of the batches in an entry.
pub(crate) struct Parts {
    /// This member's own batches, by sequence.
    pub(crate) own: Vec<u64>,
    /// The replies to followers that forwarded batches.
    pub(crate) forwarded: Vec<oneshot::Sender<Forwarded>>,
}

/// A leader's answer about a forwarded entry: its position in the log, or why it is not there and never will be, unless it
/// is sent again.
pub(crate) type Forwarded = Result<Position, Reason>;
