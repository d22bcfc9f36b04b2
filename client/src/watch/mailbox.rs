//! Messages from readers to the task of a watch stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_proto::api::etcdserverpb::WatchCreateRequest;

use super::WatchNumber;
use super::cursor::Cursor;
use super::queue::Queue;
use crate::mailbox;

/// Limit of watches on one stream. Servers have one queue for each stream, so more watches on it leave less space for
/// each.
const WATCHES_PER_STREAM_MAX: usize = 1000;

/// Mailbox of a stream's task.
pub(crate) type Mailbox = mailbox::Mailbox<WatchMessages>;

/// Messages for the task.
#[derive(Debug, Default)]
pub(crate) struct WatchMessages {
    pub(crate) added: Vec<(WatchNumber, Cursor, Arc<Queue>)>,
    /// Watches whose reader has freed space in the queue or is gone.
    pub(crate) moved: BTreeSet<WatchNumber>,
    pub(crate) progress_requested: bool,
}

impl WatchMessages {
    fn moved(&mut self, number: WatchNumber) {
        self.moved.insert(number);
    }
}

impl mailbox::Messages for WatchMessages {
    fn has_readers(&self) -> bool {
        !self.added.is_empty()
    }
}

impl Mailbox {
    /// Adds a watch and returns its number; `None` if the stream is full or has ended.
    pub(crate) fn add(
        &self,
        request: &WatchCreateRequest,
        queue: &Arc<Queue>,
    ) -> Option<WatchNumber> {
        let cursor = Cursor::new(request.clone());
        let queue = queue.clone();
        let write =
            |messages: &mut WatchMessages, number| messages.added.push((number, cursor, queue));
        self.add_reader(WATCHES_PER_STREAM_MAX, write).ok()
    }

    /// Tells the task that the reader of a watch has freed space in the queue.
    pub(crate) fn moved(&self, number: WatchNumber) {
        self.send(|messages| messages.moved(number));
    }

    /// Tells the task that the reader of a watch is gone.
    pub(crate) fn release(&self, number: WatchNumber) {
        self.release_reader(|messages| messages.moved(number));
    }

    /// Tells the task to request the progress of its watches.
    pub(crate) fn request_progress(&self) {
        self.send(|messages| messages.progress_requested = true);
    }
}
