//! The LeaseKeepAlive call: a stream of requests, answered in order.
//!
//! A client need not wait for a response before it sends the next request: up to [`PENDING_MAX`] requests are processed
//! at the same time, and mostly answered together. A request for a lease that is about to expire delays those behind
//! it; that is the price of the order.
//!
//! The header of a response has the revision at which its request was received, so it never shows a revision at which
//! the lease was already gone.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::Stream;
use futures_util::stream::FuturesOrdered;
use http::HeaderMap;
use kvorum_proto::api::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, ResponseHeader,
};
use kvorum_types::LeaseId;
use prost::Message;

use crate::api::audit::Audited;
use crate::api::errors::CallError;
use crate::api::grpc::call::end::{CallEnd, call_end};
use crate::api::grpc::context::{Context, Permit, Requester};
use crate::api::grpc::wire::decode::decode;
use crate::api::grpc::wire::framing::CallBody;
use crate::api::grpc::wire::prefix::{PREFIX_BYTES, prefix};
use crate::api::grpc::wire::reply::Messages;
use crate::api::grpc::wire::requests::Requests;
use crate::limits::memory::{COVERED_BYTES, Charge, Use};

/// Maximum number of pending requests of a call; the next one is read when the first has been answered.
const PENDING_MAX: usize = 1024;

/// Estimated memory of a pending request.
const PENDING_BYTES: usize = 1024;

/// Maximum number of requests read before other calls of the connection are polled.
const REQUESTS_PER_TURN_MAX: usize = 256;

/// Usual size of a response.
const ANSWER_BYTES: usize = PREFIX_BYTES + 64;

type Answer = Pin<Box<dyn Future<Output = Result<LeaseKeepAliveResponse, CallError>> + Send>>;

/// Starts a call.
pub(crate) fn keep_alive(
    context: Arc<Context>,
    headers: &HeaderMap,
    requests: Requests<impl CallBody>,
    requester: Requester,
) -> Result<Messages, CallError> {
    context.admit(headers, false)?;
    Ok(Box::pin(Call {
        charge: requests.account().empty(Use::Reserved),
        requests: Some(requests),
        requester,
        pending: FuturesOrdered::new(),
        end: call_end(&context, headers),
        last_error: None,

        context,
    }))
}

/// A running call.
struct Call<B> {
    /// `None` once no more requests are read.
    requests: Option<Requests<B>>,
    /// The client, whose permission each request needs.
    requester: Requester,
    /// Pending responses, in the order of their requests.
    pending: FuturesOrdered<Answer>,
    end: CallEnd,
    /// The error that ends the call after the pending responses.
    last_error: Option<CallError>,

    context: Arc<Context>,
    /// The memory of `pending`.
    charge: Charge,
}

impl<B: CallBody> Stream for Call<B> {
    type Item = Result<Bytes, CallError>;

    /// All responses that are ready in order, or the final status of the call.
    fn poll_next(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        let call = self.get_mut();
        let mut answers = BytesMut::new();
        // Read requests first: those read in one turn share one round to the leader.
        if let Err(error) = call.take_requests(cx, &mut answers) {
            call.requests = None;
            call.last_error = Some(error);
        }
        if let Err(error) = call.drain(cx, &mut answers) {
            call.requests = None;
            call.pending = FuturesOrdered::new();
            call.last_error = Some(error);
        }
        call.charge.resize(call.pending.len().saturating_sub(1) * PENDING_BYTES);
        if !answers.is_empty() {
            return Poll::Ready(Some(Ok(call.charge.account().hold(answers.freeze()))));
        }
        if call.requests.is_none() && call.pending.is_empty() {
            return Poll::Ready(call.last_error.take().map(Err));
        }
        call.end.as_mut().poll(cx).map(|error| Some(Err(error)))
    }
}

impl<B: CallBody> Call<B> {
    /// Reads requests while there is capacity for more. A request that needs no waiting is answered at once.
    fn take_requests(
        &mut self,
        cx: &mut task::Context<'_>,
        answers: &mut BytesMut,
    ) -> Result<(), CallError> {
        // A client with unread responses gets smaller batches but is never blocked, or its leases would expire.
        let is_slowed = self.charge.account().is_slowed();
        for _ in 0..if is_slowed { COVERED_BYTES / ANSWER_BYTES } else { REQUESTS_PER_TURN_MAX } {
            let Some(requests) = &mut self.requests else { return Ok(()) };
            // The call's own charge covers one pending request, so it continues when memory is short.
            let pending_count = self.pending.len();
            if pending_count >= PENDING_MAX
                || self.charge.try_grow(pending_count * PENDING_BYTES).is_err()
            {
                return Ok(());
            }
            match requests.poll_next(cx)? {
                Poll::Ready(Some(encoded)) => {
                    let LeaseKeepAliveRequest { id } = decode(&encoded)?;
                    let header = self.context.current_header();
                    let log = self.context.telemetry.audit.as_ref();
                    let audited = self.requester.audit(log, || encoded.clone());
                    let checked = self.requester.permit_now(&self.context, &encoded);
                    if let Some(permit) = &checked {
                        self.requester.record_permit(permit);
                    }
                    // The fast path needs an empty queue, or this response would overtake earlier ones.
                    let next = checked.as_ref().filter(|_| self.pending.is_empty());
                    match next.and_then(|permit| self.context.renew_now(permit, LeaseId(id))) {
                        Some(ttl) => {
                            audited.end(None);
                            put(&LeaseKeepAliveResponse { header, id, ttl }, answers)?;
                        }
                        None => {
                            let checked = checked.ok_or_else(|| (self.requester.clone(), encoded));
                            let context = self.context.clone();
                            let answer = answer(context, checked, header, id, audited);
                            self.pending.push_back(Box::pin(answer));
                        }
                    }
                }
                Poll::Ready(None) => self.requests = None,
                Poll::Pending => return Ok(()),
            }
        }
        // The turn ended without a `Pending` from the requests, so nothing else would wake this task.
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Appends the responses that are ready, up to the first pending one.
    fn drain(
        &mut self,
        cx: &mut task::Context<'_>,
        answers: &mut BytesMut,
    ) -> Result<(), CallError> {
        while let Poll::Ready(Some(answer)) = Pin::new(&mut self.pending).poll_next(cx) {
            put(&answer?, answers)?;
        }
        Ok(())
    }
}

/// Encodes and appends a response.
fn put(answer: &LeaseKeepAliveResponse, answers: &mut BytesMut) -> Result<(), CallError> {
    answers.reserve(ANSWER_BYTES);
    answers.put_slice(&prefix(answer.encoded_len())?);
    answer.encode_raw(answers);
    Ok(())
}

/// Answers a request. One without a permit is checked first.
async fn answer(
    context: Arc<Context>,
    checked: Result<Permit, (Requester, Bytes)>,
    header: Option<ResponseHeader>,
    id: i64,
    audited: Audited,
) -> Result<LeaseKeepAliveResponse, CallError> {
    let renewing = async {
        let permit = match checked {
            Ok(permit) => permit,
            Err((requester, request)) => requester.check(&context, &request).await?,
        };
        audited.permitted(|| None);
        context.renew(&permit, LeaseId(id)).await
    };
    let renewed = renewing.await;
    audited.end(renewed.as_ref().err());
    Ok(LeaseKeepAliveResponse { header, id, ttl: renewed? })
}
