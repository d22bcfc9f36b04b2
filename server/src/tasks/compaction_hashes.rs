//! The hashes of history at the revisions of the last compactions, each as it was before the compaction.
//!
//! After a compaction, what it dropped can no longer be hashed. Like etcd, a member therefore hashes the history at a
//! compaction while it is still there, and answers HashKV at that revision with it. The answer names the compaction
//! revision of that time.
//!
//! ```text
//! apply a compaction --view with the old history--> queue --> hashed in the background --> the last 10
//!                                                                                          HashKV looks here first
//! ```
//!
//! - Members hash the same history, however far each has freed its disk space. A member that was started since, or that
//!   got its state as a snapshot, has no such hash; neither has one of version 0.1.0. They answer with the hash of what
//!   is left, and with a higher compaction revision: hashes are comparable only if that is equal.
//! - The hash comes from the key tables, so a compaction does not read the values. The scrubber finds damage in those.
//! - Members compare these hashes with each other in `doctor/examination.rs`. The checks that raise an alarm compute their own.

use std::collections::VecDeque;
use std::sync::Arc;

use kvorum_mvcc::{HashResult, View};
use kvorum_peer::CoreMember;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::debug;

use super::mended_read::read_mended;

/// Number of hashes that are remembered, as in etcd.
const HASHES_MAX: usize = 10;

/// Number of compactions that may wait for their hash. Their history stays on the disk meanwhile.
const WAITING_MAX: usize = 2;

/// The remembered hashes, and the compactions to hash.
#[derive(Default)]
pub(crate) struct CompactionHashes {
    state: Mutex<State>,
    /// Notified when there is a compaction to hash.
    has_work: Notify,
    /// Notified when a compaction is hashed, or will not be.
    is_done: Notify,
}

#[derive(Default)]
struct State {
    /// The oldest first.
    found: VecDeque<HashResult>,
    waiting: VecDeque<(i64, View)>,
    /// The revision that is being hashed.
    current: Option<i64>,
}

impl CompactionHashes {
    /// Takes up each compaction of `member` from now on. They are hashed by [`CompactionHashes::run`].
    pub(crate) fn of(member: &CoreMember) -> Arc<CompactionHashes> {
        let hashes = Arc::<CompactionHashes>::default();
        let observing = hashes.clone();
        let observer = Box::new(move |revision, view: View| observing.push(revision, view.kept()));
        member.reader().store().observe_compactions(observer);
        hashes
    }

    /// Hashes compactions until the member stops.
    pub(crate) async fn run(self: Arc<CompactionHashes>, member: CoreMember) {
        loop {
            let Some((revision, view)) = self.next() else {
                self.has_work.notified().await;
                continue;
            };
            let is_wanted = {
                let member = member.clone();
                // The view holds disk space.
                move || !member.is_stopped() && !member.reader().store().lacks_space()
            };
            let hash = move || view.hash_checksums_while(revision, &is_wanted);
            let hashed = read_mended(&member, hash).await;
            let found = hashed.ok().and_then(Result::ok).flatten();
            if found.is_none() {
                debug!(revision, "compaction not hashed: HashKV answers with what is left");
            }
            self.finish(found);
        }
    }

    /// The hash at the revision of a compaction, as it was before. Waits for it if it is being computed. `None` if it is
    /// not remembered.
    pub(crate) async fn find(&self, revision: i64) -> Option<HashResult> {
        loop {
            let is_done = self.is_done.notified();
            {
                let state = self.state.lock();
                let found = state.found.iter().find(|found| found.revision == revision);
                let is_waiting = state.waiting.iter().any(|(waiting, _)| *waiting == revision);
                if found.is_some() || !(is_waiting || state.current == Some(revision)) {
                    return found.copied();
                }
            }
            is_done.await;
        }
    }

    /// The remembered hashes, the oldest first.
    pub(crate) fn all(&self) -> Vec<HashResult> {
        self.state.lock().found.iter().copied().collect()
    }

    fn push(&self, revision: i64, view: View) {
        if revision <= 0 {
            // There is nothing up to there, and HashKV takes revision 0 for the newest one.
            return;
        }
        let dropped = {
            let mut state = self.state.lock();
            state.waiting.push_back((revision, view));
            // The newest compactions are the ones that are asked for.
            if state.waiting.len() > WAITING_MAX { state.waiting.pop_front() } else { None }
        };
        if dropped.is_some() {
            self.is_done.notify_waiters();
        }
        self.has_work.notify_one();
    }

    fn next(&self) -> Option<(i64, View)> {
        let mut state = self.state.lock();
        let next = state.waiting.pop_front();
        state.current = next.as_ref().map(|(revision, _)| *revision);
        next
    }

    fn finish(&self, found: Option<HashResult>) {
        let mut state = self.state.lock();
        state.current = None;
        state.found.extend(found);
        if state.found.len() > HASHES_MAX {
            state.found.pop_front();
        }
        drop(state);
        self.is_done.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn found(revision: i64) -> HashResult {
        HashResult { hash: 7, compact_revision: revision - 1, revision }
    }

    #[tokio::test]
    async fn the_last_ten_hashes_are_remembered() {
        let hashes = CompactionHashes::default();
        for revision in 1..=11 {
            hashes.finish(Some(found(revision)));
        }
        assert_eq!(hashes.find(1).await, None);
        assert_eq!(hashes.find(2).await, Some(found(2)));
        assert_eq!(hashes.find(11).await, Some(found(11)));
        assert_eq!(hashes.find(12).await, None);
    }

    #[tokio::test]
    async fn a_hash_that_is_being_computed_is_waited_for() {
        let hashes = CompactionHashes::default();
        for hashed in [Some(found(5)), None] {
            hashes.state.lock().current = Some(5);
            let mut asked = Box::pin(hashes.find(5));
            assert!(asked.as_mut().now_or_never().is_none());
            hashes.finish(hashed);
            assert_eq!(asked.await, hashed);
            hashes.state.lock().found.clear();
        }
    }
}
