//! The response side of a Watch call.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{self, Poll, ready};

use bytes::Bytes;
use futures_util::{FutureExt, Stream};
use http::HeaderMap;
use http_body::Body;
use kvorum_http2::StreamReset;
use kvorum_proto::errors::EtcdError;
use kvorum_watch::{Ended, TooManyStreams};
use tokio::task::AbortHandle;

use super::guard::WatchGuard;
use super::request_task::RequestTask;
use super::shared::{Shared, Wakers};
use super::{CHUNK_BYTES_MAX, response};
use crate::api::errors::CallError;
use crate::api::grpc::call::leader_watch::{leader_lost, leaderless_time_max};
use crate::api::grpc::context::{Context, Requester, requires_leader};
use crate::api::grpc::wire::deadline;
use crate::api::grpc::wire::reply::Messages;
use crate::api::grpc::wire::requests::Requests;
use crate::limits::memory::{Account, Throttle};

/// Starts a call.
pub(crate) fn watch<B>(
    context: Arc<Context>,
    headers: &HeaderMap,
    requests: Requests<B>,
    requester: Requester,
) -> Result<Messages, CallError>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let timeout = deadline::timeout(headers)?;
    context.admit(headers, false)?;
    let (requires_leader, is_observer) = (requires_leader(headers), context.is_observer());
    if is_observer
        && context.components.member.leaderless_time() >= Some(leaderless_time_max(&context))
    {
        return Err(CallError::ObserverCutOff);
    }
    let account = requests.account().clone();
    let wakers = Arc::<Wakers>::default();
    let woken = wakers.clone();
    let opened = context.components.hub.open(&account, Arc::new(move || woken.wake()));
    let stream = opened.map_err(|TooManyStreams| CallError::TooManyWatchStreams)?;
    let guard = WatchGuard::new(requester);
    let shared = Arc::new(Shared { stream, guard, wakers, end: OnceLock::new() });
    let request_task = RequestTask {
        shared: shared.clone(),
        requests,
        reset_delay: leaderless_time_max(&context),
        reset: StreamReset::of_this_request(),
        context: context.clone(),
    };
    let error =
        if requires_leader { EtcdError::NoLeader.into() } else { CallError::ObserverCutOff };
    let leader_lost = leader_lost(&context, requires_leader || is_observer).map(|()| error);
    let request_task = tokio::spawn(request_task.run(leader_lost, timeout));
    let chunks = VecDeque::new();
    Ok(Box::pin(Call {
        shared,
        chunks,
        context,
        request_task: request_task.abort_handle(),
        account,
        throttle: Throttle::default(),
    }))
}

/// A running call. Dropping it cancels all its watchers.
struct Call {
    shared: Arc<Shared>,
    /// Encoded data to send.
    chunks: VecDeque<Bytes>,
    context: Arc<Context>,
    /// The task of the request side.
    request_task: AbortHandle,
    account: Account,
    throttle: Throttle,
}

impl Stream for Call {
    type Item = Result<Bytes, CallError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        let call = self.get_mut();
        catch_unwind(AssertUnwindSafe(|| call.poll_chunk(cx)))
            .unwrap_or_else(|_| Poll::Ready(Err(call.context.note_panic())))
            .map(Some)
    }
}

impl Call {
    /// The next data to send, or the error that has ended the call.
    fn poll_chunk(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<Bytes, CallError>> {
        if let Some(chunk) = self.chunks.pop_front() {
            return Poll::Ready(Ok(chunk));
        }
        // Register the waker first: a change after this line wakes the task.
        self.shared.wakers.responses.register(cx.waker());
        if let Some(error) = self.shared.end.get() {
            return Poll::Ready(Err(error.clone()));
        }
        ready!(self.throttle.poll(&self.account, cx));
        let mut replies = self.shared.stream.drain(CHUNK_BYTES_MAX);
        self.shared.guard.filter(&self.context, &mut replies, &self.shared.stream)?;
        if !replies.is_empty() {
            let header = self.context.header(0).unwrap_or_default();
            response::encode(replies, header, &self.account, &mut self.chunks)?;
        }
        if let Some(chunk) = self.chunks.pop_front() {
            return Poll::Ready(Ok(chunk));
        }
        match self.shared.stream.ended() {
            Some(Ended::Stopped) => Poll::Ready(Err(EtcdError::Stopped.into())),
            Some(Ended::TooManyRequests) => {
                Poll::Ready(Err(EtcdError::RequestTooManyRequests.into()))
            }
            None => Poll::Pending,
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.shared.stream.close();
        self.request_task.abort();
    }
}
