//! Points within write transactions, at which a later view can be read.
//!
//! A transaction's response may hold values that the transaction saw between two of its writes. The writer need not read
//! them: it notes the point, and a reader reads them from the view that the next publish makes.

/// The state that a write transaction sees between two of its changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TxnPoint {
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    /// The number of the first change that is not visible.
    pub(crate) end_change: u64,
}
