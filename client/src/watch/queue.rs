//! Queue of updates between a stream and the reader of one watch.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use kvorum_proto::api::etcdserverpb::ResponseHeader;
use kvorum_proto::api::mvccpb::Event;
use prost::Message;

use crate::error::Error;

/// Default size limit of the unread updates, in bytes.
pub(super) const QUEUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Size charged for an update in addition to its events, so that updates without events are bounded too.
const UPDATE_BYTES: usize = 256;
/// Size charged for an event in addition to its encoded length.
const EVENT_BYTES: usize = 64;

/// An update of a watch: events, progress, or a part of the state.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WatchUpdate {
    /// Header of the response, with the member that sent it and its revision at that time. This revision is the
    /// progress of the watch only if the update has no events.
    pub header: ResponseHeader,
    /// The events in order. All events of a revision are in the same update.
    pub events: Vec<Event>,
    /// The meaning of the events. Always `Changes`, unless the watch was created [with
    /// state](super::WatchOptions::with_state).
    pub kind: UpdateKind,
}

/// The meaning of a [`WatchUpdate`].
///
/// A watch with state delivers `StateBegins`, the keys in some `State` updates, `StateComplete`, and then `Changes`. If
/// the connection is lost before the state is complete, the watch starts over with another `StateBegins`, at a later
/// revision. Discard the keys that were delivered before it.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use kvorum_client::{UpdateKind, WatchOptions};
///
/// let mut orders = client.watch("orders/", WatchOptions::new().prefix().with_state());
/// let mut count = 0;
/// while let Some(update) = orders.next().await {
///     let update = update?;
///     match update.kind {
///         UpdateKind::StateBegins => count = 0,
///         UpdateKind::State => count += update.events.len(),
///         UpdateKind::StateComplete => println!("{count} orders at first"),
///         _ => println!("{} changes", update.events.len()),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum UpdateKind {
    /// New events; or, without events, the progress of the watch.
    #[default]
    Changes,
    /// The state follows. Discard all keys delivered before. No events.
    StateBegins,
    /// Some of the keys as they are at the header's revision, as put events.
    State,
    /// All keys have been delivered. The changes after the header's revision follow. No events.
    StateComplete,
}

impl WatchUpdate {
    /// Creates an update without events.
    pub(super) fn bare(header: ResponseHeader, kind: UpdateKind) -> WatchUpdate {
        WatchUpdate { header, events: Vec::new(), kind }
    }

    /// True if the update reports only progress: everything up to the header's revision has been delivered.
    pub fn is_progress(&self) -> bool {
        self.kind == UpdateKind::Changes && self.events.is_empty()
    }

    fn bytes(&self) -> usize {
        let events = self.events.iter().map(|event| EVENT_BYTES + event.encoded_len());
        UPDATE_BYTES + events.sum::<usize>()
    }
}

/// The unread updates of one watch, and the error that ended it.
///
/// - The reader gets the updates in the order they were pushed, and the error after all of them.
/// - `bytes` is the sum of the sizes charged for `updates`.
/// - No changes are pushed onto a full queue, and nothing after the end.
#[derive(Debug)]
pub(crate) struct Queue {
    state: Mutex<State>,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct State {
    updates: VecDeque<(WatchUpdate, usize)>,
    bytes: usize,
    /// Revision of the first `created` response.
    created: Option<i64>,
    /// Header of the latest response.
    header: ResponseHeader,
    end: Option<Error>,
    has_ended: bool,
    /// The reader is gone.
    closed: bool,
    /// The stream waits until there is space.
    awaits_space: bool,
    reader: Option<Waker>,
}

/// The result of reading from the queue.
pub(super) struct Popped {
    /// `None` after the error that ended the watch.
    pub(super) item: Option<Result<WatchUpdate, Error>>,
    /// True if there is now space for which the stream waits.
    pub(super) made_space: bool,
}

impl Queue {
    pub(super) fn new(bytes_max: usize) -> Queue {
        Queue { state: Mutex::default(), bytes_max }
    }

    /// Records that a server has created the watch. Only the first revision is kept.
    pub(super) fn created(&self, header: ResponseHeader) {
        self.change(|state| {
            state.created.get_or_insert(header.revision);
            state.header = header;
        });
    }

    /// Adds an update. Changes must not be added to a full queue.
    pub(super) fn push(&self, update: WatchUpdate) {
        let bytes = update.bytes();
        self.change(|state| {
            let has_space = state.bytes < self.bytes_max.max(1);
            debug_assert!(!state.has_ended && (has_space || update.kind != UpdateKind::Changes));
            state.header = update.header;
            state.bytes += bytes;
            state.updates.push_back((update, bytes));
        });
    }

