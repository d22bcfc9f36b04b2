//! The watch hub as the services see it: a watcher takes a permit.

use std::borrow::Cow;

use kvorum_watch::{Create, Ended, Hub, Reply, Stream, TooManyStreams, Wake};

use super::permit::Permit;
use super::watch_meter::WatchMeter;
use crate::limits::memory::Account;

/// The hub of all watchers.
#[derive(Clone)]
pub(crate) struct GuardedHub(pub(super) Hub);

/// A watch stream. Dropping it removes all its watchers.
pub(crate) struct WatchStream(Stream);

impl GuardedHub {
    /// Opens a stream for a client. `wake` is called when there are replies, or when it takes requests again.
    pub(crate) fn open(
        &self,
        account: &Account,
        wake: Wake,
    ) -> Result<WatchStream, TooManyStreams> {
        let meter = WatchMeter::new(account, true, wake.clone());
        self.0.open_metered(wake, Box::new(meter)).map(WatchStream)
    }

    /// Opens a stream for the one watcher of a lock or an election, which is never refused for memory.
    pub(crate) fn open_single(
        &self,
        account: &Account,
        wake: Wake,
    ) -> Result<WatchStream, TooManyStreams> {
        let meter = WatchMeter::new(account, false, wake.clone());
        self.0.open_metered(wake, Box::new(meter)).map(WatchStream)
    }
}

impl WatchStream {
    /// Requests a watcher.
    pub(crate) fn create(&self, _: &Permit, request: Create) {
        self.0.create(request);
    }

    /// Refuses a client's create request, in order with the other replies.
    pub(crate) fn refuse(&self, reason: impl Into<Cow<'static, str>>) {
        self.0.refuse(reason);
    }

    pub(crate) fn cancel(&self, watch_id: i64) {
        self.0.cancel(watch_id);
    }

    pub(crate) fn request_progress(&self) {
        self.0.request_progress();
    }

    /// True if more requests should be read from the client. The wake callback tells when that is so again.
    pub(crate) fn has_room(&self) -> bool {
        self.0.has_room()
    }

    /// Takes about `bytes_max` bytes of queued replies.
    pub(crate) fn drain(&self, bytes_max: usize) -> Vec<Reply> {
        self.0.drain(bytes_max)
    }

    pub(crate) fn close(&self) {
        self.0.close();
    }

    /// The reason why no more replies will follow; `None` while the stream is open.
    pub(crate) fn ended(&self) -> Option<Ended> {
        self.0.ended()
    }
}
