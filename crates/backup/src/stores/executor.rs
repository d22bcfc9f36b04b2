//! The runtime behind the blocking calls of the stores, and their cancellation.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::error::Error;

/// The time limit for discarding the chunks of a broken upload.
const CLEANUP_TIME_MAX: Duration = Duration::from_secs(2);

/// Runs futures for threads that block. Clones share the runtime and the cancellation.
///
/// It may be dropped anywhere, but must not be waited on from a thread of an async runtime.
#[derive(Clone, Debug)]
pub struct Executor(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// None only while this is dropped.
    runtime: Option<Runtime>,
    is_cancelled: watch::Sender<bool>,
    interrupts: Notify,
}

impl Executor {
    /// Starts a runtime with one thread.
    pub fn new() -> io::Result<Executor> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("kv-backup-io")
            .enable_all()
            .build()?;
        Ok(Executor(Arc::new(Shared {
            runtime: Some(runtime),
            is_cancelled: watch::Sender::new(false),
            interrupts: Notify::new(),
        })))
    }

    /// Ends all calls, now and later, with [`Error::Cancelled`].
    pub fn cancel(&self) {
        self.0.is_cancelled.send_replace(true);
    }

    /// Ends the store requests in flight with [`Error::Request`]. Later ones, `block_on` and `sleep` are not affected.
    pub fn interrupt(&self) {
        self.0.interrupts.notify_waiters();
    }

    /// Waits for a future, unless this is cancelled.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> Result<T, Error> {
        let mut is_cancelled = self.0.is_cancelled.subscribe();
        self.runtime().block_on(async {
            match select(pin!(is_cancelled.wait_for(|it| *it)), pin!(future)).await {
                Either::Left(_) => Err(Error::Cancelled),
                Either::Right((done, _)) => Ok(done),
            }
        })
    }

    /// Sleeps, unless this is cancelled.
    pub fn sleep(&self, time: Duration) -> Result<(), Error> {
        self.block_on(async { tokio::time::sleep(time).await })
    }

    /// Waits for a store request, unless this is cancelled or interrupted.
    pub(super) fn request<T>(&self, request: impl Future<Output = T>) -> Result<T, Error> {
        let interrupted = self.0.interrupts.notified();
        self.block_on(async {
            match select(pin!(request), pin!(interrupted)).await {
                Either::Left((done, _)) => Ok(done),
                Either::Right(_) => Err(Error::Request("aborted to free disk space".to_owned())),
            }
        })?
    }

    /// Makes a request of file system calls. They run on another thread, which is left behind if they hang.
    pub(super) fn request_blocking<T: Send + 'static>(
        &self,
        calls: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let joined = self.request(async { tokio::task::spawn_blocking(calls).await })?;
        joined.map_err(|error| Error::Request(error.to_string()))
    }

    /// Runs a task on the runtime's thread.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime().spawn(task)
    }

    /// Waits a short time for a cleanup, even after a cancellation, and ignores its result.
    pub(super) fn clean_up(&self, cleanup: impl Future) {
        let limited = async { tokio::time::timeout(CLEANUP_TIME_MAX, cleanup).await };
        drop(self.runtime().block_on(limited));
    }

    fn runtime(&self) -> &Runtime {
        self.0.runtime.as_ref().expect("the executor is not being dropped")
    }
}

impl Drop for Shared {
    /// A call into a network file system may hang, and is not waited for.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupt_ends_only_the_request_in_flight() {
        let executor = Executor::new().unwrap();
        let hanging = async {
            executor.interrupt();
            std::future::pending::<()>().await;
        };
        assert!(matches!(executor.request(hanging), Err(Error::Request(_))));
        executor.request(tokio::task::yield_now()).unwrap();
        let other = async {
            executor.interrupt();
            tokio::task::yield_now().await;
        };
        executor.block_on(other).unwrap();
    }

    #[test]
    fn a_cancellation_ends_a_hanging_file_system_call_and_all_later_ones() {
        let executor = Executor::new().unwrap();
        let (_tx, rx) = std::sync::mpsc::sync_channel::<()>(0);
        let canceller = executor.clone();
        let hanging = move || {
            canceller.cancel();
            rx.recv()
        };
        assert!(matches!(executor.request_blocking(hanging), Err(Error::Cancelled)));
        assert!(matches!(executor.sleep(Duration::ZERO), Err(Error::Cancelled)));
    }

    #[test]
    fn an_executor_can_be_dropped_inside_a_runtime() {
        let inner = Executor::new().unwrap();
        Executor::new().unwrap().block_on(async { drop(inner) }).unwrap();
    }
}
