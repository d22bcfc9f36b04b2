//! Requests of either protocol, and the service that answers them.

use std::convert::Infallible;
use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use kvorum_http2::RequestBody;
use tokio::sync::mpsc;

use crate::net::caller::Caller;

/// A service for the requests of all connections.
pub(crate) trait Answer: Clone + Send + Sync + 'static {
    /// The response body.
    type Body: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static;

    /// Answers one request.
    fn answer(
        &self,
        request: Request<Incoming>,
    ) -> impl Future<Output = Response<Self::Body>> + Send;

    /// The service for the requests of one connection.
    fn on_connection(&self, _caller: &Caller) -> Self {
        self.clone()
    }
}

/// The body of a request.
pub(crate) enum Incoming {
    Http1(hyper::body::Incoming),
    Http2(RequestBody),
    /// The messages of a WebSocket.
    WebSocket(mpsc::Receiver<Bytes>),
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Incoming::Http1(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Incoming::Http2(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Incoming::WebSocket(messages) => {
                messages.poll_recv(cx).map(|message| message.map(Frame::data).map(Ok))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Incoming::Http1(body) => body.is_end_stream(),
            Incoming::Http2(body) => body.is_end_stream(),
            Incoming::WebSocket(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Incoming::Http1(body) => body.size_hint(),
            Incoming::Http2(body) => body.size_hint(),
            Incoming::WebSocket(_) => SizeHint::default(),
        }
    }
}

/// The request that a WebSocket stands for.
#[derive(Clone)]
pub(crate) struct WebSocketCall {
    pub(crate) request: Request<()>,
    /// False if the body ends after the first message.
    pub(crate) takes_many: bool,
    /// Maximum size of a message of the client.
    pub(crate) message_bytes_max: usize,
}
