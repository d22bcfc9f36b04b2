//! Bootstrap of a new cluster.
//!
//! Every initial member that finds no leader writes the same first entry, before it votes. So it does not matter who is
//! first, and those who elect the first leader can elect another one if it dies before it has sent anything.
//!
//! Raft stands for election as soon as it has that entry, so members that start together split the vote. They need
//! not wait for an election timeout, since there is no leader whose silence it would measure. They stand again in the
//! order of their ids, a heartbeat apart. After that the timeouts decide as always.

use std::time::Duration;

use kvorum_proto::peer;
use kvorum_types::MemberId;

use super::StartCheck;
use crate::environment::Environment;
use crate::peers::messages::membership;

/// The interval for checking whether Raft has reported its first voters.
const REPORT_INTERVAL: Duration = Duration::from_millis(1);

impl<E: Environment> StartCheck<E> {
    /// Admits an initial member whose start the peers in `replies` have recorded.
    pub(super) async fn bootstrap(&self, replies: &[(MemberId, peer::ProbeReply)]) {
        let is_initialised =
            !replies.iter().any(|(_, reply)| reply.leads) && self.initialise().await;
        // The first message of a peer is judged by the voters, which Raft reports a moment later.
        while is_initialised && self.raft.voters().into_iter().next().is_none() {
            E::sleep(REPORT_INTERVAL).await;
        }
        self.raft.set_admitted();
        if is_initialised {
            self.stand_again().await;
        }
    }

    /// Writes the first entry of the cluster. False if Raft has stopped.
    async fn initialise(&self) -> bool {
        let nodes = membership::initial_nodes(&self.raft.settings.initial_members);
        let initialised = self.raft.openraft.initialize(nodes).await;
        initialised.inspect(|()| tracing::info!("initialized a new cluster")).is_ok()
    }

    /// Stands when it is this member's turn, unless the first election was won or a second has begun.
    async fn stand_again(&self) {
        for _ in self.raft.voters().into_iter().filter(|id| *id <= self.raft.id) {
            E::sleep(self.raft.heartbeat_interval()).await;
        }
        if self.raft.term() <= 1 && self.raft.voted_leader().is_none() {
            // Raft refuses only when it has stopped, which ends this task too.
            drop(self.raft.openraft.trigger().elect(self.raft.settings.pre_vote).await);
        }
    }
}
