//! Handle of a watch.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use kvorum_proto::api::etcdserverpb::{ResponseHeader, WatchCreateRequest};

use super::WatchNumber;
use super::mailbox::Mailbox;
use super::queue::{Queue, WatchUpdate};
use crate::error::Error;
use crate::namespace::Namespace;
use crate::ordering::LatestRevision;

/// A watch, as a stream of updates. If it ends, the last item is the error that says why. Dropping the handle cancels
/// the watch.
#[derive(Debug)]
pub struct Watch {
    queue: Arc<Queue>,
    mailbox: Arc<Mailbox>,
    number: WatchNumber,
    view: View,
}

/// The client's view of the keys that a watch reports.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) namespace: Namespace,
    pub(crate) seen: Option<LatestRevision>,
}

impl View {
    /// Puts a create request into the namespace.
    pub(super) fn enter(&self, request: WatchCreateRequest) -> WatchCreateRequest {
        let (key, range_end) = self.namespace.watched(request.key, request.range_end);
        WatchCreateRequest { key, range_end, ..request }
    }

    fn received(&self, mut update: WatchUpdate) -> WatchUpdate {
        if let Some(seen) = &self.seen {
            let last = update.events.iter().rev().find_map(|event| event.kv.as_ref());
            seen.record(last.map_or(update.header.revision, |kv| kv.mod_revision));
        }
        let events = update.events.iter_mut();
        self.namespace
            .strip(events.flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv)));
        update
    }
}

impl Watch {
    pub(super) fn new(
        queue: Arc<Queue>,
        mailbox: Arc<Mailbox>,
        number: WatchNumber,
        view: View,
    ) -> Watch {
        Watch { queue, mailbox, number, view }
    }

    /// Waits until a server has created the watch, and returns the server's revision at that time. A watch without a
    /// start revision delivers the changes after this revision.
    pub async fn created(&mut self) -> Result<i64, Error> {
        poll_fn(|cx| self.queue.poll_created(cx)).await
    }

    /// Returns the next update, or `None` after the error that ended the watch. Nothing is lost if the future is
    /// dropped.
    pub async fn next(&mut self) -> Option<Result<WatchUpdate, Error>> {
        poll_fn(|cx| self.poll_update(cx)).await
    }

    /// The header of the latest response for this watch, including the one that ended it; all zeros if there was none.
    pub fn header(&self) -> ResponseHeader {
        self.queue.header()
    }

    fn poll_update(&self, cx: &mut Context<'_>) -> Poll<Option<Result<WatchUpdate, Error>>> {
        let popped = ready!(self.queue.poll(cx));
        if popped.made_space {
            self.mailbox.moved(self.number);
        }
        Poll::Ready(popped.item.map(|item| item.map(|update| self.view.received(update))))
    }
}

impl Stream for Watch {
    type Item = Result<WatchUpdate, Error>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_update(cx)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.queue.close();
        self.mailbox.release(self.number);
    }
}
