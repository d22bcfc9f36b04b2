//! Decides how long an HTTP/1.1 connection may wait for the head of its next request.
//!
//! A client whose request crosses the close of its connection cannot tell if it was applied, and does not repeat a POST. So
//! an idle connection is closed only when its resources are needed.
//!
//! hyper starts its timeout for a head when the last response is sent, and drops it when the head is complete. This timer
//! ignores hyper's deadline, and counts from the head's first byte.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::future::AbortHandle;
use hyper::rt::{Sleep, Timer};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{HTTP1_HEAD_TIME_MAX, HTTP1_IDLE_TIME_MIN};
use crate::limits::descriptors::Descriptors;
use crate::limits::memory::MemoryLimit;

/// The timer of one connection.
#[derive(Clone)]
pub(super) struct HeadTimer {
    pub(super) descriptors: Arc<Descriptors>,
    pub(super) memory_limit: MemoryLimit,
    /// Closes the connection.
    pub(super) close: AbortHandle,
    /// Signals each read from the socket.
    pub(super) reads: watch::Sender<()>,
}

struct Timeout(Pin<Box<dyn Future<Output = ()> + Send + Sync>>);

impl HeadTimer {
    /// Returns when the connection is to be closed.
    async fn expire(self, mut reads: watch::Receiver<()>) {
        let idle = async {
            // Clients that take turns would otherwise close each other's connections, each just before its next use.
            sleep(HTTP1_IDLE_TIME_MIN).await;
            let _idle = self.descriptors.mark_idle(self.close.clone());
            self.memory_limit.next_shortage().await;
        };
        tokio::select! {
            biased;
            _ = reads.changed() => sleep(HTTP1_HEAD_TIME_MAX).await,
            () = idle => {}
        }
    }
}

impl Timer for HeadTimer {
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(Timeout(Box::pin(self.clone().expire(self.reads.subscribe()))))
    }

    fn sleep_until(&self, _: Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(HTTP1_HEAD_TIME_MAX)
    }
}

impl Sleep for Timeout {}

impl Future for Timeout {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(cx)
    }
}
