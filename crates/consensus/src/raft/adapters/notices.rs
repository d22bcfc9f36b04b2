//! Decides what a leader tells a follower between its entries: a new commit index, and [its syncs](crate::raft::sync_reports).
//!
//! A notice has no reply, so it costs half of an append without entries. A follower says in its replies whether it takes
//! notices; versions before 0.4.0 do not.

use std::sync::Arc;

use kvorum_proto::peer;
use kvorum_types::{MemberId, Position};

use crate::peers::messages::{Vote, codec};
use crate::raft::SyncReports;

/// The leader's record of what the follower on one connection knows.
pub(super) struct Notices {
    follower: MemberId,
    sync_reports: Arc<SyncReports>,
    /// The leader's vote. None until the follower has acknowledged an append, and if it takes no notices.
    vote: Option<Vote>,
    reported: Option<Position>,
    /// The newest commit index that the follower was sent.
    committed: Option<Position>,
}

impl Notices {
    pub(super) fn new(follower: MemberId, sync_reports: Arc<SyncReports>) -> Notices {
        Notices { follower, sync_reports, vote: None, reported: None, committed: None }
    }

    /// True if the follower takes notices.
    pub(super) fn are_taken(&self) -> bool {
        self.vote.is_some()
    }

    /// Records that the follower has acknowledged an append with this vote, and takes notices.
    pub(super) fn enable(&mut self, vote: Vote) {
        self.vote = Some(vote);
    }

    /// Records the commit index of an append, and returns the report that travels with it.
    pub(super) fn for_append(&mut self, committed: Option<Position>) -> Option<Position> {
        self.committed = self.committed.max(committed);
        let synced = self.unreported()?;
        self.sync_reports.record(self.follower, synced);
        self.reported = Some(synced);
        Some(synced)
    }

    /// The notice of a commit index and of the newest sync. None if neither is new.
    pub(super) fn next(&mut self, committed: Option<Position>) -> Option<peer::Notice> {
        let commit = committed.filter(|_| committed > self.committed);
        let synced = self.for_append(committed);
        (commit.is_some() || synced.is_some()).then(|| peer::Notice {
            vote: self.vote.as_ref().map(codec::vote_to_wire),
            leader_commit: commit.map(codec::position_to_wire),
            leader_synced: synced.map(codec::position_to_wire),
        })
    }

    /// Waits until there is a sync to report.
    pub(super) async fn report_due(&self) {
        self.sync_reports.log_events.wait_for_sync(|| self.unreported().is_some()).await;
        // The same sync lets the proposer cut the next entry, which can carry the report.
        tokio::task::yield_now().await;
    }

    fn unreported(&self) -> Option<Position> {
        let synced = self.sync_reports.synced_for(self.follower, self.vote?.leader_id.term);
        synced.filter(|_| synced > self.reported.max(self.committed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: MemberId = MemberId(2);

    fn at(index: u64) -> Option<Position> {
        Some(Position::new(7, index))
    }

    /// The commit index and the report in the next notice.
    fn next(notices: &mut Notices, committed: u64) -> Option<[Option<u64>; 2]> {
        let notice = notices.next(at(committed))?;
        Some([notice.leader_commit, notice.leader_synced].map(|id| id.map(|id| id.index)))
    }

    #[test]
    fn a_follower_gets_each_commit_index_and_each_sync_beyond_it_once() {
        let reports = Arc::new(SyncReports::new(Arc::default()));
        let sync = |index| reports.log_events.record_sync(Position::new(7, index));
        reports.set_recipients([FOLLOWER].into());
        let notices = &mut Notices::new(FOLLOWER, reports.clone());
        sync(11);
        assert_eq!(notices.for_append(at(10)), None, "it has not said that it takes notices");
        notices.enable(Vote::new_committed(7, 1));
        assert_eq!(next(notices, 10), Some([None, Some(11)]));
        assert_eq!(reports.after(Position::new(7, 10)).len(), 1);
        assert_eq!(next(notices, 11), Some([Some(11), None]));
        sync(12);
        assert_eq!(notices.for_append(at(11)), at(12));
        assert_eq!(next(notices, 11), None);
        sync(13);
        assert_eq!(next(notices, 13), Some([Some(13), None]));
        reports.set_recipients([].into());
        sync(14);
        assert_eq!(next(notices, 13), None);
    }
}
