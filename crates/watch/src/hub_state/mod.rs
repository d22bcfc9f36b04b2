//! The work done by the hub's steps. One step at a time has exclusive access to it. Streams and the store only add to
//! lists and call the wake callback.
//!
//! A step does a little of each part, in this order:
//!
//! | part | does | limited by |
//! |---|---|---|
//! | requests | answers the requests of streams, removes closed streams | `step_requests_max` |
//! | newest | sends published changes to synced watchers | `step_bytes_max` and `step_matches_max`; 16 runs if nobody watches them |
//! | catch-up | sends past changes to some watchers | one such run, and `catch_up_watchers_max` |
//! | listing | sends one watcher a page of its initial keys | about `step_bytes_max`, or a few larger records |
//! | budget | continues deferred watchers when it is their turn | `catch_up_watchers_max` |
//! | progress | answers progress requests, and notifies some watchers that are due | `step_progress_max` |
//!
//! Streams whose queue was empty are woken once, at the end of the step, so that all their new replies are sent
//! together.

mod budget;
mod catch_up;
mod deliver;
mod large_revisions;
mod listing;
mod newest;
mod parking;
mod progress;
mod refusal;
mod requests;
mod retention;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kvorum_mvcc::{FileError, Follower, Read, ReadError};
use kvorum_types::Revision;

use self::budget::Budget;
use self::large_revisions::Response;
use self::parking::Parking;
pub use self::parking::RepairCheck;
use self::retention::Retention;
use crate::backlog::Backlog;
use crate::channel::{PushResult, StreamShared};
use crate::hub_shared::{HubStats, Shared};
use crate::options::Options;
use crate::ranges::Ranges;
use crate::reply::Reply;
use crate::slab::Slab;
use crate::watcher::{Listing, State, StreamState, Watcher};

/// The result of a step: what to do next.
#[derive(Clone, Debug)]
pub enum Step {
    /// Call [`Hub::step`](crate::Hub::step) again at once.
    Again,
    /// Nothing to do until the hub's wake callback is called or this much time has passed.
    Wait(Option<Duration>),
    /// The store cannot be read or is inconsistent: stop the member. All streams have ended.
    Failed(FileError),
}

/// The state that steps work on.
///
/// - `revision` is the newest one whose changes synced watchers have received. It never decreases, not even when a
///   snapshot is installed.
/// - Each watcher is in the list of its state, and in no other.
/// - `watchers_bytes` is the sum of the watchers' weights, and at most [`Options::watchers_bytes_max`].
/// - A resting hub has no watchers.
pub(crate) struct HubState {
    shared: Arc<Shared>,
    follower: Follower,
    /// True while there are no watchers and the store need not wake the hub.
    is_resting: bool,
    now: Duration,
    revision: i64,
    /// The sub revision at which the hub continues in the revision after `revision`; 0 unless that is read in parts.
    next_sub: i64,
    /// The responses of the watchers that have begun a large revision and not finished it.
    responses: BTreeMap<u32, Response>,
    budget: Budget,
    retention: Retention,
    ranges: Ranges,
    watchers: Slab<Watcher>,
    streams: Slab<StreamState>,
    /// Streams with requests to answer, and streams whose queue has space again.
    listed: VecDeque<Arc<StreamShared>>,
    /// Streams whose watchers are being removed.
    closing: VecDeque<u32>,
    watchers_bytes: usize,
    /// The number of watchers that want previous values.
    prev_kv_count: usize,
    /// The watchers that this step cancels, with the reasons.
    to_cancel: Vec<(u32, Cow<'static, str>)>,
    parking: Parking,
    synced_count: usize,
    blocked_count: usize,
    catching_up: Backlog,
    /// The progress of watchers through their initial keys, those of them that are not blocked, and the last one
    /// served.
    listings: BTreeMap<u32, Listing>,
    listing: BTreeSet<u32>,
    listed_last: u32,
    /// Streams with a progress request to check, and streams whose check must wait until the hub reaches a revision.
    progress_requests: BTreeSet<u32>,
    progress_requests_early: BTreeSet<(i64, u32)>,
    /// The times of the next progress rounds, and the streams with a round in flight and space in their queue.
    progress_due: BTreeSet<(Duration, u32)>,
    rounds_to_continue: VecDeque<u32>,
    /// Streams to wake at the end of the step.
    streams_to_wake: Vec<u32>,
    events_delivered: u64,
}

impl HubState {
    pub fn new(shared: Arc<Shared>, follower: Follower) -> HubState {
        follower.pause();
        HubState {
            revision: shared.reader.revision(),
            next_sub: 0,
            responses: BTreeMap::new(),
            budget: Budget::default(),
            retention: Retention::default(),
            ranges: Ranges::new(shared.options.seed),
            shared,
            follower,
            is_resting: true,
            now: Duration::ZERO,
            watchers: Slab::default(),
            streams: Slab::default(),
            listed: VecDeque::new(),
            closing: VecDeque::new(),
            watchers_bytes: 0,
            prev_kv_count: 0,
            to_cancel: Vec::new(),
            parking: Parking::default(),
            synced_count: 0,
            blocked_count: 0,
            catching_up: Backlog::default(),
            listings: BTreeMap::new(),
            listing: BTreeSet::new(),
            listed_last: 0,
            progress_requests: BTreeSet::new(),
            progress_requests_early: BTreeSet::new(),
            progress_due: BTreeSet::new(),
            rounds_to_continue: VecDeque::new(),
            streams_to_wake: Vec::new(),
            events_delivered: 0,
        }
    }

