//! Conditions that end a streaming call from outside: its deadline, the loss of a required leader, the member's
//! shutdown.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{self, Poll};

use http::HeaderMap;
use kvorum_proto::errors::EtcdError;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep};

use super::leader_watch::leader_lost;
use crate::api::errors::CallError;
use crate::api::grpc::context::{Context, requires_leader};
use crate::api::grpc::wire::deadline;

/// Watches for the conditions that end one call.
pub(crate) struct CallEnd {
    leader_lost: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// The client's deadline.
    deadline: Option<Pin<Box<Sleep>>>,
    closing: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl CallEnd {
    /// Starts watching. `headers` tell the deadline, and whether a leader is required.
    pub(crate) fn watch(context: &Context, headers: &HeaderMap) -> CallEnd {
        let timeout = deadline::timeout(headers);
        CallEnd {
            leader_lost: Box::pin(leader_lost(context, requires_leader(headers))),
            // The service has refused a malformed one.
            deadline: timeout.ok().flatten().map(|left| Box::pin(sleep(left))),
            closing: Box::pin(closed(context.is_closing.clone())),
        }
    }

    /// Ready with the error that ends the call. Must not be polled again after that.
    pub(crate) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<CallError> {
        if self.leader_lost.as_mut().poll(cx).is_ready() {
            return Poll::Ready(EtcdError::NoLeader.into());
        }
        if self.closing.as_mut().poll(cx).is_ready() {
            return Poll::Ready(EtcdError::Stopped.into());
        }
        match &mut self.deadline {
            Some(deadline) => deadline.as_mut().poll(cx).map(|()| CallError::DeadlineExceeded),
            None => Poll::Pending,
        }
    }

    /// Waits for the error that ends the call.
    pub(crate) async fn wait(&mut self) -> CallError {
        poll_fn(|cx| self.poll(cx)).await
    }
}

async fn closed(mut closing: watch::Receiver<bool>) {
    // The sender is gone only if the member is.
    let _ = closing.wait_for(|is_closing| *is_closing).await;
}
