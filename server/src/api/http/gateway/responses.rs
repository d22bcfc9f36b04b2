//! The response messages of a call, read as a gRPC client reads them.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Response};
use http_body::Body;
use tokio::time::{Sleep, sleep};
use tonic::{Code, Status};

use super::requests::Failure;
use crate::api::errors::CallError;
use crate::api::grpc::ReplyBody;
use crate::limits::memory::{Account, Charge, Use};

/// Length of the prefix of a message: a compression flag and the length.
const PREFIX_BYTES: usize = 1 + size_of::<u32>();

/// Time for the responses to valid requests after an invalid one, which ends the call.
const LAST_RESPONSES_TIME: Duration = Duration::from_millis(500);

/// The response messages of one call.
pub(super) struct Responses {
    body: ReplyBody,
    /// Received data that has not been returned: as it came, if it began with a message.
    received: Bytes,
    /// A message that comes in several chunks. While it is not empty, `received` is.
    joined: BytesMut,
    /// The memory of `joined`.
    charge: Charge,
    /// Set if the call streams its requests.
    failure: Option<Arc<Failure>>,
    /// Time that is left for responses after the requests have failed.
    last: Option<Pin<Box<Sleep>>>,
}

impl Responses {
    /// Reads the messages of `response`. Fails if the call has failed without any.
    pub(super) fn new(
        response: Response<ReplyBody>,
        account: &Account,
        failure: Option<Arc<Failure>>,
    ) -> Result<Responses, Status> {
        failed(response.headers())?;
        let body = response.into_body();
        let received = Bytes::new();
        let joined = BytesMut::new();
        let charge = account.empty(Use::Reserved);
        Ok(Responses { body, received, joined, charge, failure, last: None })
    }

    /// The account of the client.
    pub(super) fn account(&self) -> &Account {
        self.charge.account()
    }

    /// The next message; `None` if the call has ended well.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Like [`Responses::next`]. Must not be polled again after the end or an error.
    pub(super) fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(message) = self.take_whole() {
                return Poll::Ready(Some(Ok(message)));
            }
            let frame = match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(frame) => frame,
                Poll::Pending => return self.poll_failure(cx).map(|status| Some(Err(status))),
            };
            let Some(Ok(frame)) = frame else { return Poll::Ready(self.end(cx)) };
            match frame.into_data() {
                Ok(data) => self.add(data)?,
                Err(frame) => {
                    let trailers = frame.into_trailers().unwrap_or_default();
                    return Poll::Ready(match failed(&trailers) {
                        Ok(()) => self.end(cx),
                        Err(status) => Some(Err(status)),
                    });
                }
            }
        }
    }

    /// Ready if the requests have ended with an error, which a watch would never tell.
    fn poll_failure(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        let Some(failure) = &self.failure else { return Poll::Pending };
        let error = ready!(failure.poll(cx));
        if !error.is_first {
            // The responses to the requests before it may be in flight.
            let last = self.last.get_or_insert_with(|| Box::pin(sleep(LAST_RESPONSES_TIME)));
            ready!(last.as_mut().poll(cx));
        }
        Poll::Ready(error.status)
    }

    /// The end of a call that took its requests for complete. They may have ended with an error.
    fn end(&self, cx: &mut Context<'_>) -> Option<Result<Bytes, Status>> {
        match self.failure.as_ref().map(|failure| failure.poll(cx)) {
            Some(Poll::Ready(error)) => Some(Err(error.status)),
            _ => None,
        }
    }

    fn add(&mut self, data: Bytes) -> Result<(), Status> {
        if self.received.is_empty() && self.joined.is_empty() {
            self.received = data;
            return Ok(());
        }
        if self.joined.is_empty() {
            let bytes = announced_length(&self.received).unwrap_or(0);
            let refused = |shortage| CallError::ResponseTooLarge(shortage);
            self.charge.grow_now(bytes).map_err(refused)?;
            self.joined.reserve(bytes);
        }
        self.joined.extend_from_slice(&std::mem::take(&mut self.received));
        self.joined.extend_from_slice(&data);
        Ok(())
    }

    /// Removes the first message from the received data, if it is complete.
    fn take_whole(&mut self) -> Option<Bytes> {
        if !self.joined.is_empty() {
            length(&self.joined)?;
            self.received =
                self.charge.take().into_response(std::mem::take(&mut self.joined).freeze());
        }
        let end = length(&self.received)?;
        Some(self.received.split_to(end).slice(PREFIX_BYTES..))
    }
}

/// The length of the message at the start of `data` with its prefix; `None` while it is incomplete.
fn length(data: &[u8]) -> Option<usize> {
    announced_length(data).filter(|end| *end <= data.len())
}

fn announced_length(data: &[u8]) -> Option<usize> {
    let [_, length @ ..] = *data.first_chunk::<PREFIX_BYTES>()?;
    PREFIX_BYTES.checked_add(usize::try_from(u32::from_be_bytes(length)).ok()?)
}

/// The error of a call, from its headers or trailers.
fn failed(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}
