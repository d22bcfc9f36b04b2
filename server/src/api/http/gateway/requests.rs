//! The request messages of a call, as its handler wants them: the body of a gRPC request.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use futures_util::{Stream, stream};
use http_body::{Body, Frame};
use prost_reflect::MessageDescriptor;
use tonic::Status;

use super::decode::decode;
use super::values::{Values, invalid};
use crate::api::grpc::CallBody;

/// The body of a gRPC request: framed messages.
pub(super) enum Requests {
    /// A single message; `None` once it has been read.
    One(Option<Bytes>),
    /// One message for each JSON value, as they arrive.
    Many(Pin<Box<dyn Stream<Item = Bytes> + Send>>),
}

/// Tells the response of a call that its requests have ended with an error. The call itself would wait for more.
#[derive(Default)]
pub(super) struct Failure {
    error: OnceLock<RequestError>,
    waker: AtomicWaker,
}

/// The error that ended the requests of a call.
#[derive(Clone)]
pub(super) struct RequestError {
    pub(super) status: Status,
    /// True if there was no valid request before it.
    pub(super) is_first: bool,
}

impl Requests {
    /// Translates each value of a body to a message of the given type, until one fails.
    pub(super) fn many(
        values: Values<impl CallBody>,
        message: &'static MessageDescriptor,
        failure: Arc<Failure>,
    ) -> Requests {
        let reading = (values, failure, true);
        Requests::Many(Box::pin(stream::unfold(reading, move |state| async move {
            let (mut values, failure, is_first) = state;
            let next = values.next().await.and_then(|value| {
                value.map(|value| decode(&value, message).map_err(invalid)).transpose()
            });
            match next {
                Ok(next) => next.map(|framed| (framed, (values, failure, false))),
                Err(status) => {
                    let text = format!("Failed to decode request: {}", status.message());
                    let status = Status::new(status.code(), text);
                    failure.set(RequestError { status, is_first });
                    None
                }
            }
        })))
    }
}

impl Body for Requests {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let next = match self.get_mut() {
            Requests::One(message) => Poll::Ready(message.take()),
            Requests::Many(messages) => messages.as_mut().poll_next(cx),
        };
        next.map(|framed| framed.map(|framed| Ok(Frame::data(framed))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Requests::One(None))
    }
}

impl Failure {
    fn set(&self, error: RequestError) {
        self.error.get_or_init(|| error);
        self.waker.wake();
    }

    /// Ready once the requests have failed.
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<RequestError> {
        self.waker.register(cx.waker());
        match self.error.get() {
            Some(error) => Poll::Ready(error.clone()),
            None => Poll::Pending,
        }
    }
}