    /// See [`Hub::step`](crate::Hub::step).
    pub fn step(&mut self, now: Duration) -> Result<Step, FileError> {
        self.now = self.now.max(now);
        let revision_before = self.revision;
        self.take_requests();
        let mut is_busy = self.close_streams();
        self.unpark();
        self.check_retention();
        is_busy |= self.send_newest()?;
        self.cancel_pending();
        is_busy |= self.catch_up()?;
        self.cancel_pending();
        is_busy |= self.send_initial_keys()?;
        self.cancel_pending();
        is_busy |= self.continue_deferred();
        self.answer_progress_requests();
        is_busy |= self.notify_due_watchers();
        self.check_invariants(revision_before);
        self.wake_streams();
        self.publish_stats();
        if is_busy || !self.listed.is_empty() {
            return Ok(Step::Again);
        }
        if self.watchers.len() == 0 && !self.is_resting {
            self.is_resting = true;
            self.follower.pause();
        }
        let progress_due = self.progress_due.first().map(|(due, _)| *due);
        let due =
            [progress_due, self.parking.due(), self.retention.due()].into_iter().flatten().min();
        Ok(Step::Wait(due.map(|due| due.saturating_sub(self.now))))
    }

    /// Checks the invariants of this type at the end of a step.
    fn check_invariants(&self, revision_before: i64) {
        let revision = self.revision;
        let count = self.watchers.len();
        let bytes = self.watchers_bytes;
        debug_assert!(revision >= revision_before, "revision {revision} after {revision_before}");
        let by_state = [
            self.synced_count,
            self.catching_up.len(),
            self.listing.len(),
            self.blocked_count,
            self.budget.deferred.len(),
            self.parking.watchers.len(),
        ];
        debug_assert_eq!(by_state.iter().sum::<usize>(), count, "watchers by state: {by_state:?}");
        debug_assert!(
            (count == 0) == (bytes == 0) && bytes <= self.options().watchers_bytes_max,
            "{count} watchers weigh {bytes} bytes"
        );
        debug_assert!(self.prev_kv_count <= count, "{} of {count} watchers", self.prev_kv_count);
        debug_assert!(
            (self.listing.len()..=count).contains(&self.listings.len()),
            "{} listings for watchers by state {by_state:?}",
            self.listings.len()
        );
        debug_assert!(!self.is_resting || count == 0, "the hub rests with {count} watchers");
        self.check_budget();
    }

    fn options(&self) -> &Options {
        &self.shared.options
    }

    /// The next change for synced watchers.
    fn position(&self) -> Revision {
        Revision::new(self.revision + 1, self.next_sub)
    }

