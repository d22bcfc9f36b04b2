//! The disk space that writes may still take, on this member and on a quorum.
//!
//! Freeing space needs space: a delete writes tombstones, and a rewrite copies a segment before the old one goes. So each
//! member keeps a **reserve**, and a write is admitted only if its worst case fits above its part of that:
//!
//! ```text
//! free space   0 ............... 3/4 ............ 7/8 ............ the reserve ............ all
//!              |  one rewrite,    |  deletes       |  puts that a   |  puts
//!              |  and a manifest  |                |  follower gets |
//!                                 |<---------------------- spare ---------------------------->
//! ```
//!
//! The store's worker measures the free space. Between two measurements, and between two reports of a peer, each change that
//! is applied here is **charged** against it. So a **limit** is the number of charged bytes at which the spare space ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kvorum_mvcc::{StoreReader, disk_bytes_max};
use kvorum_types::MemberId;
use parking_lot::Mutex;

use crate::environment::{Clock, Settings};

/// The part of the reserve that deletes may use, and that a follower leaves of it for them, as divisors.
const DELETES_DIVISOR: u64 = 4;
const FOLLOWER_DIVISOR: u64 = 8;

/// However little is spare, deletes may take this part of the reserve, as its divisor. Once more only after they have paid off.
const OVERDRAFT_DIVISOR: u64 = 16;

/// The cost of requests is not counted while the spare space is this many times their largest logical size.
const AMPLE_FACTOR: u64 = 4;

/// A refusal counts for this many election timeouts, and the longest pause of a leader between two attempts.
const REFUSAL_ELECTIONS: u32 = 3;
const ATTEMPT_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The free space of the store's disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FreeSpace {
    pub(crate) available_bytes: u64,
    /// The space that comes back by itself.
    pub(crate) reclaimable_bytes: u64,
    /// The space that the changes in memory and the next manifest will take, at most.
    pub(crate) owed_bytes: u64,
}

impl FreeSpace {
    /// The space that is left once all that is owed is written, and all that is reclaimable has come back.
    fn left_bytes(self) -> u64 {
        self.available_bytes.saturating_add(self.reclaimable_bytes).saturating_sub(self.owed_bytes)
    }

    /// The space that can be written before anything has come back, if `margin_bytes` stay.
    fn fitting_bytes(self, margin_bytes: u64) -> u64 {
        self.available_bytes.saturating_sub(margin_bytes + self.owed_bytes)
    }
}

/// The voters of one configuration.
pub(crate) struct VoterSet {
    pub(crate) quorum: usize,
    /// The voters that can be counted on.
    pub(crate) responsive: Vec<MemberId>,
}

/// The accounts of one member. Without a reserve nothing is limited.
pub(crate) struct Budget {
    me: MemberId,
    store: StoreReader,
    clock: Arc<Clock>,
    pub(crate) reserve_bytes: u64,
    /// The most bytes of the requests that wait for their outcome.
    waiting_bytes_max: u64,
    refusal_time: Duration,
    state: Mutex<State>,
    /// The limit that a quorum of the voters reaches. It follows from `state`.
    quorum_limit: AtomicU64,
    /// The cost of the admitted writes that have no outcome yet.
    admitted_bytes: AtomicU64,
    /// True from the decision to delete the state until a snapshot is installed.
    awaits_snapshot: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The limits of this member and of its peers. One that is missing has none.
    limits: BTreeMap<MemberId, u64>,
    /// Set while less is spare than an overdraft.
    overdraft: Option<Overdraft>,
    voter_sets: Vec<VoterSet>,
    /// The last time at which entries or a snapshot were refused for lack of space, unless some were taken since.
    refused_at: Option<Duration>,
}

/// The state at which an overdraft began.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Overdraft {
    charged_bytes: u64,
    /// The space that would be left in the end, less what other programs have taken since.
    left_bytes: u64,
}

impl Overdraft {
    /// The overdraft that holds at `now`. A new one begins once more is left than before the last.
    fn updated(self, now: Overdraft) -> Overdraft {
        if now.left_bytes > self.left_bytes {
            return now;
        }
        let used_bytes = now.charged_bytes.saturating_sub(self.charged_bytes);
        Overdraft { left_bytes: self.left_bytes.min(now.left_bytes + used_bytes), ..self }
    }
}

