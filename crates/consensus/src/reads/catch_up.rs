//! A restarted member catches up with the cluster before it answers reads from its own state.
//!
//! Its log may hold writes that it acknowledged but does not know to be committed, and the others may have committed
//! more without it. So it asks a leader for the newest committed entry, and answers no read, not even a serializable
//! one, before it has applied that entry. Without a majority there is no leader to ask, and the member keeps waiting. A
//! member that was not restarted continues to answer serializable reads when the majority is lost.
//!
//! With autopilot, a listed voter has caught up only once its vote counts, because an operator who sees a replacement
//! serve may take the next member down.

use std::sync::Arc;
use std::time::Duration;

use kvorum_types::MemberId;

use super::ReadIndex;
use crate::environment::{Environment, ReadBarrierError};
use crate::health::Health;

/// Retry interval while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(10);

impl<E: Environment> ReadIndex<E> {
    /// True if this member has caught up, and has not [deleted its state](crate::snapshots::replace) since.
    pub(crate) fn has_caught_up(&self) -> bool {
        *self.caught_up.borrow() && !self.budget.awaits_snapshot()
    }

    /// Waits until this member has caught up, at most for the request timeout.
    pub(crate) async fn wait_until_caught_up(&self) -> Result<(), ReadBarrierError> {
        if self.has_caught_up() {
            return Ok(());
        }
        let done = async {
            // The sender outlives this wait.
            drop(self.caught_up.subscribe().wait_for(|is_done| *is_done).await);
            while self.budget.awaits_snapshot() {
                E::sleep(RETRY_DELAY).await;
            }
        };
        let waited = self.raft.or_stopped(E::timeout(self.raft.request_timeout(), done)).await;
        waited.ok_or(ReadBarrierError::Stopped)?.map_err(|_| ReadBarrierError::Timeout)
    }

    fn awaits_vote(&self) -> bool {
        let id = self.raft.id;
        self.raft.settings.autopilot.is_some()
            && self.raft.reader.members().iter().any(|member| member.id == id && !member.is_learner)
            && !self.raft.has_vote(id)
    }

    /// Catches up with the cluster. Returns when that is done, or when the member stops.
    pub(crate) async fn catch_up(self: Arc<Self>, health: Arc<Health<E>>) {
        let mut has_warned = false;
        let begun = self.raft.now();
        // Learn the commit index from a confirmed leader, and then apply up to it.
        let committed = loop {
            // A client's read may have reached a leader that is gone now.
            let newest = self.newest_committed().await;
            if let Some(position) = newest.or(self.first_confirmed.get().copied()) {
                break position;
            }
            let waited = self.raft.now().saturating_sub(begun);
            if !has_warned && waited >= 3 * self.raft.election_timeout() {
                has_warned = true;
                let reachable = health.reachable();
                let reachable: Vec<String> = reachable.iter().map(MemberId::to_string).collect();
                tracing::warn!(
                    member = %self.raft.id,
                    ?waited,
                    reachable_peers = reachable.join(", "),
                    "no leader since this member started: it answers only Status, health checks, hashes and snapshots; start \
                     the other members, or check that this one can reach them"
                );
            }
            E::sleep(RETRY_DELAY).await;
        };
        while self.reads.applied_up_to(committed.index).await.is_err() {
            E::sleep(RETRY_DELAY).await;
        }
        debug_assert!(
            self.raft.reader.applied().is_some_and(|applied| applied.index >= committed.index),
            "caught up with {committed} at {:?}",
            self.raft.reader.applied()
        );
        while self.awaits_vote() {
            E::sleep(RETRY_DELAY).await;
        }
        health.wait_for_witness_release().await;
        // The leader's id is published shortly after the leader answers. Many clients ask for it first, so wait for it
        // too, unless the leader is lost meanwhile.
        let mut leadership = self.raft.leadership.watch();
        let published = async { drop(leadership.wait_for(|known| known.leader.is_some()).await) };
        drop(E::timeout(self.raft.election_timeout(), published).await);
        let waited = self.raft.now().saturating_sub(begun);
        tracing::info!(
            index = committed.index,
            ?waited,
            "caught up with the cluster: serving reads"
        );
        self.caught_up.send_replace(true);
    }
}
