//! The queue of linearizable reads: each waits for the index that must be applied here before it may be served.
//!
//! A waiting read is confirmed by a *round*: after the read arrived, the leader asks a majority whether it still leads,
//! and names the newest entry it knows to be committed. A round confirms all reads that waited when it
//! began. A few rounds run at a time; while all do, arriving reads gather for the next.
//! A follower's round is a request to the leader, which lets it share one of the leader's own rounds.
//!
//! ```text
//! read -> waiting -> round -> index -> applied here? -> served
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_types::Position;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::environment::{Clock, ReadBarrierError};

/// The most waiting reads.
const READS_MAX: usize = 64 * 1024;

/// A waiting read.
pub(crate) struct WaitingRead {
    waiter: Waiter,
    /// The arrival time of the read, on the member's clock.
    since: Duration,
}

enum Waiter {
    /// A client of this member: answered when the index is applied here.
    Client(oneshot::Sender<Result<(), ReadBarrierError>>),
    /// A client of this member that waits for the applier itself: gets the index.
    Index(oneshot::Sender<Result<Position, ReadBarrierError>>),
    /// A follower: gets the index, or no answer if this member cannot confirm one.
    Follower(oneshot::Sender<Position>),
}

/// The reads that wait on this member.
///
/// - `applied` is one more than the newest index applied and published; 0 while nothing is. It only grows.
/// - `count` is the number of reads that wait, are confirmed, or take part in a round. It is at most [`READS_MAX`].
pub(crate) struct Reads {
    clock: Arc<Clock>,
    queue: Mutex<Queue>,
    wake: Notify,
    applied: AtomicU64,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<WaitingRead>,
    /// Confirmed reads by the index that must be applied before they are served.
    confirmed: BTreeMap<u64, Vec<WaitingRead>>,
    count: usize,
    is_awake: bool,
    stopped: bool,
}

impl Queue {
    /// Counts one more read, unless the queue is full or stopped.
    fn admit(&mut self) -> Result<(), ReadBarrierError> {
        if self.stopped {
            return Err(ReadBarrierError::Stopped);
        }
        if self.count >= READS_MAX {
            return Err(ReadBarrierError::TooManyRequests);
        }
        self.count += 1;
        Ok(())
    }

    /// Checks `count` against the reads in this queue and `taken_count` others that the caller holds.
    fn check_count(&self, taken_count: usize) {
        let queued = || self.waiting.len() + self.confirmed.values().map(Vec::len).sum::<usize>();
        debug_assert!(
            (queued() + taken_count..=READS_MAX).contains(&self.count),
            "{} reads are counted, {} queued and {taken_count} taken",
            self.count,
            queued()
        );
    }
}

impl Reads {
    pub(crate) fn new(clock: Arc<Clock>, applied: Option<u64>) -> Reads {
        let applied = AtomicU64::new(applied.map_or(0, |index| index + 1));
        Reads { clock, queue: Mutex::default(), wake: Notify::new(), applied }
    }

    /// Waits until a read may be served here.
    pub(crate) async fn barrier(&self) -> Result<(), ReadBarrierError> {
        let (answer, served) = oneshot::channel();
        self.push(Waiter::Client(answer))?;
        served.await.unwrap_or(Err(ReadBarrierError::Stopped))
    }

    /// Waits for the first half of a barrier: the index that must be applied before a read may be served here.
    pub(crate) async fn index(&self) -> Result<Position, ReadBarrierError> {
        let (answer, confirmed) = oneshot::channel();
        self.push(Waiter::Index(answer))?;
        confirmed.await.unwrap_or(Err(ReadBarrierError::Stopped))
    }

    /// Waits for the index that a follower's reads must wait for. None if this member cannot confirm one.
    pub(crate) async fn index_for_follower(&self) -> Option<Position> {
        let (answer, confirmed) = oneshot::channel();
        self.push(Waiter::Follower(answer)).ok()?;
        confirmed.await.ok()
    }

    /// Waits until `index`, which is known to be committed, is applied here.
    pub(crate) async fn applied_up_to(&self, index: u64) -> Result<(), ReadBarrierError> {
        let (answer, served) = oneshot::channel();
        let waiting = WaitingRead { waiter: Waiter::Client(answer), since: self.clock.now() };
        self.queue.lock().admit()?;
        // Only the index of the position is used.
        self.confirmed(vec![waiting], Position::new(0, index));
        served.await.unwrap_or(Err(ReadBarrierError::Stopped))
    }

