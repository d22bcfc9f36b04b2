//! The runtime as openraft sees it: the member's own, with longer time limits for requests.
//!
//! openraft has no setting for these limits, and takes them from its timers. For example, it drops the answer to a vote request
//! after the shortest election timer, which is half of our election timeout. Members that are further apart could then never
//! elect a leader. A longer timer would slow down every election, so the limits are stretched here instead.

use std::future::Future;
use std::time::Duration;

use openraft_rt::OptionalSend;

use super::runtime::Runtime;

/// The factor for openraft's time limits. It gives a vote request two election timeouts.
const STRETCH: u32 = 4;

/// The runtime `R`, with stretched time limits. Its timers are unchanged.
#[derive(Debug)]
pub(crate) struct RaftRuntime<R>(R);

impl<R: Runtime> Runtime for RaftRuntime<R> {
    type JoinError = R::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = R::JoinHandle<T>;
    type Sleep = R::Sleep;
    type Instant = R::Instant;
    type TimeoutError = R::TimeoutError;
    type Timeout<A, F: Future<Output = A> + OptionalSend> = R::Timeout<A, F>;
    type ThreadLocalRng = R::ThreadLocalRng;
    type Mpsc = R::Mpsc;
    type Watch = R::Watch;
    type Oneshot = R::Oneshot;
    type Mutex<T: OptionalSend + 'static> = R::Mutex<T>;

    fn timeout<A, F: Future<Output = A> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<A, F> {
        R::timeout(duration.saturating_mul(STRETCH), future)
    }

    fn timeout_at<A, F: Future<Output = A> + OptionalSend>(
        deadline: R::Instant,
        future: F,
    ) -> Self::Timeout<A, F> {
        R::timeout_at(deadline, future)
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        R::spawn(future)
    }

    fn sleep(duration: Duration) -> R::Sleep {
        R::sleep(duration)
    }

    fn sleep_until(deadline: R::Instant) -> R::Sleep {
        R::sleep_until(deadline)
    }

    fn is_panic(join_error: &R::JoinError) -> bool {
        R::is_panic(join_error)
    }

    fn thread_rng() -> R::ThreadLocalRng {
        R::thread_rng()
    }

    fn new(threads: usize) -> RaftRuntime<R> {
        RaftRuntime(R::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
