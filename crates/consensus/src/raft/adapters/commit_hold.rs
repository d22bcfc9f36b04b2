//! Lets a new commit index travel with the next entries.
//!
//! Raft sends an append without entries whenever the commit index advances. While proposals wait at the leader,
//! the next entry follows as soon as the last one is synced, and carries the same index. Then the append without
//! entries is held back, which saves two of the four messages between the leader and a follower for each entry. A write
//! that is alone is never delayed.

use std::time::Duration;

use openraft::Instant;
use openraft::raft::AppendEntriesRequest;

use crate::environment::Runtime;
use crate::peers::messages::{LogId, TypeConfig};

/// The time for which a commit index waits for the entry that is to carry it. The timer may add a millisecond.
const DELAY_MAX: Duration = Duration::from_millis(1);

type Append<R> = AppendEntriesRequest<TypeConfig<R>>;

/// Holds back at most one append of a stream to a follower.
pub(super) struct CommitHold<R: Runtime> {
    /// The commit index of Raft's last append. None before the first, which may be a probe.
    last_commit: Option<LogId>,
    /// An append without entries, and the end of its wait.
    held: Option<(Append<R>, R::Instant)>,
}

impl<R: Runtime> CommitHold<R> {
    pub(super) fn new() -> CommitHold<R> {
        CommitHold { last_commit: None, held: None }
    }

    /// Takes Raft's next append, and returns it unless it is held. It replaces one that was held, because its
    /// commit index is at least as new.
    pub(super) fn pass(
        &mut self,
        append: Append<R>,
        has_proposals: impl FnOnce() -> bool,
    ) -> Option<Append<R>> {
        let held = self.held.take();
        let before = std::mem::replace(&mut self.last_commit, append.leader_commit);
        debug_assert!(
            held.is_none() || append.leader_commit >= before,
            "commit index {:?} replaces {before:?}",
            append.leader_commit
        );
        let is_news = before.is_some() && append.leader_commit > before;
        if !append.entries.is_empty() || !is_news || !has_proposals() {
            return Some(append);
        }
        // The first deadline stays, so that a series of commits cannot extend the delay.
        let until = held.map_or_else(|| R::Instant::now() + DELAY_MAX, |(_, until)| until);
        self.held = Some((append, until));
        None
    }

    /// Waits until an append has been held long enough; for ever if none is held.
    pub(super) async fn due(&self) {
        match &self.held {
            Some((_, until)) => R::sleep_until(*until).await,
            None => std::future::pending().await,
        }
    }

    /// Takes the append that is held.
    pub(super) fn release(&mut self) -> Option<Append<R>> {
        self.held.take().map(|(append, _)| append)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_types::Position;

    use super::*;
    use crate::environment::TokioRuntime;
    use crate::peers::messages::{Entry, Payload, Vote, log_id};

    /// Gives `hold` an append with this commit index. True if it is passed on.
    fn passes(
        hold: &mut CommitHold<TokioRuntime>,
        (commit, entry_count): (u64, u64),
        has_proposals: bool,
    ) -> bool {
        let at = |index| log_id(Position::new(1, index));
        let entry = |index| Entry { log_id: at(index), payload: Payload::Blank };
        let append = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(at(9)),
            entries: (10..10 + entry_count).map(entry).collect(),
            leader_commit: Some(at(commit)),
        };
        hold.pass(append, || has_proposals).is_some()
    }

    #[test]
    fn only_a_new_commit_index_is_held_and_only_while_proposals_wait() {
        let hold = &mut CommitHold::new();
        assert!(passes(hold, (1, 0), true), "a probe");
        assert!(passes(hold, (1, 0), true), "a heartbeat");
        assert!(passes(hold, (2, 0), false), "a write that is alone");
        assert!(!passes(hold, (3, 0), true));
        assert!(passes(hold, (3, 1), true));
        assert!(hold.release().is_none(), "the entries have carried the index");
    }

    #[test]
    fn a_newer_commit_index_replaces_the_held_one_and_does_not_extend_its_wait() {
        let hold = &mut CommitHold::new();
        assert!(passes(hold, (1, 1), true) && !passes(hold, (2, 0), true));
        let until = hold.held.as_ref().map(|(_, until)| *until);
        assert!(!passes(hold, (3, 0), true));
        assert_eq!(hold.held.as_ref().map(|(_, until)| *until), until);
        assert_eq!(
            hold.release().and_then(|append| append.leader_commit).map(|id| id.index),
            Some(3)
        );
    }
}
