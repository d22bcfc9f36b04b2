//! Lets the owner of a stream count and limit its memory.

use std::fmt::Debug;

/// Counts the memory of one stream. Its methods run under the stream's lock, so they must be cheap and must not use the
/// stream.
pub trait Meter: Debug + Send {
    /// Reports the memory of the stream whenever it may have changed.
    fn update(&mut self, held: Held);

    /// True if the stream's watchers and pending requests may take `bytes` in all. Otherwise the new watcher is refused.
    fn admits_watchers(&mut self, bytes: usize) -> bool;

    /// True if more replies may be queued. Otherwise the stream's watchers are blocked until its next
    /// [`drain`](crate::Stream::drain), also if its queue is empty.
    fn admits_replies(&mut self) -> bool;

    /// True if the hub may read about `bytes` of previous values for one large revision. Otherwise the watcher that wants
    /// them is cancelled.
    fn admits_previous_values(&mut self, bytes: usize) -> bool;
}

/// The memory of a stream.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Held {
    /// Watchers and pending requests, with their keys.
    pub watchers_bytes: usize,
    /// Queued replies. Other streams may share their events.
    pub replies_bytes: usize,
}
