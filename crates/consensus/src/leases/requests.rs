//! The queue of lease requests from this member's clients that wait for the leader's answer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kvorum_proto::peer::LeaseRequest;
use kvorum_types::{LeaseId, Position};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::environment::{Clock, LeaseError};

/// Size of the queue. As large as the number of client requests that can be pending.
const REQUESTS_MAX: usize = 64 * 1024;

/// Number of leases in one batch. This is one or two milliseconds of work on the thread that also sends heartbeats.
const BATCH_MAX: usize = 2 * 1024;

/// A client's request about one lease, with an answer of type `A`.
pub(super) struct PendingRequest<A> {
    pub(super) id: LeaseId,
    answer: oneshot::Sender<Result<A, LeaseError>>,
    /// Time of arrival, by the member's clock.
    since: Duration,
    _permit: OwnedSemaphorePermit,
}

/// The remaining time of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Remaining {
    /// None if the lease does not exist.
    pub(super) left: Option<Duration>,
    /// The position that must be applied on this member before it reads the lease from its own state. None if that is
    /// already the case.
    pub(super) read: Option<Position>,
}

/// Requests that are answered together.
#[derive(Default)]
pub(super) struct Batch {
    /// Leases to renew. The answer is the TTL.
    pub(super) renew: VecDeque<PendingRequest<i64>>,
    pub(super) look_up: VecDeque<PendingRequest<Remaining>>,
}

/// The queue of pending requests.
pub(crate) struct LeaseRequests {
    clock: Arc<Clock>,
    permits: Arc<Semaphore>,
    queue: Mutex<Queue>,
    wake: Notify,
}

#[derive(Default)]
struct Queue {
    waiting: Batch,
    /// True from the moment the handling task is woken until it finds the queue empty.
    is_awake: bool,
    stopped: bool,
}

impl<A> PendingRequest<A> {
    /// Sends the answer. Does nothing if the client has gone.
    pub(super) fn answer(self, answer: A) {
        let _ = self.answer.send(Ok(answer));
    }

    fn fail(self, error: LeaseError) {
        let _ = self.answer.send(Err(error));
    }

    fn is_awaited(&self) -> bool {
        !self.answer.is_closed()
    }
}

impl Batch {
    pub(super) fn is_empty(&self) -> bool {
        self.renew.is_empty() && self.look_up.is_empty()
    }

    pub(super) fn to_request(&self) -> LeaseRequest {
        LeaseRequest {
            renew: self.renew.iter().map(|request| request.id.0).collect(),
            look_up: self.look_up.iter().map(|request| request.id.0).collect(),
        }
    }

    /// The arrival of the oldest keep-alive.
    pub(super) fn first_arrival(&self) -> Option<Duration> {
        self.renew.iter().map(|request| request.since).min()
    }

    /// The arrival of the last keep-alive, if the batch is full and later ones may be left in the queue.
    pub(super) fn cut_at(&self) -> Option<Duration> {
        self.renew.get(BATCH_MAX - 1).map(|request| request.since)
    }

    fn fail(self, error: LeaseError) {
        self.renew.into_iter().for_each(|request| request.fail(error));
        self.look_up.into_iter().for_each(|request| request.fail(error));
    }

    /// Removes and returns the requests that arrived at `before` or earlier.
    fn take_expired(&mut self, before: Duration) -> Batch {
        Batch {
            renew: take_expired(&mut self.renew, before),
            look_up: take_expired(&mut self.look_up, before),
        }
    }
}

fn take_expired<A>(
    waiting: &mut VecDeque<PendingRequest<A>>,
    before: Duration,
) -> VecDeque<PendingRequest<A>> {
    let is_expired = |request: &PendingRequest<A>| request.since <= before;
    if !waiting.iter().any(is_expired) {
        return VecDeque::new();
    }
    let (expired, left) = waiting.drain(..).partition(is_expired);
    *waiting = left;
    expired
}

/// Takes up to [`BATCH_MAX`] requests, and drops those whose clients have gone.
fn take_awaited<A>(waiting: &mut VecDeque<PendingRequest<A>>) -> VecDeque<PendingRequest<A>> {
    let mut taken = VecDeque::new();
    while taken.len() < BATCH_MAX
        && let Some(request) = waiting.pop_front()
    {
        if request.is_awaited() {
            taken.push_back(request);
        }
    }
    taken
}

impl LeaseRequests {
    pub(crate) fn new(clock: Arc<Clock>) -> LeaseRequests {
        let permits = Arc::new(Semaphore::new(REQUESTS_MAX));
        LeaseRequests { clock, permits, queue: Mutex::default(), wake: Notify::new() }
    }

    /// Renews a lease. Returns its TTL in seconds, or 0 if the lease does not exist.
    pub(super) async fn renew(&self, id: LeaseId) -> Result<i64, LeaseError> {
        self.ask(id, |waiting| &mut waiting.renew).await
    }

    /// Asks for the remaining time of a lease.
    pub(super) async fn look_up(&self, id: LeaseId) -> Result<Remaining, LeaseError> {
        self.ask(id, |waiting| &mut waiting.look_up).await
    }

