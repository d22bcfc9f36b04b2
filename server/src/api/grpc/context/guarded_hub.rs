//! The watch hub as the services see it: a watcher takes a permit.

use std::borrow::Cow;

use kvorum_proto::errors::EtcdError;
use kvorum_watch::{Create, Ended, Hub, Reply, Stream, TooManyStreams, Wake};

use super::permit::Permit;
use super::watch_meter::WatchMeter;
use crate::api::errors::CallError;
use crate::limits::memory::Account;

/// The hub of all watchers.
#[derive(Clone)]
pub(crate) struct GuardedHub(pub(super) Hub);

/// A watch stream. Dropping it removes all its watchers.
pub(crate) struct WatchStream(Stream);

/// The reader of a watch stream.
#[derive(PartialEq)]
pub(crate) enum Owner {
    Client,
    /// A lock or an election, whose watchers are never refused for memory.
    Member,
}

impl GuardedHub {
    /// Opens a stream. `wake` is called when there are replies, or when it takes requests again.
    pub(crate) fn open(
        &self,
        owner: Owner,
        account: &Account,
        wake: Wake,
    ) -> Result<WatchStream, CallError> {
        let meter = WatchMeter::new(account, owner == Owner::Client, wake.clone());
        let opened = self.0.open_metered(wake, Box::new(meter));
        opened.map(WatchStream).map_err(|TooManyStreams| CallError::TooManyWatchStreams)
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
    pub(crate) fn has_capacity(&self) -> bool {
        self.0.has_space()
    }

    /// Takes about `bytes_max` bytes of queued replies.
    pub(crate) fn drain(&self, bytes_max: usize) -> Vec<Reply> {
        self.0.drain(bytes_max)
    }

    pub(crate) fn close(&self) {
        self.0.close();
    }

    /// Fails once no more replies will follow.
    pub(crate) fn check_open(&self) -> Result<(), CallError> {
        match self.0.ended() {
            Some(Ended::Stopped) => Err(EtcdError::Stopped.into()),
            Some(Ended::TooManyRequests) => Err(EtcdError::RequestTooManyRequests.into()),
            None => Ok(()),
        }
    }
}