    fn push(&self, waiter: Waiter) -> Result<(), ReadBarrierError> {
        let mut queue = self.queue.lock();
        queue.admit()?;
        queue.waiting.push(WaitingRead { waiter, since: self.clock.now() });
        let needs_wake = !queue.is_awake;
        queue.is_awake = true;
        drop(queue);
        if needs_wake {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Waits until there are reads to confirm.
    pub(crate) async fn wait_for_work(&self) {
        self.wake.notified().await;
    }

    /// Takes all waiting reads for the next round. If there are none, the next read to arrive wakes the task.
    ///
    /// Only a leader's round serves followers. If they waited for another member's answer, two members that each take
    /// the other for the leader would wait for each other.
    pub(crate) fn take(&self, as_leader: bool) -> Vec<WaitingRead> {
        let mut queue = self.queue.lock();
        let mut waiting = std::mem::take(&mut queue.waiting);
        let mut refused = Vec::new();
        if !as_leader {
            refused
                .extend(waiting.extract_if(.., |read| matches!(read.waiter, Waiter::Follower(_))));
            queue.count -= refused.len();
        }
        queue.check_count(waiting.len());
        queue.is_awake = !waiting.is_empty();
        drop(queue);
        drop(refused);
        waiting
    }

    /// Serves reads that a round has confirmed, as soon as `read` is applied here.
    pub(crate) fn confirmed(&self, reads: Vec<WaitingRead>, read: Position) {
        let mut served = Vec::with_capacity(reads.len());
        let mut queue = self.queue.lock();
        if queue.stopped {
            drop(queue);
            serve(reads, Err(ReadBarrierError::Stopped));
            return;
        }
        for waiting in reads {
            match waiting.waiter {
                // A follower applies the index itself, so it need not wait for this member's applier.
                Waiter::Follower(answer) => {
                    queue.count -= 1;
                    let _ = answer.send(read);
                }
                Waiter::Index(answer) => {
                    queue.count -= 1;
                    let _ = answer.send(Ok(read));
                }
                Waiter::Client(_) => served.push(waiting),
            }
        }
        // Checked under the lock that `applied` takes, so that the next call of `applied` finds a read that is put
        // aside here.
        if self.applied.load(Ordering::Acquire) <= read.index {
            queue.confirmed.entry(read.index).or_default().append(&mut served);
            return;
        }
        queue.count -= served.len();
        drop(queue);
        serve(served, Ok(()));
    }

    /// Puts reads back after a failed round, to wait for the next one. Followers' reads are dropped: followers ask
    /// again.
    pub(crate) fn requeue(&self, mut reads: Vec<WaitingRead>) {
        let mut queue = self.queue.lock();
        if queue.stopped {
            drop(queue);
            serve(reads, Err(ReadBarrierError::Stopped));
            return;
        }
        let is_followers = |read: &mut WaitingRead| matches!(read.waiter, Waiter::Follower(_));
        let followers: Vec<_> = reads.extract_if(.., is_followers).collect();
        queue.count -= followers.len();
        queue.waiting.splice(..0, reads);
        queue.check_count(0);
        drop(queue);
        drop(followers);
        self.wake.notify_one();
    }

    /// Serves the reads that waited for an index up to `index`, which has been applied and published.
    pub(crate) fn applied(&self, index: u64) {
        let next = self.applied.fetch_max(index + 1, Ordering::AcqRel);
        debug_assert!(next <= index, "entry {index} is applied, but {next} was next");
        let mut queue = self.queue.lock();
        if queue.confirmed.is_empty() {
            return;
        }
        let later = queue.confirmed.split_off(&(index + 1));
        let served = std::mem::replace(&mut queue.confirmed, later);
        queue.count -= served.values().map(Vec::len).sum::<usize>();
        drop(queue);
        for reads in served.into_values() {
            serve(reads, Ok(()));
        }
    }

    /// Fails reads that have waited longer than `timeout`.
    pub(crate) fn sweep(&self, timeout: Duration) {
        let Some(before) = self.clock.now().checked_sub(timeout) else { return };
        let mut queue = self.queue.lock();
        let unconfirmed = take_expired(&mut queue.waiting, before);
        let mut unapplied = Vec::new();
        for reads in queue.confirmed.values_mut() {
            unapplied.append(&mut take_expired(reads, before));
        }
        queue.confirmed.retain(|_, reads| !reads.is_empty());
        queue.count -= unconfirmed.len() + unapplied.len();
        queue.check_count(0);
        drop(queue);
        serve(unconfirmed, Err(ReadBarrierError::Timeout));
        serve(unapplied, Err(ReadBarrierError::TimeoutApplying));
    }

    /// The index of the first entry that is not applied and published yet.
    pub(crate) fn first_unapplied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// True if no read waits.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.lock().count == 0
    }

    /// Accepts no more reads, and fails all that wait.
    pub(crate) fn stop(&self) {
        let mut queue = self.queue.lock();
        queue.stopped = true;
        queue.count = 0;
        let mut reads = std::mem::take(&mut queue.waiting);
        reads.extend(std::mem::take(&mut queue.confirmed).into_values().flatten());
        drop(queue);
        serve(reads, Err(ReadBarrierError::Stopped));
    }
}

fn take_expired(reads: &mut Vec<WaitingRead>, before: Duration) -> Vec<WaitingRead> {
    reads.extract_if(.., |read| read.since <= before).collect()
}

fn serve(reads: Vec<WaitingRead>, result: Result<(), ReadBarrierError>) {
    for read in reads {
        // Followers get no answer, and clients that went away need none.
        match (read.waiter, result) {
            (Waiter::Client(answer), result) => _ = answer.send(result),
            (Waiter::Index(answer), Err(error)) => _ = answer.send(Err(error)),
            (Waiter::Index(_), Ok(())) => unreachable!("an index is sent when it is confirmed"),
            (Waiter::Follower(_), _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(7);

    /// A queue with entry 5 applied, and the time on its clock.
    fn queue() -> (Reads, Arc<Mutex<Duration>>) {
        let now = Arc::new(Mutex::new(TIMEOUT));
        let clock_time = now.clone();
        (Reads::new(Arc::new(Clock::new(move || *clock_time.lock())), Some(5)), now)
    }

    fn confirm(reads: &Reads, index: u64) {
        reads.confirmed(reads.take(true), Position::new(1, index));
    }

    /// A read that stays counted occupies a slot for good, and in the end all reads are refused.
    #[test]
    fn a_read_is_counted_until_it_has_ended_in_any_way() {
        use ReadBarrierError::{Stopped, Timeout, TimeoutApplying};
        // The results for a client and for a follower.
        type Case = (&'static str, fn(&Reads), Result<(), ReadBarrierError>, Option<u64>);
        #[rustfmt::skip]
        let cases: [Case; 8] = [
            ("it is applied already", |it| confirm(it, 5), Ok(()), Some(5)),
            ("it is applied later", |it| { confirm(it, 6); it.applied(6) }, Ok(()), Some(6)),
            ("a round fails", |it| { it.requeue(it.take(true)); confirm(it, 5) }, Ok(()), None),
            ("another member leads", |it| it.confirmed(it.take(false), Position::new(1, 5)), Ok(()), None),
            ("no round confirms it", |it| it.sweep(TIMEOUT), Err(Timeout), None),
            ("it is never applied", |it| { confirm(it, 6); it.sweep(TIMEOUT) }, Err(TimeoutApplying), Some(6)),
            ("the member stops", Reads::stop, Err(Stopped), None),
            ("it stops during a round", |it| { let taken = it.take(true); it.stop(); it.confirmed(taken, Position::new(1, 5)) }, Err(Stopped), None),
        ];
        for (name, act, served, confirmed) in cases {
            let (reads, now) = queue();
            let mut client = pin!(reads.barrier());
            let mut follower = pin!(reads.index_for_follower());
            assert_eq!(client.as_mut().now_or_never(), None);
            assert_eq!(follower.as_mut().now_or_never(), None);
            assert!(!reads.is_idle());
            *now.lock() += TIMEOUT;
            act(&reads);
            assert_eq!(client.now_or_never(), Some(served), "{name}");
            let reported = follower.now_or_never().expect("an answer");
            assert_eq!(reported.map(|position| position.index), confirmed, "{name}");
            assert!(reads.is_idle(), "{name}");
        }
    }

    #[test]
    fn a_sweep_keeps_reads_that_have_time_left() {
        let (reads, now) = queue();
        let mut client = pin!(reads.applied_up_to(6));
        assert_eq!(client.as_mut().now_or_never(), None);
        *now.lock() += TIMEOUT / 2;
        reads.sweep(TIMEOUT);
        assert_eq!(client.as_mut().now_or_never(), None);
        reads.applied(6);
        assert_eq!(client.now_or_never(), Some(Ok(())));
    }
}
