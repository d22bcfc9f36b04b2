//! A holder that has no leader, and is behind another voter, gives the witness up.
//!
//! A leader sends an entry to its followers before it has synced that entry itself. So after a loss of power, a holder can be behind
//! its follower. With two of four voters away, neither could lead: the follower refuses a candidate with a shorter log, and the witness
//! votes only for the holder. The holder therefore writes the end of its log into the record, and the witness can elect either of them.

use std::sync::Arc;

use kvorum_types::MemberId;
use kvorum_witness::{Request, WitnessId};

use super::WitnessTasks;
use crate::environment::Environment;
use crate::peers::messages::codec;

impl<E: Environment> WitnessTasks<E> {
    /// Runs until the member stops.
    pub(super) async fn run_resignations(self: Arc<Self>) {
        loop {
            self.raft.pause(self.raft.election_timeout()).await;
            if let Some(id) = self.held_without_leader()
                && let Some(voter) = self.voter_ahead().await
                && self.held_without_leader() == Some(id)
            {
                self.resign(id, voter).await;
            }
        }
    }

    /// The witness, if this member is its holder and waits for an election.
    fn held_without_leader(&self) -> Option<WitnessId> {
        let is_waiting = self.raft.is_admitted()
            && self.raft.leader().is_none()
            && self.raft.leading_term().is_none();
        self.raft
            .witness_id()
            .filter(|_| is_waiting && self.raft.witness.holder() == Some(self.raft.id))
    }

    /// A voter with a longer log. The other voters might still elect this member, but an answer to a probe does not show that they can.
    async fn voter_ahead(&self) -> Option<MemberId> {
        let replies = self.health.probe_all(self.raft.voters().into_iter(), self.raft.id).await;
        let log_end = self.raft.log_end();
        let ahead =
            replies.iter().find(|(_, reply)| reply.last.map(codec::position_from_wire) > log_end);
        ahead.map(|(voter, _)| *voter)
    }

    async fn resign(&self, id: WitnessId, voter: MemberId) {
        // A member that has voted for another cannot lead in that term. So if it holds again while the write is on its way, that
        // hold has a later term, and the record refuses the write.
        let vote_for_other = || {
            self.raft
                .log
                .vote()
                .filter(|vote| vote.candidate.is_some_and(|it| !self.raft.is_me(it)))
        };
        if vote_for_other().is_none() {
            self.step_down(self.raft.term() + 1, voter).await;
        }
        let Some(vote) = vote_for_other() else { return };
        let Some(last) = self.raft.log_end() else { return };
        let request = Request::Resign { last };
        // A failure is logged as a fault of the witness, and the next round tries again.
        if self.raft.witness.update::<E::Runtime>(id, vote.term, request).await.is_ok() {
            tracing::info!(%voter, "another voter has a longer log: released the witness, so that this voter can be elected");
        }
    }
}
