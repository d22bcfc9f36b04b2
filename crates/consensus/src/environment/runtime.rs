//! The asynchronous runtime Raft runs on.
//!
//! Raft is generic over its runtime, so that a simulation can supply one. Servers use [`TokioRuntime`]:
//! openraft's own runtime over tokio, except for very short sleeps. Raft sleeps for a microsecond to combine
//! several completions of the log into one notification. Tokio's timer counts milliseconds, so that sleep would delay
//! every acknowledgement by a millisecond. Here it lets other tasks run once instead.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use openraft_rt::{Instant, OptionalSend};
use openraft_rt_tokio::{TokioInstant, TokioRuntime as Inner};

/// A random number from the runtime, which a simulation seeds.
pub(crate) fn random<R: Runtime>() -> u64 {
    rand::Rng::next_u64(&mut R::thread_rng())
}

/// Raft's requirements for a runtime: tasks, timers, channels, randomness.
pub use openraft_rt::AsyncRuntime as Runtime;

/// Starts a task without keeping a handle to it.
pub(crate) fn spawn<R: Runtime>(task: impl Future<Output = ()> + Send + 'static) {
    drop(R::spawn(task));
}

/// Sleeps shorter than this only let the other tasks run once.
const SLEEP_MIN: Duration = Duration::from_micros(100);

/// The tokio runtime, adapted to Raft.
#[derive(Debug)]
pub struct TokioRuntime {
    inner: Inner,
}

/// A sleep on [`TokioRuntime`].
#[derive(Debug)]
pub enum Sleep {
    /// Too short for the timer: lets the other tasks run once.
    Turn {
        /// True once the other tasks have run.
        had: bool,
    },
    /// Long enough for the timer.
    Timer(Pin<Box<tokio::time::Sleep>>),
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match &mut *self {
            Sleep::Turn { had: true } => Poll::Ready(()),
            Sleep::Turn { had } => {
                *had = true;
                context.waker().wake_by_ref();
                Poll::Pending
            }
            Sleep::Timer(sleep) => sleep.as_mut().poll(context),
        }
    }
}

impl Runtime for TokioRuntime {
    type JoinError = <Inner as Runtime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Inner as Runtime>::JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = TokioInstant;
    type TimeoutError = <Inner as Runtime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Inner as Runtime>::Timeout<R, T>;
    type ThreadLocalRng = <Inner as Runtime>::ThreadLocalRng;
    type Mpsc = <Inner as Runtime>::Mpsc;
    type Watch = <Inner as Runtime>::Watch;
    type Oneshot = <Inner as Runtime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Inner as Runtime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Tokio's code for a task, about 10 KB, is compiled once for each type of future.
        Inner::spawn(future.boxed())
    }

    fn sleep(duration: Duration) -> Sleep {
        if duration < SLEEP_MIN {
            Sleep::Turn { had: false }
        } else {
            Sleep::Timer(Box::pin(Inner::sleep(duration)))
        }
    }

    fn sleep_until(deadline: TokioInstant) -> Sleep {
        let now = TokioInstant::now();
        if deadline < now + SLEEP_MIN {
            Sleep::Turn { had: false }
        } else {
            Sleep::Timer(Box::pin(Inner::sleep_until(deadline)))
        }
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: TokioInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        Inner::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Inner::thread_rng()
    }

    fn new(threads: usize) -> TokioRuntime {
        TokioRuntime { inner: Inner::new(threads) }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.inner.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use openraft_rt::testing::Suite;

    use super::*;

    #[test]
    fn the_wrapped_runtime_passes_openrafts_suite() {
        Suite::<TokioRuntime>::test_all();
    }

    #[test]
    fn a_short_sleep_ends() {
        let order = TokioRuntime::new(1).block_on(async {
            let (tx, mut rx) = tokio::sync::mpsc::channel(4);
            let other = tx.clone();
            let sleeper = TokioRuntime::spawn(async move {
                other.send("sleeper before").await.expect("the receiver is there");
                TokioRuntime::sleep(Duration::from_micros(1)).await;
                other.send("sleeper after").await.expect("the receiver is there");
            });
            drop(tx);
            sleeper.await.expect("the task does not panic");
            let mut order = Vec::new();
            while let Some(word) = rx.recv().await {
                order.push(word);
            }
            order
        });
        assert_eq!(order, ["sleeper before", "sleeper after"]);
    }
}
