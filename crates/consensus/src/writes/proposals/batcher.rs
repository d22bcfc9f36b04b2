//! The queue as its users see it: clients add requests, the proposer takes entries, and the applier returns outcomes.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::{BatchOutcome, PartialReply, cluster_version};
use kvorum_pool::BufferPool;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::peer::not_appended::Reason;
use kvorum_types::{Incarnation, MemberId, Position};
use kvorum_wal::Log;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::encode::{BatchName, Sender, encode_sent, merge, with_time_mark};
use super::pending::{
    Answer, Answers, Batch, BatchSenders, BatchState, FollowersEntry, Forwarded, LeadersRequest,
    MilestoneRecorder, Request, Waiter,
};
use super::queue::{Queue, Taken};
use crate::environment::{Clock, Environment, MemberSetup, ProposeError, random};

/// The delay before a batch that a leader refused is sent again, unless the leadership changes first.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The write requests of this member's clients, from arrival until their outcome is known.
pub(crate) struct Proposals {
    me: MemberId,
    incarnation: Incarnation,
    pool: BufferPool,
    log: Log,
    clock: Arc<Clock>,
    queue: Mutex<Queue>,
    wake: Notify,
    forward_check: OnceLock<ForwardCheck>,
    /// The cluster has reached at least this cluster version; see [`Proposals::allow`].
    version: AtomicU32,
}

/// A leader's check of an entry that a follower forwards: finds the commands that must not be appended. None accepts
/// all commands at once; otherwise the future has to resolve far sooner than an election timeout.
pub type ForwardCheck = Box<dyn Fn(&Bytes) -> Option<RefusedCommands> + Send + Sync>;

/// Resolves to the positions in the entry of the commands that are refused.
pub type RefusedCommands = Pin<Box<dyn Future<Output = Vec<u32>> + Send>>;

/// The next entry for the proposer to send.
pub(crate) struct NextEntry {
    pub(crate) entry: Bytes,
    pub(crate) senders: BatchSenders,
}

impl Proposals {
    pub(crate) fn new<E: Environment>(
        setup: &MemberSetup<E::Transport>,
        incarnation: Incarnation,
        log: Log,
        clock: Arc<Clock>,
    ) -> Proposals {
        Proposals {
            me: setup.settings.id,
            incarnation,
            pool: setup.pool.clone(),
            log,
            clock,
            queue: Mutex::new(Queue::new(setup.settings.limits, random::<E::Runtime>())),
            wake: Notify::new(),
            forward_check: OnceLock::new(),
            version: AtomicU32::new(0),
        }
    }

    /// Queues a request and waits for its outcome.
    pub(crate) async fn enqueue(
        &self,
        sender: Sender,
        kind: CommandKind,
        request: Bytes,
        milestones: Option<Arc<MilestoneRecorder>>,
    ) -> Answer {
        let push = |queue: &mut Queue, mut request: Request| {
            request.waiter.milestones = milestones;
            queue.push(request)
        };
        self.assert_allowed(kind, &request);
        self.push_and_wait(sender, kind, request, push).await
    }

    /// Queues a raise of the cluster version. The caller has checked that every member understands the new one.
    pub(crate) async fn enqueue_raise(&self, request: Bytes) -> Answer {
        self.push_and_wait(Sender::Member, CommandKind::RaiseClusterVersion, request, Queue::push)
            .await
    }

    /// Accepts commands up to this cluster version from now on, because the cluster has reached it.
    pub(crate) fn allow(&self, version: u32) {
        self.version.fetch_max(version, Ordering::Relaxed);
    }

    /// Proposes a request of this leader's own, decided in `term`. It is appended only to this member's log, while it
    /// leads in that term: it is never forwarded and never sent again. If the term is over, it fails with `NotLeader`
    /// or `LeaderChanged`.
    pub(crate) async fn propose_as_leader(
        &self,
        term: u64,
        sender: Sender,
        kind: CommandKind,
        request: Bytes,
    ) -> Answer {
        let push =
            |queue: &mut Queue, request| queue.push_leaders(LeadersRequest { term, request });
        self.assert_allowed(kind, &request);
        self.push_and_wait(sender, kind, request, push).await
    }

    fn assert_allowed(&self, kind: CommandKind, request: &Bytes) {
        let needed = cluster_version::of_request(kind, request);
        let allowed = needed == 0 || needed <= self.version.load(Ordering::Relaxed);
        assert!(allowed, "{kind:?} needs cluster version {needed}, which is not reached");
    }