    /// Skips the published changes. No synced watcher may need them.
    fn skip_published(&mut self) {
        let published = self.shared.reader.revision();
        self.next_sub = 0;
        loop {
            // This also drops the views that the follower has retained of the skipped revisions.
            let view = self.follower.view_from(self.revision + 1);
            if self.revision >= published {
                return;
            }
            self.retention.retain(&view);
            self.revision = view.revision().clamp(self.revision + 1, published);
        }
    }

    fn watcher(&self, number: u32) -> &Watcher {
        self.watchers.get(number).expect("lists hold only watchers that are there")
    }

    fn watcher_mut(&mut self, number: u32) -> &mut Watcher {
        self.watchers.get_mut(number).expect("lists hold only watchers that are there")
    }

    fn stream_mut(&mut self, slot: u32) -> &mut StreamState {
        self.streams.get_mut(slot).expect("a stream is there as long as its watchers")
    }

    /// Returns true if a stream's queue has space. If not, the stream will be listed when it has.
    fn has_queue_space(&mut self, slot: u32) -> bool {
        let queue_bytes_max = self.shared.queue_bytes_max();
        self.stream_mut(slot).end.channel.lock().has_queue_space(queue_bytes_max)
    }

    /// Removes a watcher from the list of its current state.
    fn leave(&mut self, number: u32) {
        let &Watcher { state, range, stream, .. } = self.watcher(number);
        if !matches!(state, State::Synced { .. }) {
            let state = self.stream_mut(stream);
            state.unsynced_count -= 1;
            if state.unsynced_count == 0 && state.progress_request.is_some() {
                self.progress_requests.insert(stream);
            }
        }
        match state {
            State::Synced { index } => {
                self.synced_count -= 1;
                debug_assert_eq!(
                    self.ranges.entry(range).synced.get(index as usize),
                    Some(&number),
                    "synced watcher {index} of range {range}"
                );
                if let Some(moved) = self.ranges.remove_synced(range, index) {
                    self.watcher_mut(moved).state = State::Synced { index };
                }
            }
            State::CatchingUp => self.catching_up.remove((self.watcher(number).position(), number)),
            State::Listing => {
                let was_listed = self.listing.remove(&number);
                debug_assert!(was_listed, "watcher {number} was not listed for its initial keys");
            }
            State::Blocked => {
                self.blocked_count -= 1;
                self.stream_mut(stream).blocked.remove(&number);
            }
            State::Deferred { ticket } => _ = self.budget.deferred.remove(&ticket),
            State::Parked => _ = self.parking.watchers.remove(&number),
        }
    }

    /// Adds a watcher, which must have left its old state, to the list of its new state.
    fn enter(&mut self, number: u32, state: State) {
        let &Watcher { range, stream, .. } = self.watcher(number);
        if !matches!(state, State::Synced { .. }) {
            self.stream_mut(stream).unsynced_count += 1;
        }
        if matches!(state, State::Blocked | State::Deferred { .. } | State::Parked) {
            self.rewind(number);
        }
        if matches!(state, State::Synced { .. } | State::Parked) {
            self.retention.unprotect(number);
        }
        let mut state = state;
        match &mut state {
            State::Synced { index } => {
                self.synced_count += 1;
                *index = self.ranges.add_synced(range, number);
            }
            State::CatchingUp => self.catching_up.insert((self.watcher(number).position(), number)),
            State::Listing => _ = self.listing.insert(number),
            State::Blocked => {
                self.blocked_count += 1;
                self.stream_mut(stream).blocked.insert(number);
            }
            State::Deferred { ticket } => *ticket = self.budget.defer(number),
            State::Parked => self.parking.add(number, self.now),
        }
        self.watcher_mut(number).state = state;
    }

    /// Continues a watcher, which must have left its old state, from its next revision.
    fn resume_watcher(&mut self, number: u32) {
        let position = self.watcher(number).position();
        // A rewound watcher may be ahead of the hub. The catch-up finishes its response.
        let is_in_revision = position.sub > 0 || self.responses.contains_key(&number);
        let is_synced = !is_in_revision && position >= self.position();
        self.enter(number, if is_synced { State::Synced { index: 0 } } else { State::CatchingUp });
    }

