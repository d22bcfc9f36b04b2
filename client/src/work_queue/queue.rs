//! The queue, and the work it gives out.

use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use thiserror::Error as ThisError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::schedule::{Next, Schedule, WorkQueueOptions};

/// A queue of keys that need attention. Clones are the same queue.
///
/// See the module [`work_queue`](crate::work_queue) for an example and for guarantees. All methods may be called from any
/// thread.
///
/// ```
/// use std::time::Duration;
///
/// use kvorum_client::work_queue::{NotAdded, WorkQueue, WorkQueueOptions};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let (first, longest) = (Duration::from_millis(1), Duration::from_secs(60));
/// let options = WorkQueueOptions::new().keys(2).pauses(first, longest).per_second(100.0).burst(10);
/// let queue = WorkQueue::new(options);
/// queue.add("a").await.unwrap();
/// queue.add("b").await.unwrap();
/// assert_eq!(queue.try_add("c"), Err(NotAdded::Full));
///
/// let work = queue.next().await.unwrap();
/// assert_eq!((*work.key(), work.failures()), ("a", 0));
/// work.retry();
/// // "a" comes again after its pause.
/// queue.next().await.unwrap().done();
/// queue.next().await.unwrap().done();
/// assert!(queue.is_empty());
/// queue.close();
/// # }
/// ```
pub struct WorkQueue<K: Clone + Eq + Hash> {
    shared: Arc<Shared<K>>,
}

struct Shared<K> {
    state: Mutex<State<K>>,
    /// Notified when there may be a key for a worker, or the queue was closed.
    work: Notify,
    /// Notified when there may be space for another key, or the queue was closed.
    space: Notify,
}

struct State<K> {
    schedule: Schedule<K>,
    is_closed: bool,
}

/// The reason why a key was not added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum NotAdded {
    /// The queue holds as many keys as it may. Try again later, or use [`WorkQueue::add`], which waits.
    #[error("the work queue is full")]
    Full,
    /// The queue was closed.
    #[error("the work queue is closed")]
    Closed,
}

impl<K: Clone + Eq + Hash> Clone for WorkQueue<K> {
    fn clone(&self) -> WorkQueue<K> {
        WorkQueue { shared: self.shared.clone() }
    }
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    /// Creates an empty queue.
    pub fn new(options: WorkQueueOptions) -> WorkQueue<K> {
        let state = Mutex::new(State { schedule: Schedule::new(options), is_closed: false });
        WorkQueue { shared: Arc::new(Shared { state, work: Notify::new(), space: Notify::new() }) }
    }

    /// Adds a key, unless it waits already. Waits while the queue is full. Fails only with [`NotAdded::Closed`].
    pub async fn add(&self, key: K) -> Result<(), NotAdded> {
        loop {
            // Listen before looking, so that space made in between is not missed.
            let space = self.shared.space.notified();
            match self.try_add(key.clone()) {
                Err(NotAdded::Full) => space.await,
                added => return added,
            }
        }
    }

    /// Adds a key, unless it waits already. Fails at once if the queue is full.
    pub fn try_add(&self, key: K) -> Result<(), NotAdded> {
        let mut state = self.shared.lock();
        if state.is_closed {
            return Err(NotAdded::Closed);
        }
        let is_added = state.schedule.add(key);
        drop(state);
        self.shared.work.notify_one();
        if is_added { Ok(()) } else { Err(NotAdded::Full) }
    }

    /// Waits for the next key to work on, as long as the rate demands. Returns `None` once the queue is closed and no key
    /// is ready. Any number of workers may wait. No key is lost if the future is dropped.
    pub async fn next(&self) -> Option<WorkItem<K>> {
        loop {
            let next = {
                let mut state = self.shared.lock();
                match state.schedule.next(Instant::now()) {
                    Next::Nothing | Next::At(_) if state.is_closed => {
                        // Tell the next worker too.
                        self.shared.work.notify_one();
                        return None;
                    }
                    next => next,
                }
            };
            match next {
                Next::Key(key, failures) => {
                    // One notification can stand for several keys, so pass it on to the next worker.
                    self.shared.work.notify_one();
                    let shared = self.shared.clone();
                    return Some(WorkItem { shared, key, failures, is_given_back: false });
                }
                Next::Nothing => self.shared.work.notified().await,
                Next::At(at) => tokio::select! {
                    () = self.shared.work.notified() => {}
                    () = sleep_until(at) => {}
                },
            }
        }
    }