    /// Changes the queue. Once it is unlocked again, wakes the proposer if it can send, and answers the clients.
    pub(super) fn update<A>(&self, change: impl FnOnce(&mut Queue, &mut Answers) -> A) -> A {
        let mut answers = Answers::default();
        let mut queue = self.queue.lock();
        let result = change(&mut queue, &mut answers);
        let needs_wake = queue.claim_wake();
        drop(queue);
        if needs_wake {
            self.wake.notify_one();
        }
        answers.give();
        result
    }

    async fn push_and_wait(
        &self,
        sender: Sender,
        kind: CommandKind,
        request: Bytes,
        push: impl FnOnce(&mut Queue, Request) -> Result<(), ProposeError>,
    ) -> Answer {
        if self.log.is_full() && !frees_space(kind) {
            return Err(ProposeError::NoSpace);
        }
        let (answer, outcome) = oneshot::channel();
        let bytes = request.len();
        let waiter = Waiter { answer, bytes, since: self.clock.now(), milestones: None };
        self.update(|queue, _| push(queue, Request { sender, kind, bytes: request, waiter }))?;
        outcome.await.unwrap_or(Err(ProposeError::Stopped))
    }

    /// Sets the check for entries that followers forward. Once set, it stays.
    pub(crate) fn set_forward_check(&self, forward_check: ForwardCheck) {
        // A second check would need a second server for this member, which does not exist.
        let _ = self.forward_check.set(forward_check);
    }

    /// The positions of the commands in a follower's entry that this leader refuses. An entry is appended whole or not
    /// at all, so a single refused command keeps out the others.
    pub(crate) async fn refused_of(&self, entry: &Bytes) -> Vec<u32> {
        match self.forward_check.get().and_then(|check| check(entry)) {
            Some(checking) => checking.await,
            None => Vec::new(),
        }
    }

    /// Queues an entry that a follower forwards, to be merged into one of this leader's entries.
    pub(crate) fn forwarded(&self, entry: Bytes, term: u64) -> oneshot::Receiver<Forwarded> {
        let (reply, outcome) = oneshot::channel();
        // There is no check for disk space here: the follower has refused commands that add data, and those that free
        // space may use the log's last segment.
        let followers = FollowersEntry { entry, term, reply };
        let pushed = self.update(|queue, _| queue.push_followers(followers));
        if let Err((followers, refusal)) = pushed {
            let _ = followers.reply.send(Err(refusal));
        }
        outcome
    }

    /// Waits until there may be something to send.
    pub(crate) async fn wait_for_work(&self) {
        self.wake.notified().await;
    }

    /// The remaining time for which the proposer must not send; none if it may send at once.
    pub(crate) fn hold_back(&self) -> Option<Duration> {
        let not_before = self.queue.lock().not_before?;
        Some(not_before.saturating_sub(self.clock.now()))
    }

    /// The next entry for the leader of `term`, which may be this member. None if there is nothing to send. A leader takes a
    /// [`Slot`](super::Slot) for it before it asks again.
    pub(crate) fn next_entry(&self, term: u64, as_leader: bool) -> Option<NextEntry> {
        loop {
            let taken = self.queue.lock().take(self.clock.now(), term, as_leader)?;
            // Encoding copies every request, so it runs with the queue unlocked.
            let next = self.make_entry(taken, term, as_leader);
            if !next.entry.is_empty() {
                // The leader's reply to a forwarded entry is recorded for one batch.
                let BatchSenders { own, forwarded } = &next.senders;
                debug_assert!(
                    as_leader || (own.len() == 1 && forwarded.is_empty()),
                    "a follower sends batches {own:?} and {} forwarded ones",
                    forwarded.len()
                );
                return Some(next);
            }
            // Everything taken was meant for the leader of another term.
        }
    }

