//! State shared by both sides of a Watch call.

use std::sync::{Arc, OnceLock};

use futures_util::task::AtomicWaker;

use super::guard::WatchGuard;
use crate::api::errors::CallError;
use crate::api::grpc::context::WatchStream;

/// State shared by the request side and the response side of a call.
pub(super) struct Shared {
    pub(super) stream: WatchStream,
    pub(super) guard: WatchGuard,
    pub(super) wakers: Arc<Wakers>,
    /// The error that has ended the call.
    pub(super) end: OnceLock<CallError>,
}

/// The tasks that the hub wakes.
#[derive(Default)]
pub(super) struct Wakers {
    /// The response side.
    pub(super) responses: AtomicWaker,
    /// The request side. Registered only while the hub takes no more requests.
    pub(super) requests: AtomicWaker,
}

impl Wakers {
    pub(super) fn wake(&self) {
        self.responses.wake();
        self.requests.wake();
    }
}
