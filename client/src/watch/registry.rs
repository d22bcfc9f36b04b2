//! Watch streams of a client.

use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::ResponseHeader;

use super::handle::{View, Watch};
use super::mailbox::Mailbox;
use super::options::WatchOptions;
use super::queue::Queue;
use crate::error::Error;

/// Limit of open watch streams of a client.
const STREAMS_MAX: usize = 100;

/// The watch streams of a client and its clones.
#[derive(Default)]
pub(crate) struct Registry {
    streams: Mutex<Vec<Entry>>,
}

/// A stream, and the metadata it is opened with.
struct Entry {
    /// The metadata of a stream applies to all its watches, so watches with another setting need another stream.
    require_leader: bool,
    mailbox: Arc<Mailbox>,
}

impl Registry {
    /// Adds a watch to a stream with the same metadata. If none has space, also returns the mailbox of a new stream, whose
    /// task the caller must start.
    pub(crate) fn add(
        &self,
        key: Bytes,
        options: &WatchOptions,
        view: View,
        require_leader: bool,
    ) -> (Watch, Option<Arc<Mailbox>>) {
        let queue = Arc::new(Queue::new(options.queue_bytes_max));
        let request = view.enter(options.request(key));
        let mut streams = self.lock();
        streams.retain(|stream| !stream.mailbox.is_closed());
        for stream in streams.iter().filter(|one| one.require_leader == require_leader) {
            if let Some(number) = stream.mailbox.add(&request, &queue) {
                return (Watch::new(queue, stream.mailbox.clone(), number, view), None);
            }
        }
        let mailbox = Arc::new(Mailbox::default());
        if streams.len() >= STREAMS_MAX {
            queue.finish(Error::TooManyWatches, ResponseHeader::default());
            return (Watch::new(queue, mailbox, 0, view), None);
        }
        let number = mailbox.add(&request, &queue).unwrap_or_default();
        streams.push(Entry { require_leader, mailbox: mailbox.clone() });
        (Watch::new(queue, mailbox.clone(), number, view), Some(mailbox))
    }

    /// Requests the progress of the watches on streams with this metadata.
    pub(crate) fn request_progress(&self, require_leader: bool) {
        for stream in self.lock().iter().filter(|one| one.require_leader == require_leader) {
            stream.mailbox.request_progress();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.streams.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
