//! The connection between a client's stream and the hub.
//!
//! The server's side and the hub's side share a [`StreamChannel`]: requests go one way, replies the other. Both hold
//! its lock only to add or take something.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use crate::inbox::{Inbox, InboxLimits};
use crate::meter::{Held, Meter};
use crate::queue::{Queue, QueuedEvents};
use crate::reply::Reply;

/// A callback that announces new work or new replies. It must be cheap and must not call
/// [`Hub::step`](crate::Hub::step).
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The reason why the hub ended a stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ended {
    /// The hub has stopped.
    Stopped,
    /// The client kept sending requests although the stream had no space for them.
    TooManyRequests,
}

/// The part of a stream shared by the server's side and the hub.
pub(crate) struct StreamShared {
    /// The stream's number, in the order of opening.
    pub number: u64,
    pub wake: Wake,
    /// The index of the hub's state of this stream. Only steps use it.
    pub slot: AtomicU32,
    pub channel: Mutex<StreamChannel>,
}

/// The slot of a stream that no step has seen yet.
pub(crate) const NO_SLOT: u32 = u32::MAX;

#[derive(Debug, Default)]
pub(crate) struct StreamChannel {
    pub inbox: Inbox,
    pub queue: Queue,
    /// True if the stream is on the hub's list.
    pub is_listed: bool,
    /// True if the hub is waiting for space in the queue.
    pub is_blocked: bool,
    /// True if the server was last told that there is no space for requests.
    pub is_refusing: bool,
    /// True if the server's side is closed.
    pub is_closed: bool,
    pub ended: Option<Ended>,
    pub meter: Option<Box<dyn Meter>>,
    /// The memory of the stream's watchers.
    watchers_bytes: usize,
}

/// The result of pushing something to a stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum PushResult {
    /// Queued, with this many events; the queue was empty before.
    First(usize),
    /// Queued behind other replies, with this many events.
    Behind(usize),
    /// Not queued, because the queue is full. The stream will be listed when there is space.
    Full,
}

impl StreamShared {
    pub fn new(number: u64, wake: Wake) -> StreamShared {
        StreamShared { number, wake, slot: AtomicU32::new(NO_SLOT), channel: Mutex::default() }
    }

    /// The index of the hub's state of the stream, or [`NO_SLOT`] if no step has seen the stream yet.
    pub fn slot(&self) -> u32 {
        self.slot.load(Ordering::Relaxed)
    }

    /// Queues a reply even if the queue is full. The caller has checked for space, or will not add more.
    pub fn push(&self, reply: Reply) -> PushResult {
        let mut channel = self.channel.lock();
        if channel.is_closed || channel.ended.is_some() {
            return PushResult::Behind(0);
        }
        let was_empty = channel.queue.is_empty();
        channel.queue.push(reply);
        channel.update_meter();
        if was_empty { PushResult::First(0) } else { PushResult::Behind(0) }
    }

    /// Queues the reply to a cancel request even if the queue is full. It takes less memory than the watcher did.
    pub fn push_canceled(&self, watch_id: i64, revision: i64) -> PushResult {
        let mut channel = self.channel.lock();
        if channel.is_closed || channel.ended.is_some() {
            return PushResult::Behind(0);
        }
        let was_empty = channel.queue.is_empty();
        channel.queue.push_canceled(watch_id, revision);
        channel.update_meter();
        if was_empty { PushResult::First(0) } else { PushResult::Behind(0) }
    }

    /// Queues events if there is space.
    pub fn push_events(&self, queued: QueuedEvents, bytes_max: usize) -> PushResult {
        let mut channel = self.channel.lock();
        if channel.is_closed || channel.ended.is_some() {
            return PushResult::Behind(0);
        }
        if !channel.has_queue_space(bytes_max) {
            return PushResult::Full;
        }
        let was_empty = channel.queue.is_empty();
        let count = channel.queue.push_events(queued);
        channel.update_meter();
        if was_empty { PushResult::First(count) } else { PushResult::Behind(count) }
    }

    /// True if the meter lets the stream's watchers take `bytes` in all.
    pub fn admits_watchers(&self, bytes: usize) -> bool {
        let mut channel = self.channel.lock();
        let bytes = bytes + channel.inbox.bytes();
        channel.meter.as_mut().is_none_or(|meter| meter.admits_watchers(bytes))
    }

    /// True if the meter lets the hub read this many bytes of previous values.
    pub fn admits_previous_values(&self, bytes: usize) -> bool {
        self.channel.lock().meter.as_mut().is_none_or(|meter| meter.admits_previous_values(bytes))
    }

    /// Notes the memory of the stream's watchers.
    pub fn set_watchers_bytes(&self, bytes: usize) {
        let mut channel = self.channel.lock();
        channel.watchers_bytes = bytes;
        channel.update_meter();
    }

    /// Ends the stream: no more replies will be queued.
    pub fn end(&self, why: Ended) {
        let mut channel = self.channel.lock();
        channel.ended.get_or_insert(why);
        channel.inbox.clear();
        drop(channel);
        (self.wake)();
    }
}

impl StreamChannel {
    /// Returns true if the queue has space. If not, the stream will be listed when it has.
    pub fn has_queue_space(&mut self, bytes_max: usize) -> bool {
        let has_space = self.queue.bytes() < bytes_max
            && self.meter.as_mut().is_none_or(|meter| meter.admits_replies());
        self.is_blocked |= !has_space;
        has_space
    }

    /// Reports the stream's memory to its meter.
    pub fn update_meter(&mut self) {
        let watchers_bytes = self.watchers_bytes + self.inbox.bytes();
        if let Some(meter) = &mut self.meter {
            meter.update(Held { watchers_bytes, replies_bytes: self.queue.bytes() });
        }
    }

    /// Returns true once when there is space for requests again after the server was told otherwise.
    pub fn has_space_again(&mut self, limits: InboxLimits) -> bool {
        let has_space_again = self.is_refusing && !self.inbox.is_full(limits);
        self.is_refusing &= !has_space_again;
        has_space_again
    }
}

impl fmt::Debug for StreamShared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamShared").field("number", &self.number).finish_non_exhaustive()
    }
}