    /// Ends the watch with an error. `header` belongs to the response that ended it, if there was one.
    pub(crate) fn finish(&self, error: Error, header: ResponseHeader) {
        self.change(|state| {
            if !state.has_ended {
                state.end = Some(error);
                state.has_ended = true;
                state.header = header;
            }
        });
    }

    /// Changes the state, and wakes the reader.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        let reader = state.reader.take();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// True if no changes may be pushed. The reader will then report when there is space.
    pub(super) fn is_full(&self) -> bool {
        let mut state = self.lock();
        state.awaits_space = state.bytes >= self.bytes_max.max(1);
        state.awaits_space
    }

    /// True if a queue that was full is still too full to resume the watch. The reader will then report when there is
    /// space.
    pub(super) fn lacks_space(&self) -> bool {
        let mut state = self.lock();
        state.awaits_space = state.bytes > self.bytes_max / 2;
        state.awaits_space
    }

    /// True if the reader is gone or the watch has ended, so that no more updates are needed.
    pub(super) fn is_over(&self) -> bool {
        let state = self.lock();
        state.closed || state.has_ended
    }

    /// Records that the reader is gone, and drops the unread updates.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        state.bytes = 0;
        let updates = std::mem::take(&mut state.updates);
        drop(state);
        drop(updates);
    }

    /// Header of the latest response.
    pub(super) fn header(&self) -> ResponseHeader {
        self.lock().header
    }

    /// Returns the next update, or the error that ended the watch.
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<Popped> {
        let mut state = self.lock();
        if let Some((update, bytes)) = state.updates.pop_front() {
            state.bytes -= bytes;
            let made_space = state.awaits_space && state.bytes <= self.bytes_max / 2;
            state.awaits_space &= !made_space;
            return Poll::Ready(Popped { item: Some(Ok(update)), made_space });
        }
        if state.has_ended {
            return Poll::Ready(Popped { item: state.end.take().map(Err), made_space: false });
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Returns the revision of the first `created` response, or the error if the watch ended before it.
    pub(super) fn poll_created(&self, cx: &mut Context<'_>) -> Poll<Result<i64, Error>> {
        let mut state = self.lock();
        if let Some(revision) = state.created {
            return Poll::Ready(Ok(revision));
        }
        if state.has_ended {
            return Poll::Ready(Err(state.end.take().unwrap_or(Error::WatchEnded)));
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::{Queue, ResponseHeader, UPDATE_BYTES, UpdateKind, WatchUpdate};
    use crate::error::Error;

    fn progress(revision: i64) -> WatchUpdate {
        let header = ResponseHeader { revision, ..Default::default() };
        WatchUpdate::bare(header, UpdateKind::Changes)
    }

    /// Reads one item as text (its revision, `end`, `none` or `pending`), and returns whether that made space.
    fn pop(queue: &Queue) -> (String, bool) {
        match queue.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => ("pending".into(), false),
            Poll::Ready(popped) => {
                let text = match popped.item {
                    Some(Ok(update)) => update.header.revision.to_string(),
                    Some(Err(_)) => "end".into(),
                    None => "none".into(),
                };
                (text, popped.made_space)
            }
        }
    }

    #[test]
    fn the_final_error_is_returned_last_and_once() {
        let queue = Queue::new(10_000);
        assert_eq!(pop(&queue).0, "pending");
        queue.push(progress(1));
        queue.finish(Error::WatchEnded, ResponseHeader::default());
        queue.finish(Error::DeadlineExceeded, ResponseHeader::default());
        assert!(queue.is_over());
        let read: Vec<String> = (0..4).map(|_| pop(&queue).0).collect();
        assert_eq!(read, ["1", "end", "none", "none"]);
    }

    #[test]
    fn space_is_reported_once_when_half_is_read() {
        let queue = Queue::new(4 * UPDATE_BYTES);
        for revision in 1..=4 {
            assert!(!queue.is_full());
            queue.push(progress(revision));
        }
        assert!(queue.is_full() && queue.lacks_space());
        let read: Vec<_> = (0..4).map(|_| pop(&queue)).collect();
        let made: Vec<bool> = read.iter().map(|(_, made)| *made).collect();
        assert_eq!(made, [false, true, false, false]);
        assert!(!queue.lacks_space());
    }

    #[test]
    fn a_queue_of_no_bytes_still_holds_one_update() {
        let queue = Queue::new(0);
        assert!(!queue.is_full());
        queue.push(progress(1));
        assert!(queue.is_full());
        assert_eq!(pop(&queue), ("1".into(), true));
        assert!(!queue.lacks_space());
    }
}
