//! One process's access to a location, and the retries with which it rides out a rate limit.

use std::time::Duration;

use crate::store::{Answer, Call, StoreError};

/// A failed call is repeated for this long. Google Cloud Storage and R2 accept one write a second to an object, and a failover
/// needs two writes in a row, so the time covers a wait behind one other writer.
pub const RETRY_TIME_MAX: Duration = Duration::from_millis(2_500);

/// The pause before a failed call is repeated.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(270);

/// A [`Store`](crate::Store) together with the caller's runtime.
pub trait Client: Sync {
    /// Makes one call on the object `name`, within the caller's time limit.
    fn call_once(&self, name: &str, call: Call) -> impl Future<Output = Answer> + Send;

    /// The time on a monotonic clock.
    fn now(&self) -> Duration;

    /// Waits for this long.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send;

    /// Makes a write that races with others. A client whose time limit is short has to wait longer for this answer.
    fn race(&self, name: &str, call: Call) -> impl Future<Output = Answer> + Send {
        self.call(name, call)
    }

    /// Makes a call, and repeats it for [`RETRY_TIME_MAX`] while it fails.
    ///
    /// Stores signal a rate limit in many ways (429, 503, a closed connection), so every failure is repeated. That is safe, because
    /// a write keeps its condition: if the first attempt was applied, the second one ends in a conflict.
    fn call(&self, name: &str, call: Call) -> impl Future<Output = Answer> + Send {
        async move {
            let deadline = self.now() + RETRY_TIME_MAX;
            loop {
                match self.call_once(name, call.clone()).await {
                    Err(StoreError::Failed(_)) if self.now() + RETRY_PAUSE < deadline => {
                        self.sleep(RETRY_PAUSE).await;
                    }
                    answer => return answer,
                }
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use futures_util::FutureExt;
    use parking_lot::Mutex;

    use super::*;
    use crate::memory::Memory;

    /// A store in memory, behind a function that may answer in its place. Time passes only in `sleep`.
    pub(crate) struct Scripted<F> {
        pub(crate) memory: Memory,
        now: Mutex<Duration>,
        answer: F,
    }

    impl<F: Fn(&Memory, Duration, &str, Call) -> Answer + Sync> Scripted<F> {
        pub(crate) fn new(answer: F) -> Scripted<F> {
            Scripted { memory: Memory::default(), now: Mutex::default(), answer }
        }
    }

    impl<F: Fn(&Memory, Duration, &str, Call) -> Answer + Sync> Client for Scripted<F> {
        async fn call_once(&self, name: &str, call: Call) -> Answer {
            (self.answer)(&self.memory, self.now(), name, call)
        }

        fn now(&self) -> Duration {
            *self.now.lock()
        }

        async fn sleep(&self, time: Duration) {
            *self.now.lock() += time;
        }
    }

    pub(crate) fn finish<T>(future: impl Future<Output = T>) -> T {
        future.now_or_never().expect("a scripted client never waits")
    }

    #[test]
    fn a_call_outlasts_a_rate_limit_of_two_seconds_but_not_an_outage() {
        let failure = StoreError::Failed("429".to_owned());
        for (seconds, expected) in [(2, Ok(None)), (3, Err(failure.clone()))] {
            let client = Scripted::new(|_, now, _, _| match now.as_secs() < seconds {
                true => Err(failure.clone()),
                false => Ok(None),
            });
            assert_eq!(finish(client.call("name", Call::Read)), expected);
        }
    }
}
