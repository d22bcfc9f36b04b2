//! Serves an HTTP/2 connection. A panic that the service does not catch ends only its stream.

use std::sync::LazyLock;

use futures_util::future::BoxFuture;
use http::{Request, Response};
use kvorum_consensus::RepeatLimit;
use kvorum_http2::{ConnectionError, RequestBody, Service, Settings};
use kvorum_peer::clock;
use kvorum_peer::socket::Socket;
use tracing::error;

use super::request::{Answer, Incoming};
use crate::limits::memory::Charge;

/// Limits the errors about panics.
static PANICS: LazyLock<RepeatLimit> = LazyLock::new(clock::repeat_limit);

/// Serves a connection whose preface has been read. After `closing` it finishes the open requests.
pub(super) async fn serve<S: Answer>(
    socket: Socket,
    service: S,
    buffers: Charge,
    settings: Settings,
    closing: impl Future<Output = ()>,
) -> Result<(), ConnectionError> {
    kvorum_http2::serve(socket, Calls { service: &service, buffers }, settings, closing).await
}

/// The service of a connection, which its requests borrow.
struct Calls<'a, S> {
    service: &'a S,
    /// The memory of the connection's streams and buffers.
    buffers: Charge,
}

impl<'a, S: Answer> Service for Calls<'a, S> {
    type Body = S::Body;
    type Future = BoxFuture<'a, Response<S::Body>>;

    fn call(&self, request: Request<RequestBody>) -> Self::Future {
        Box::pin(self.service.answer(request.map(Incoming::Http2)))
    }

    fn try_hold(&mut self, bytes: usize) -> bool {
        self.buffers.grow_now(bytes).is_ok()
    }

    fn hold(&mut self, bytes: usize) {
        self.buffers.resize(bytes);
    }

    fn note_panic(&self) {
        if let Some(suppressed) = PANICS.pass("panic of a request") {
            error!(
                suppressed,
                "the task of a request panicked, only that request is lost: this is a bug, please report it"
            );
        }
    }
}
