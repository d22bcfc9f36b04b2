//! Shared runs: several callers wait for one run of the same work.

use std::future::Future;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;

/// Runs of one kind of work, one after the other.
///
/// - A caller gets the result of a run that started after the call.
/// - However many callers there are, at most one run is active and one is pending.
pub(crate) struct SharedRuns<T: Clone> {
    running: Arc<tokio::sync::Mutex<()>>,
    /// The pending run.
    next: Arc<Mutex<Option<Run<T>>>>,
}

type Run<T> = Shared<BoxFuture<'static, Option<T>>>;

impl<T: Clone> Default for SharedRuns<T> {
    fn default() -> SharedRuns<T> {
        SharedRuns { running: Arc::default(), next: Arc::default() }
    }
}

impl<T: Clone + Send + Sync + 'static> SharedRuns<T> {
    /// Starts a run of `work`, or joins the pending run of an earlier caller. The run continues when its callers are
    /// dropped. `None` if the runtime has ended or the work has panicked.
    pub(crate) async fn join(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let run = self.next.lock().get_or_insert_with(|| self.begin(work)).clone();
        run.await
    }

    fn begin(&self, work: impl Future<Output = T> + Send + 'static) -> Run<T> {
        let running = self.running.clone();
        let next = self.next.clone();
        let task = tokio::spawn(async move {
            let _running = running.lock_owned().await;
            // Later callers need a new run: this one may miss what they have just changed.
            *next.lock() = None;
            work.await
        });
        async move { task.await.ok() }.boxed().shared()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::future::join_all;
    use tokio::sync::Semaphore;
    use tokio::task::yield_now;

    use super::*;

    /// Lets all tasks run as far as they can without the gate.
    async fn settle() {
        for _ in 0..100 {
            yield_now().await;
        }
    }

    #[tokio::test]
    async fn callers_during_a_run_share_the_next_one() {
        let runs = Arc::new(SharedRuns::default());
        let (begun, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
        let ask = || {
            let (runs, begun, gate) = (runs.clone(), begun.clone(), gate.clone());
            tokio::spawn(async move {
                let work = async move {
                    let number = begun.fetch_add(1, Ordering::SeqCst);
                    gate.acquire().await.unwrap().forget();
                    number
                };
                runs.join(work).await
            })
        };
        let first = ask();
        settle().await;
        let others: Vec<_> = (0..50).map(|_| ask()).collect();
        settle().await;
        assert_eq!(begun.load(Ordering::SeqCst), 1, "the others wait");
        gate.add_permits(2);
        assert_eq!(first.await.unwrap(), Some(0));
        for other in join_all(others).await {
            assert_eq!(other.unwrap(), Some(1));
        }
        assert_eq!(begun.load(Ordering::SeqCst), 2);
        gate.add_permits(1);
        assert_eq!(ask().await.unwrap(), Some(2), "and later ones have runs of their own");
    }

    #[tokio::test]
    async fn a_run_completes_for_the_others_when_its_first_caller_is_gone() {
        let runs = Arc::new(SharedRuns::default());
        let gate = Arc::new(Semaphore::new(0));
        let ask = |number: usize| {
            let (runs, gate) = (runs.clone(), gate.clone());
            tokio::spawn(async move {
                let work = async move {
                    gate.acquire().await.unwrap().forget();
                    number
                };
                runs.join(work).await
            })
        };
        let _running = ask(0);
        settle().await;
        let gone = ask(1);
        settle().await;
        let stays = ask(2);
        settle().await;
        gone.abort();
        gate.add_permits(2);
        assert_eq!(stays.await.unwrap(), Some(1));
    }
}