    /// Continues a watcher that was blocked, deferred or parked.
    fn continue_watcher(&mut self, number: u32) {
        self.leave(number);
        if self.listings.contains_key(&number) {
            self.enter(number, State::Listing);
        } else {
            self.resume_watcher(number);
        }
    }

    /// Blocks a watcher, which must have left its old state, until its stream has space.
    fn block(&mut self, number: u32, next_revision: i64) {
        let before = std::mem::replace(&mut self.watcher_mut(number).next_revision, next_revision);
        debug_assert!(before <= next_revision, "watcher {number}: {next_revision} after {before}");
        self.enter(number, State::Blocked);
    }

    /// Removes a watcher.
    fn remove(&mut self, number: u32) {
        self.leave(number);
        self.listings.remove(&number);
        self.take_collected(number);
        self.retention.unprotect(number);
        let Some(watcher) = self.watchers.remove(number) else { return };
        self.prev_kv_count -= usize::from(watcher.variant.prev_kv);
        let Watcher { watch_id, stream: slot, progress_revision, wants_progress, range, .. } =
            watcher;
        let bytes = Watcher::weight(self.ranges.range(range));
        self.ranges.release(range);
        self.watchers_bytes -= bytes;
        let stream = self.stream_mut(slot);
        stream.watchers_bytes -= bytes;
        stream.update_meter();
        let removed = stream.watchers.remove(&watch_id);
        debug_assert_eq!(removed, Some(number), "the watcher with id {watch_id}");
        stream.early.remove(&(progress_revision, watch_id));
        if wants_progress {
            self.unsubscribe_from_progress(slot, watch_id);
        }
        self.recheck_progress_request(slot);
    }

    /// Cancels a watcher that wants a compacted revision.
    fn cancel_compacted(&mut self, number: u32, compact_revision: i64) {
        let &Watcher { stream, watch_id, .. } = self.watcher(number);
        self.remove(number);
        self.keep_id(stream, watch_id);
        self.reply(
            stream,
            Reply { watch_id, canceled: true, compact_revision, ..Reply::default() },
        );
    }

    fn keep_id(&mut self, slot: u32, watch_id: i64) {
        let count_max = self.options().watchers_per_stream_max;
        self.stream_mut(slot).keep_id(watch_id, count_max);
    }

    fn reply(&mut self, slot: u32, reply: Reply) {
        let pushed = self.stream_mut(slot).end.push(reply);
        self.handle_pushed(slot, pushed);
    }

    fn handle_pushed(&mut self, slot: u32, pushed: PushResult) {
        match pushed {
            PushResult::First(count) => {
                self.events_delivered += count as u64;
                self.streams_to_wake.push(slot);
            }
            PushResult::Behind(count) => self.events_delivered += count as u64,
            PushResult::Full => {}
        }
    }

    fn wake_streams(&mut self) {
        for slot in std::mem::take(&mut self.streams_to_wake) {
            if let Some(stream) = self.streams.get(slot) {
                (stream.end.wake)();
            }
        }
    }

    fn publish_stats(&self) {
        let waiting_count = self.budget.deferred.len() + self.parking.watchers.len();
        *self.shared.stats.lock() = HubStats {
            watchers: self.watchers.len() as u64,
            synced: self.synced_count as u64,
            catching_up: (self.catching_up.len() + self.listing.len() + waiting_count) as u64,
            blocked: self.blocked_count as u64,
            watchers_bytes: self.watchers_bytes as u64,
            events_delivered: self.events_delivered,
            revision: self.revision,
            ..HubStats::default()
        };
    }
}

/// Returns the error only if a failed read means an inconsistent store, which stops the member. After other errors the read
/// is retried on a newer view.
fn fatal(error: ReadError) -> Result<(), FileError> {
    match error {
        ReadError::File(error) => Err(error),
        ReadError::Compacted
        | ReadError::Corrupt { .. }
        | ReadError::Future { .. }
        | ReadError::MemoryLimit
        | ReadError::WouldBlock => Ok(()),
    }
}