    async fn ask<A>(
        &self,
        id: LeaseId,
        among: impl FnOnce(&mut Batch) -> &mut VecDeque<PendingRequest<A>>,
    ) -> Result<A, LeaseError> {
        let permit = self.permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| LeaseError::TooManyRequests)?;
        let (answer, answered) = oneshot::channel();
        let request = PendingRequest { id, answer, since: self.clock.now(), _permit: permit };
        // In a block, so that the guard is dropped before the wait.
        let needs_wake = {
            let mut queue = self.queue.lock();
            if queue.stopped {
                return Err(LeaseError::Stopped);
            }
            among(&mut queue.waiting).push_back(request);
            !std::mem::replace(&mut queue.is_awake, true)
        };
        if needs_wake {
            self.wake.notify_one();
        }
        answered.await.unwrap_or(Err(LeaseError::Stopped))
    }

    /// Waits until there are pending requests.
    pub(super) async fn wait_for_work(&self) {
        self.wake.notified().await;
    }

    /// Takes the next batch, oldest requests first. If it is empty, the next request wakes the handling task again.
    pub(super) fn take(&self) -> Batch {
        let mut queue = self.queue.lock();
        let waiting = &mut queue.waiting;
        let renew = take_awaited(&mut waiting.renew);
        let batch = Batch { renew, look_up: take_awaited(&mut waiting.look_up) };
        queue.is_awake = !batch.is_empty();
        batch
    }

    /// Puts unanswered requests back at the front of the queue. Those that have waited longer than `timeout` fail with
    /// `error`.
    pub(super) fn retry_first(&self, batch: Batch, timeout: Duration, error: LeaseError) {
        self.requeue(batch, timeout, error, |waiting, batch| {
            let renew = std::mem::replace(&mut waiting.renew, batch.renew);
            waiting.renew.extend(renew);
            let look_up = std::mem::replace(&mut waiting.look_up, batch.look_up);
            waiting.look_up.extend(look_up);
        });
    }

    /// Puts requests at the end of the queue, so that they delay no others. Those that have waited longer than
    /// `timeout` fail with `error`.
    pub(super) fn retry_last(&self, batch: Batch, timeout: Duration, error: LeaseError) {
        self.requeue(batch, timeout, error, |waiting, batch| {
            waiting.renew.extend(batch.renew);
            waiting.look_up.extend(batch.look_up);
        });
    }

    fn requeue(
        &self,
        mut batch: Batch,
        timeout: Duration,
        error: LeaseError,
        put: impl FnOnce(&mut Batch, Batch),
    ) {
        let before = self.clock.now().checked_sub(timeout);
        let expired = before.map(|before| batch.take_expired(before)).unwrap_or_default();
        expired.fail(error);
        if batch.is_empty() {
            return;
        }
        let mut queue = self.queue.lock();
        if queue.stopped {
            drop(queue);
            return batch.fail(LeaseError::Stopped);
        }
        put(&mut queue.waiting, batch);
        let needs_wake = !std::mem::replace(&mut queue.is_awake, true);
        drop(queue);
        if needs_wake {
            self.wake.notify_one();
        }
    }

    /// True if no request waits for its answer.
    pub(crate) fn is_idle(&self) -> bool {
        self.permits.available_permits() == REQUESTS_MAX
    }

    /// Fails the requests that have waited longer than `timeout`.
    pub(crate) fn sweep(&self, timeout: Duration, error: LeaseError) {
        let Some(before) = self.clock.now().checked_sub(timeout) else { return };
        let expired = self.queue.lock().waiting.take_expired(before);
        expired.fail(error);
    }

    /// Fails all pending requests, and refuses new ones.
    pub(crate) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stopped = true;
        let waiting = std::mem::take(&mut queue.waiting);
        drop(queue);
        waiting.fail(LeaseError::Stopped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(id: i64) -> (PendingRequest<i64>, oneshot::Receiver<Result<i64, LeaseError>>) {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let (answer, answered) = oneshot::channel();
        let since = Duration::from_secs(1);
        (PendingRequest { id: LeaseId(id), answer, since, _permit: permit }, answered)
    }

    fn batch(requests: impl IntoIterator<Item = PendingRequest<i64>>) -> Batch {
        Batch { renew: requests.into_iter().collect(), look_up: VecDeque::new() }
    }

    #[test]
    fn retried_keep_alives_do_not_delay_other_requests() {
        let requests = LeaseRequests::new(Arc::new(Clock::new(|| Duration::from_secs(2))));
        let ((first, _a), (second, _b), (waits, _c)) = (request(1), request(2), request(3));
        let (gone, _) = request(4);
        let (timeout, error) = (Duration::from_secs(5), LeaseError::Timeout);
        requests.retry_last(batch([waits]), timeout, error);
        requests.retry_last(batch([gone, second]), timeout, error);
        requests.retry_first(batch([first]), timeout, error);
        let order = requests.take().renew.iter().map(|request| request.id.0).collect::<Vec<_>>();
        assert_eq!(order, [1, 3, 2]);
        assert!(requests.take().is_empty());
    }

    #[test]
    fn requests_that_waited_too_long_fail() {
        let requests = LeaseRequests::new(Arc::new(Clock::new(|| Duration::from_secs(9))));
        let (old, mut answered) = request(1);
        requests.retry_last(batch([old]), Duration::from_secs(8), LeaseError::NoLeader);
        assert_eq!(answered.try_recv(), Ok(Err(LeaseError::NoLeader)));
        let (late, mut answered) = request(2);
        requests.retry_last(batch([late]), Duration::from_secs(10), LeaseError::NoLeader);
        requests.sweep(Duration::from_secs(8), LeaseError::Timeout);
        assert_eq!(answered.try_recv(), Ok(Err(LeaseError::Timeout)));
    }
}
