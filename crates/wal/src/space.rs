//! The count of bytes that the log can still take.

/// The space left in the log's segments.
///
/// - Never more than is really left: bytes are subtracted when the writer takes them from the queue, before they are
///   written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Space {
    /// Bytes left in the current segment.
    pub active: u64,
    /// Bytes that fit into the next segment; 0 while there is none.
    pub next: u64,
    /// Bytes promised and not yet submitted.
    pub promised: u64,
}
