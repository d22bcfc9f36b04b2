//! Waits for changes of keys, through the watch hub.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use kvorum_watch::{Create, Filters, Reply};

use crate::api::errors::CallError;
use crate::api::grpc::context::{Owner, Permit, PermittedCall, WatchStream};

/// Bytes of changes read from the hub at once.
const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// A subscription to changes of some keys, which ends when dropped.
pub(super) struct KeyWatch {
    stream: WatchStream,
    permit: Permit,
    woken: Arc<AtomicWaker>,
}

impl KeyWatch {
    pub(super) fn open(client: &PermittedCall) -> Result<KeyWatch, CallError> {
        let woken = Arc::new(AtomicWaker::new());
        let waker = woken.clone();
        let wake = Arc::new(move || waker.wake());
        let stream = client.context.hub.open(Owner::Member, &client.account, wake)?;
        Ok(KeyWatch { stream, permit: client.permit.clone(), woken })
    }

    /// Watches a key, or a range if `range_end` is not empty, from `start_revision`, which must not be 0.
    pub(super) fn watch(
        &self,
        key: Bytes,
        range_end: Bytes,
        start_revision: i64,
        filters: Filters,
    ) {
        let create = Create { key, range_end, start_revision, filters, ..Create::default() };
        self.stream.create(&self.permit, create);
    }

    /// The next replies, except those that only confirm a new watcher. A `canceled` reply means that the requested
    /// history is compacted: the caller must read the keys again.
    pub(super) async fn next(&self) -> Result<Vec<Reply>, CallError> {
        poll_fn(|cx| {
            // Register the waker first: a change after this line wakes the task.
            self.woken.register(cx.waker());
            let mut replies = self.stream.drain(CHUNK_BYTES_MAX);
            replies.retain(|reply| reply.canceled || !reply.events.is_empty());
            if !replies.is_empty() {
                return Poll::Ready(Ok(replies));
            }
            self.stream.check_open()?;
            Poll::Pending
        })
        .await
    }
}