    fn make_entry(&self, taken: Taken, term: u64, as_leader: bool) -> NextEntry {
        let Taken { again, fresh, leaders, followers } = taken;
        let mut own = Vec::with_capacity(2);
        let mut entries = Vec::with_capacity(2 + leaders.len() + followers.len());
        for (sequence, entry) in again {
            own.push(sequence);
            entries.push(entry);
        }
        if let Some((sequence, requests)) = fresh {
            own.push(sequence);
            // A leader's entry takes one slot for all its batches.
            let batch = self.make_batch(sequence, requests, term);
            entries.push(self.register(sequence, Batch { holds_slot: !as_leader, ..batch }));
        }
        // A leader's own requests, and forwarded entries, are valid only in the term that they name.
        for (sequence, LeadersRequest { term: intended_term, request }) in leaders {
            if as_leader && intended_term == term {
                own.push(sequence);
                let batch = self.make_batch(sequence, vec![request], term);
                entries.push(self.register(sequence, Batch { is_leaders: true, ..batch }));
            } else {
                let mut answers = Answers::default();
                self.queue.lock().refuse_leaders_request(request, &mut answers);
                answers.give();
            }
        }
        let mut forwarded = Vec::with_capacity(followers.len());
        for followers_entry in followers {
            let FollowersEntry { entry, term: intended_term, reply } = followers_entry;
            if intended_term == term {
                entries.push(entry);
                forwarded.push(reply);
            } else {
                let _ = reply.send(Err(Reason::NotLeader));
            }
        }
        let entry = if entries.is_empty() { Bytes::new() } else { merge(&self.pool, entries) };
        NextEntry { entry, senders: BatchSenders { own, forwarded } }
    }

    /// Adds a time mark to an entry of this leader.
    pub(crate) fn with_time_mark(&self, entry: Bytes, second: u64) -> Bytes {
        with_time_mark(&self.pool, &entry, second)
    }

    fn make_batch(&self, sequence: u64, requests: Vec<Request>, term: u64) -> Batch {
        let name = BatchName { origin: self.me, incarnation: self.incarnation, sequence };
        let commands =
            requests.iter().map(|request| (&request.sender, request.kind, &request.bytes));
        let entry = encode_sent(&self.pool, name, commands);
        let is_traced = requests.iter().any(|request| request.waiter.milestones.is_some());
        let now = self.clock.now();
        let waiters = requests.into_iter().map(|request| {
            request.waiter.reach(now, |reached, time| reached.sent = Some(time));
            Some(request.waiter)
        });
        let waiters = waiters.collect();
        let state = BatchState::Sent { term };
        let position = None;
        Batch { entry, waiters, is_traced, state, position, holds_slot: false, is_leaders: false }
    }

    /// Records a batch as sent, and returns its entry. The member may have stopped while it was encoded.
    fn register(&self, sequence: u64, batch: Batch) -> Bytes {
        let entry = batch.entry.clone();
        let mut queue = self.queue.lock();
        queue.insert(sequence, batch);
        if queue.stopped {
            drop(queue);
            self.stop();
        }
        entry
    }

    /// Refuses followers' entries and this member's own requests as a leader, because it does not lead.
    pub(crate) fn refuse_as_follower(&self) {
        let mut answers = Answers::default();
        let mut queue = self.queue.lock();
        let refused = queue.take_all_followers();
        queue.refuse_leaders(&mut answers);
        drop(queue);
        answers.give();
        for followers in refused {
            let _ = followers.reply.send(Err(Reason::NotLeader));
        }
    }

    /// Records the position at which the leader has appended these batches.
    pub(crate) fn appended(&self, sequences: &[u64], position: Position) {
        let now = self.clock.now();
        let mut queue = self.queue.lock();
        for sequence in sequences {
            if let Some(batch) = queue.batches.get_mut(sequence) {
                batch.position = Some(position);
                let traced = batch.is_traced.then_some(&batch.waiters);
                for waiter in traced.into_iter().flatten().flatten() {
                    waiter.reach(now, |reached, time| reached.appended = Some(time));
                }
            }
        }
    }

    /// Sends these batches again after `RETRY_DELAY`, because they are known not to be in the log.
    pub(crate) fn not_appended(&self, sequences: &[u64]) {
        self.update(|queue, answers| {
            for sequence in sequences {
                queue.not_appended(*sequence, answers);
            }
            queue.not_before = Some(self.clock.now() + RETRY_DELAY);
        });
    }

    /// Sends nothing for the next `RETRY_DELAY`.
    pub(crate) fn hold(&self) {
        self.queue.lock().not_before = Some(self.clock.now() + RETRY_DELAY);
    }

    /// Fails the commands of a batch that the leader has refused, or all if `refused` is empty, with the error `why`.
    /// The other commands are sent again without them.
    pub(crate) fn refused(&self, sequence: u64, refused: &[u32], why: &ProposeError) {
        self.update(|queue, answers| queue.fail_in_part(sequence, refused, why, answers));
    }