    /// Number of keys in the queue, including those that workers have.
    pub fn len(&self) -> usize {
        self.shared.lock().schedule.len()
    }

    /// True if no key waits, and no worker has one.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Accepts no more keys. Workers get those that are ready, and then `None`; keys that wait after a failure, or for the
    /// rate, are dropped.
    pub fn close(&self) {
        self.shared.lock().is_closed = true;
        self.shared.work.notify_waiters();
        self.shared.work.notify_one();
        self.shared.space.notify_waiters();
    }
}

impl<K> Shared<K> {
    fn lock(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A key that a worker has, from [`WorkQueue::next`]. No other worker gets it meanwhile. Dropping it counts as a failure,
/// so a worker that panics leaves its key to others.
#[must_use = "say `done` or `retry`: dropping this counts as a failure"]
pub struct WorkItem<K: Clone + Eq + Hash> {
    shared: Arc<Shared<K>>,
    key: K,
    failures: u32,
    is_given_back: bool,
}

impl<K: Clone + Eq + Hash> WorkItem<K> {
    /// The key.
    pub fn key(&self) -> &K {
        &self.key
    }

    /// Number of consecutive failures of this key before.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Reports success. The key comes again only if it was added meanwhile, or will be.
    pub fn done(mut self) {
        self.is_given_back = true;
        self.shared.lock().schedule.done(self.key.clone());
        self.shared.work.notify_one();
        self.shared.space.notify_waiters();
    }

    /// Reports a failure. Returns the pause after which the key comes again.
    pub fn retry(mut self) -> Duration {
        self.failed()
    }

    fn failed(&mut self) -> Duration {
        self.is_given_back = true;
        let pause = self.shared.lock().schedule.retry(self.key.clone(), Instant::now());
        self.shared.work.notify_one();
        pause
    }
}

impl<K: Clone + Eq + Hash> Drop for WorkItem<K> {
    fn drop(&mut self) {
        if !self.is_given_back {
            self.failed();
        }
    }
}

impl<K: Clone + Eq + Hash + fmt::Debug> fmt::Debug for WorkItem<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkItem")
            .field("key", &self.key)
            .field("failures", &self.failures)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::{NotAdded, WorkQueue};
    use crate::work_queue::WorkQueueOptions;

    #[tokio::test]
    async fn every_key_is_done_once_by_one_of_many_workers() {
        const KEYS: u32 = 2000;
        let queue = WorkQueue::new(WorkQueueOptions::new().keys(16));
        let work = |queue: WorkQueue<u32>| async move {
            let mut done = Vec::new();
            while let Some(work) = queue.next().await {
                tokio::task::yield_now().await;
                done.push(*work.key());
                work.done();
            }
            done
        };
        let workers: Vec<_> = (0..8).map(|_| tokio::spawn(work(queue.clone()))).collect();
        for key in 0..KEYS {
            queue.add(key).await.unwrap();
        }
        while !queue.is_empty() {
            tokio::task::yield_now().await;
        }
        queue.close();
        let mut counts = BTreeMap::new();
        for worker in workers {
            worker.await.unwrap().into_iter().for_each(|key| *counts.entry(key).or_insert(0) += 1);
        }
        assert_eq!(counts, (0..KEYS).map(|key| (key, 1)).collect());
    }

    #[tokio::test]
    async fn work_that_is_dropped_comes_again() {
        let pause = Duration::from_millis(1);
        let queue = WorkQueue::new(WorkQueueOptions::new().pauses(pause, pause));
        queue.try_add("a").unwrap();
        drop(queue.next().await);
        let again = queue.next().await.unwrap();
        assert_eq!((*again.key(), again.failures()), ("a", 1));
        again.done();
        queue.close();
        assert!(queue.next().await.is_none());
        assert_eq!(queue.add("b").await, Err(NotAdded::Closed));
    }

    #[tokio::test]
    async fn a_full_queue_refuses_or_waits() {
        let queue = WorkQueue::new(WorkQueueOptions::new().keys(1));
        queue.try_add("a").unwrap();
        assert_eq!(queue.try_add("b"), Err(NotAdded::Full));
        let waiting = tokio::spawn({
            let queue = queue.clone();
            async move { queue.add("b").await }
        });
        tokio::task::yield_now().await;
        queue.next().await.unwrap().done();
        waiting.await.unwrap().unwrap();
        assert_eq!(*queue.next().await.unwrap().key(), "b");
    }
}
