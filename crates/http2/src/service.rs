//! The caller's part of a connection: the service that answers requests, and the settings.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;

use crate::request_body::RequestBody;

/// Answers the requests of one connection.
pub trait Service {
    /// The response body.
    type Body: Body<Data = Bytes, Error = Infallible> + Unpin;
    /// The handler of one request. It is dropped if the client cancels the request.
    type Future: Future<Output = Response<Self::Body>> + Unpin;

    /// Creates the handler of a request.
    fn call(&self, request: Request<RequestBody>) -> Self::Future;

    /// Reports that a handler or a response body has panicked. Its stream is reset, and the connection goes on.
    fn note_panic(&self);

    /// Asks before the connection allocates: true if it may hold `bytes` in all for streams, heads and unread data.
    fn try_hold(&mut self, _bytes: usize) -> bool {
        true
    }

    /// Reports that the connection holds `bytes` in all. That includes its output.
    fn hold(&mut self, _bytes: usize) {}
}

/// The limits of a connection that are not constants.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Maximum number of open streams. `None`: no limit.
    pub streams_max: Option<u32>,
    /// Time limit for the client's first frame.
    pub handshake_time_max: Duration,
    /// Shortest interval at which a client with an open request may ping. Zero: any client may ping at any time.
    pub client_ping_interval_min: Duration,
    /// Time without data after which the server pings, and time for the answer. `None`: it never pings.
    pub pings: Option<(Duration, Duration)>,
}
