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

    /// True if a response that cannot be split may grow by `bytes`. Otherwise its watcher is cancelled. This is asked only for
    /// responses of many megabytes, each time their size doubles.
    fn admits_large_response(&mut self, bytes: usize) -> bool;
}

/// The memory of a stream.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct Held {
    /// Watchers and pending requests, with their keys.
    pub watchers_bytes: usize,
    /// Queued replies. Other streams may share their events.
    pub replies_bytes: usize,
    /// Events of a revision that is not complete, and replies that wait for its last fragment. The client cannot read them
    /// yet, so [`Meter::admits_replies`] must not wait for them to go.
    pub unready_bytes: usize,
}