/// The cost of an admitted write. It counts until this value is dropped.
pub(crate) struct Admitted<'a> {
    budget: &'a Budget,
    bytes: u64,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.budget.admitted_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Budget {
    pub(crate) fn new(
        settings: &Settings,
        reserve_bytes: u64,
        store: StoreReader,
        clock: Arc<Clock>,
    ) -> Budget {
        Budget {
            me: settings.id,
            store,
            clock,
            reserve_bytes,
            waiting_bytes_max: settings.limits.bytes as u64,
            refusal_time: REFUSAL_ELECTIONS * settings.election_timeout + ATTEMPT_PAUSE_MAX,
            state: Mutex::default(),
            quorum_limit: AtomicU64::new(u64::MAX),
            admitted_bytes: AtomicU64::new(0),
            awaits_snapshot: AtomicBool::new(false),
        }
    }

    /// The spare space that puts leave for deletes.
    pub(crate) fn deletes_bytes(&self) -> u64 {
        self.reserve_bytes / DELETES_DIVISOR
    }

    /// True if this much space outlasts any delete, and all puts that may wait.
    pub(crate) fn is_ample(&self, spare_bytes: u64) -> bool {
        let worst_bytes = self.store.in_use_bytes() + self.waiting_bytes_max;
        spare_bytes / AMPLE_FACTOR > worst_bytes + self.reserve_bytes
    }

    /// Measures this member's disk. `measure` returns None if the disk does not tell its free space.
    pub(crate) fn measure(&self, measure: impl FnOnce() -> Option<FreeSpace>) {
        // Read first: a change that is published meanwhile then counts twice, and never not at all.
        let charged_bytes = self.charged_bytes();
        let free = measure().filter(|_| self.reserve_bytes > 0);
        let mut state = self.state.lock();
        let limit = free.map(|free| {
            let spare_bytes = spare_bytes(free, self.reserve_bytes);
            let overdraft_bytes = self.reserve_bytes / OVERDRAFT_DIVISOR;
            let now = Overdraft { charged_bytes, left_bytes: free.left_bytes() };
            state.overdraft = (spare_bytes < overdraft_bytes)
                .then(|| state.overdraft.map_or(now, |overdraft| overdraft.updated(now)));
            let overdrawn = state.overdraft.map_or(0, |it| it.charged_bytes + overdraft_bytes);
            // Tombstones that cannot be written would hold up the checkpoint that frees the replaced segments.
            let writable_bytes = free.fitting_bytes(overdraft_bytes / 2);
            let overdrawn = overdrawn.min(charged_bytes.saturating_add(writable_bytes));
            charged_bytes.saturating_add(spare_bytes).max(overdrawn)
        });
        self.set_limit(&mut state, self.me, limit);
    }

    /// Records the spare space that a peer has reported. None if it does not tell.
    pub(crate) fn record(&self, id: MemberId, spare_bytes: Option<u64>) {
        let limit = spare_bytes.map(|bytes| self.charged_bytes().saturating_add(bytes));
        self.set_limit(&mut self.state.lock(), id, limit);
    }

    /// Sets the voters, and forgets the members that are none.
    pub(crate) fn set_voters(&self, voter_sets: Vec<VoterSet>) {
        let mut state = self.state.lock();
        let counts = |id: &MemberId| voter_sets.iter().any(|set| set.responsive.contains(id));
        state.limits.retain(|id, _| *id == self.me || counts(id));
        state.voter_sets = voter_sets;
        self.update_quorum_limit(&state);
    }

    /// This member's spare space. None if it has no limit.
    pub(crate) fn own_spare_bytes(&self) -> Option<u64> {
        let limit = self.state.lock().limits.get(&self.me).copied();
        limit.map(|limit| limit.saturating_sub(self.charged_bytes()))
    }

    /// The spare space to report to peers. They cannot count on a member that takes no entries.
    pub(crate) fn reported_spare_bytes(&self) -> Option<u64> {
        if self.is_stuck() { Some(0) } else { self.own_spare_bytes() }
    }

    /// The spare space of a quorum, less the cost of the writes in flight.
    pub(crate) fn quorum_spare_bytes(&self) -> u64 {
        let admitted_bytes = self.admitted_bytes.load(Ordering::Relaxed);
        let limit = self.quorum_limit.load(Ordering::Relaxed);
        limit.saturating_sub(self.charged_bytes() + admitted_bytes)
    }

    /// Admits a write that takes `bytes` at most, if a quorum has as much to spare, and `left_bytes` more.
    pub(crate) fn admit(&self, bytes: u64, left_bytes: u64) -> Option<Admitted<'_>> {
        let before = self.admitted_bytes.fetch_add(bytes, Ordering::Relaxed);
        let admitted = Admitted { budget: self, bytes };
        let needed = self.charged_bytes() + before + bytes + left_bytes;
        (bytes == 0 || needed <= self.quorum_limit.load(Ordering::Relaxed)).then_some(admitted)
    }

    /// True if this follower can take puts that cost `bytes`, and still has space for deletes.
    pub(crate) fn has_space_to_follow(&self, bytes: u64) -> bool {
        let needed = bytes + self.reserve_bytes / FOLLOWER_DIVISOR;
        self.own_spare_bytes().is_none_or(|spare_bytes| spare_bytes >= needed)
    }

    /// Records that entries or a snapshot were refused for lack of space, or that some were taken.
    pub(crate) fn set_refused(&self, is_refused: bool) {
        self.state.lock().refused_at = is_refused.then(|| self.clock.now());
    }

    /// True if this member has recently refused entries or a snapshot for lack of space, and has taken none since.
    pub(crate) fn has_refused(&self) -> bool {
        let refused_at = self.state.lock().refused_at;
        refused_at.is_some_and(|at| self.clock.now() < at + self.refusal_time)
    }

    /// True if a lack of space keeps this member from following its leader. A refusal counts only if the member has a reserve.
    pub(crate) fn is_stuck(&self) -> bool {
        self.awaits_snapshot() || (self.reserve_bytes > 0 && self.has_refused())
    }

    /// True while this member must apply nothing, because its state is deleted for a snapshot.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        self.awaits_snapshot.load(Ordering::Acquire)
    }

    pub(crate) fn set_awaits_snapshot(&self, awaits: bool) {
        self.awaits_snapshot.store(awaits, Ordering::Release);
    }

    fn charged_bytes(&self) -> u64 {
        disk_bytes_max(self.store.published_bytes())
    }

    fn set_limit(&self, state: &mut State, id: MemberId, limit: Option<u64>) {
        match limit {
            Some(limit) => state.limits.insert(id, limit),
            None => state.limits.remove(&id),
        };
        self.update_quorum_limit(state);
    }

    fn update_quorum_limit(&self, state: &State) {
        let limits = state.voter_sets.iter().map(|set| quorum_limit(set, &state.limits));
        self.quorum_limit.store(limits.min().unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

/// The space that writes may take.
fn spare_bytes(free: FreeSpace, reserve_bytes: u64) -> u64 {
    let retained_bytes = reserve_bytes - reserve_bytes / DELETES_DIVISOR;
    // Replaced segments go only after a checkpoint, so all that is admitted must fit before.
    let fitting_bytes = free.fitting_bytes(reserve_bytes / OVERDRAFT_DIVISOR);
    free.left_bytes().saturating_sub(retained_bytes).min(fitting_bytes)
}

/// The highest limit that a quorum reaches. If too few voters respond, writes wait for them and are not refused.
fn quorum_limit(set: &VoterSet, limits: &BTreeMap<MemberId, u64>) -> u64 {
    let limit_of = |id| limits.get(id).copied().unwrap_or(u64::MAX);
    let mut limits: Vec<u64> = set.responsive.iter().map(limit_of).collect();
    limits.sort_unstable();
    limits.len().checked_sub(set.quorum).map_or(u64::MAX, |index| limits[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_leave_three_quarters_of_the_reserve() {
        let spare = |available_bytes, reclaimable_bytes, owed_bytes| {
            spare_bytes(FreeSpace { available_bytes, reclaimable_bytes, owed_bytes }, 160)
        };
        assert_eq!(spare(1_000, 50, 10), 920);
        assert_eq!(spare(160, 0, 10), 30);
        assert_eq!(spare(160, 0, 500), 0);
        assert_eq!(spare(80, 70, 0), 30, "a rewrite is in flight");
        assert_eq!(spare(20, 500, 0), 10);
        assert_eq!(spare(110, 0, 0), 0);
    }

    #[test]
    fn an_overdraft_begins_anew_only_after_it_has_paid_off() {
        let at = |charged_bytes, left_bytes| Overdraft { charged_bytes, left_bytes };
        assert_eq!(at(0, 100).updated(at(10, 93)), at(0, 100));
        assert_eq!(at(0, 100).updated(at(10, 101)), at(10, 101));
        let after_foreign_file = at(0, 100).updated(at(10, 50));
        assert_eq!(after_foreign_file.updated(at(10, 60)), at(0, 60));
        assert_eq!(after_foreign_file.updated(at(10, 61)), at(10, 61));
    }

    #[test]
    fn the_smallest_disk_of_the_best_quorum_counts() {
        let limits = BTreeMap::from([(MemberId(1), 10), (MemberId(2), 30), (MemberId(3), 20)]);
        let limit = |ids: &[u64]| {
            let responsive = ids.iter().copied().map(MemberId).collect();
            quorum_limit(&VoterSet { quorum: 2, responsive }, &limits)
        };
        assert_eq!(limit(&[1, 2, 3]), 20);
        assert_eq!(limit(&[1, 2]), 10);
        assert_eq!(limit(&[1, 2, 4]), 30, "a member has reported no limit");
        assert_eq!(limit(&[1]), u64::MAX);
    }
}