    /// Frees the slot of a batch that may or may not be in the log. It is not sent again; other batches continue.
    pub(crate) fn unknown(&self, sequence: u64) {
        self.update(|queue, _| queue.release(sequence));
    }

    /// Ends any delay of sending, because the leader has changed or this member leads now.
    pub(crate) fn leadership_changed(&self) {
        self.update(|queue, _| {
            queue.not_before = None;
            queue.leaderless = false;
        });
    }

    /// Sends nothing while there is no leader, until [`Proposals::leadership_changed`].
    pub(crate) fn wait_for_leader(&self) {
        self.queue.lock().wait_for_leader();
        self.refuse_as_follower();
    }

    /// Answers clients after entries have been applied and published. `outcomes` are those of this member's batches in
    /// the entries; `newer_term` is the term of the last entry if it is the first of its term. `committed` is the time at
    /// which applying began.
    pub(crate) fn applied(
        &self,
        outcomes: Vec<BatchOutcome<PartialReply>>,
        newer_term: Option<u64>,
        committed: Duration,
    ) {
        if outcomes.is_empty() && newer_term.is_none() {
            return;
        }
        let applied = self.clock.now();
        self.update(|queue, answers| {
            for outcome in outcomes {
                debug_assert_eq!(
                    outcome.incarnation, self.incarnation,
                    "an outcome of another incarnation"
                );
                queue.complete(outcome.sequence, outcome.outcomes, committed, applied, answers);
            }
            // Only after the outcomes: a batch of the old term that was just applied must not be proposed again.
            if let Some(newer) = newer_term {
                queue.requeue_overtaken(newer, answers);
            }
        });
    }

    /// Fails the batches that a snapshot up to `end` may hold: this member will not apply their entries.
    pub(crate) fn fail_in_snapshot(&self, end: Position) {
        self.update(|queue, answers| {
            let swallowed = |batch: &Batch| match (batch.state, batch.position) {
                (BatchState::ToSend, _) => None,
                (_, Some(position)) => {
                    (position.index <= end.index).then_some(ProposeError::Timeout)
                }
                // The snapshot may include the batch, whatever the term of its end, so its outcome is unknown.
                (BatchState::Sent { term }, None) => {
                    (term <= end.term).then_some(ProposeError::Timeout)
                }
            };
            queue.resolve(swallowed, answers);
            queue.requeue_overtaken(end.term, answers);
        });
    }

    /// Fails requests that have waited longer than `timeout`, with the error that `error` gives for their arrival time.
    pub(crate) fn sweep(&self, timeout: Duration, error: impl Fn(Duration) -> ProposeError) {
        let Some(before) = self.clock.now().checked_sub(timeout) else { return };
        self.update(|queue, answers| queue.expire(before, error, answers));
    }

    /// True if no request waits or is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.lock().is_idle()
    }

    /// Accepts no more requests, and fails all that wait.
    pub(crate) fn stop(&self) {
        self.update(Queue::stop);
    }
}

/// Counts an entry in the [`Window`](super::window::Window) until it is dropped.
pub(crate) struct Slot {
    proposals: Arc<Proposals>,
    bytes: usize,
    is_synced: AtomicBool,
}

impl Slot {
    pub(crate) fn take(proposals: Arc<Proposals>, bytes: usize) -> Slot {
        proposals.update(|queue, _| queue.window.add_unsynced(bytes));
        Slot { proposals, bytes, is_synced: AtomicBool::new(false) }
    }

    /// Records that the leader's own log has synced the entry.
    pub(crate) fn synced(&self) {
        if !self.is_synced.swap(true, Ordering::Relaxed) {
            self.proposals.update(|queue, _| queue.window.synced());
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if *self.is_synced.get_mut() {
            self.proposals.update(|queue, _| queue.window.remove(self.bytes));
        } else {
            self.proposals.update(|queue, _| queue.window.remove_unsynced(self.bytes));
        }
    }
}

/// True for commands that free disk space, or help to: some space is reserved for them when there is none for others.
fn frees_space(kind: CommandKind) -> bool {
    use CommandKind::{Alarm, Compaction, DeleteRange, LeaseExpire, LeaseRevoke, MemberRemove};
    matches!(kind, DeleteRange | Compaction | LeaseRevoke | LeaseExpire | Alarm | MemberRemove)
}
