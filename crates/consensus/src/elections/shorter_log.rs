//! Keeps a candidate with a shorter log from blocking an election, in a cluster that runs without pre-vote.
//!
//! In Raft, a voter adopts the term of every vote request, even of one that it refuses. openraft's voter keeps its old term if it refuses
//! a candidate for its shorter log. So that candidate can stay a term ahead of the only member that could win. For example, `a` stands in
//! term 7, and `b` refuses because its log is longer. When `b` has learnt of term 7 and stands in term 8, `a` has already voted for
//! itself in term 8, and so on.
//!
//! So a candidate that has seen a longer log uses pre-vote until it knows a leader. Its term then rises only if a quorum would elect it,
//! and the member with the longer log can overtake it. If that member dies instead, the pre-vote succeeds after openraft's usual
//! delay for a shorter log, which is two election timeouts.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use super::Elections;
use crate::environment::Environment;

impl<E: Environment> Elections<E> {
    /// Runs until the member stops.
    pub(crate) async fn run_pre_vote_for_shorter_log(self: Arc<Self>) {
        assert!(!self.raft.settings.pre_vote, "this task would turn the configured pre-vote off");
        let mut metrics = self.raft.openraft.server_metrics();
        loop {
            self.raft.longer_log_seen.notified().await;
            self.raft.openraft.runtime_config().pre_vote(true);
            while self.raft.voted_leader().is_none() {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
            self.raft.openraft.runtime_config().pre_vote(false);
        }
    }
}
