//! Runs a call's work in a task that outlives the call until its cleanup is done.

use std::convert::Infallible;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::api::errors::CallError;
use crate::api::grpc::context::Permitted;

/// Estimated memory of the task of a call that waits for other clients, and of its watcher.
const WAITING_BYTES: usize = 8 << 10;

/// Tells the work that its call has ended.
pub(super) struct CallEnded(oneshot::Receiver<Infallible>);

impl CallEnded {
    /// True if the call has ended.
    pub(super) fn is_now(&mut self) -> bool {
        matches!(self.0.try_recv(), Err(TryRecvError::Closed))
    }

    /// Returns once the call has ended: its client went away, or its deadline has passed.
    pub(super) async fn wait(&mut self) {
        // Nothing is ever sent; the channel closes when the call is dropped.
        let _ = (&mut self.0).await;
    }
}

/// Runs `work` in its own task. If the call is cancelled, `work` is notified and continues.
pub(super) async fn run<T: Send + 'static, W>(
    client: &Permitted,
    work: impl FnOnce(Permitted, CallEnded) -> W,
) -> Result<T, CallError>
where
    W: Future<Output = Result<T, CallError>> + Send + 'static,
{
    let charge = client.account.lasting(WAITING_BYTES)?;
    let (_here, ended) = oneshot::channel();
    let working = work(client.clone(), CallEnded(ended));
    let task = tokio::spawn(async move {
        let _charge = charge;
        working.await
    });
    task.await.map_err(|error| client.context.task_error(error))?
}
