//! The task that confirms linearizable reads. Its rounds overlap: a read needs one that began after it arrived.

use std::sync::Arc;
use std::time::Duration;

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use tokio::sync::Semaphore;

use super::ReadIndex;
use super::queue::WaitingRead;
use crate::environment::Environment;
use crate::peers::ROUNDS_MAX;
use crate::peers::messages::codec;
use crate::raft::{ReadPosition, VotedLeader};

/// The delay between a failed round and the next one.
const RETRY_DELAY: Duration = Duration::from_millis(10);

impl<E: Environment> ReadIndex<E> {
    /// Runs until the member stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let rounds = Arc::new(Semaphore::new(ROUNDS_MAX));
        loop {
            self.reads.wait_for_work().await;
            // The semaphore is never closed.
            while let Ok(permit) = rounds.clone().acquire_owned().await {
                let leader = self.raft.voted_leader();
                let as_leader = leader.is_some_and(|leader| self.raft.is_me(leader.id));
                // Taken before the round starts: a read that arrives later may have to see a newer commit index.
                let reads = self.reads.take(as_leader);
                if reads.is_empty() {
                    break;
                }
                let this = self.clone();
                self.raft.spawn(async move {
                    this.confirm(reads, leader).await;
                    drop(permit);
                });
            }
        }
    }

    /// Runs a round for these reads. If it fails, they wait for another.
    async fn confirm(&self, reads: Vec<WaitingRead>, leader: Option<VotedLeader>) {
        match self.round(leader).await {
            Some(read) => {
                self.first_confirmed.get_or_init(|| read);
                self.reads.confirmed(reads, read);
            }
            None => {
                E::sleep(RETRY_DELAY).await;
                self.reads.requeue(reads);
                // The regular sweep does not see the reads that take part in a round, so they are swept here.
                self.reads.sweep(self.raft.request_timeout());
            }
        }
    }

    /// The newest committed entry, as known to a leader that a majority has confirmed since the call. None if there is no
    /// such leader now.
    async fn round(&self, leader: Option<VotedLeader>) -> Option<Position> {
        let leader = leader?;
        if self.raft.is_me(leader.id) {
            let time_limit = self.raft.barrier_time_max();
            return E::timeout(time_limit, Box::pin(self.raft.confirm())).await.ok()?;
        }
        self.ask_leader(leader).await
    }

    async fn ask_leader(&self, leader: VotedLeader) -> Option<Position> {
        let mut read = self.request_index(leader, true).await?;
        // This member usually commits a reported entry before the leader does. If a disk hangs or the leader has changed, it
        // may never do so.
        if let ReadPosition::Reported(entry) = read {
            if self.raft.is_committed_soon(entry).await {
                return Some(entry);
            }
            read = self.request_index(leader, false).await?;
        }
        match read {
            ReadPosition::Committed(entry) => Some(entry),
            ReadPosition::Reported(_) => None,
        }
    }

    async fn request_index(
        &self,
        leader: VotedLeader,
        takes_uncommitted: bool,
    ) -> Option<ReadPosition> {
        // The vote lets the leader count this request towards its quorum, so only an admitted member sends it.
        let vote = self.raft.confirmation_reply().vote.filter(|_| self.raft.is_admitted());
        let question = Body::ReadIndexRequest(peer::ReadIndexRequest { vote, takes_uncommitted });
        let Body::ReadIndexReply(reply) = self.raft.ask_leader(leader, question).await? else {
            return None;
        };
        let read = codec::position_from_wire(reply.read.filter(|_| reply.confirmed)?);
        // After a split, this index may hold another entry here. The next append stops this member.
        if self.raft.history.is_contradicted(leader.term, std::iter::once(read)) {
            return None;
        }
        Some(if reply.is_uncommitted {
            ReadPosition::Reported(read)
        } else {
            ReadPosition::Committed(read)
        })
    }

    /// Handles a follower's request for the index that its reads must wait for.
    pub(crate) async fn answer_follower(
        &self,
        follower: MemberId,
        request: peer::ReadIndexRequest,
    ) -> peer::ReadIndexReply {
        if self.raft.leading_term().is_none() {
            return peer::ReadIndexReply::default();
        }
        // If the leader and the asking follower are a quorum, no round is needed.
        let direct = self.raft.confirm_with_follower(follower, request.vote).await;
        let (read, is_uncommitted) = match direct {
            Some(ReadPosition::Committed(entry)) => (Some(entry), false),
            Some(ReadPosition::Reported(entry)) if request.takes_uncommitted => (Some(entry), true),
            Some(ReadPosition::Reported(_)) | None => {
                (self.reads.index_for_follower().await, false)
            }
        };
        let read = read.map(codec::position_to_wire);
        peer::ReadIndexReply { confirmed: read.is_some(), read, is_uncommitted }
    }

    /// The newest committed entry, from a leader that a majority confirms now; none if there is no such leader.
    pub(crate) async fn newest_committed(&self) -> Option<Position> {
        let leader = self.raft.voted_leader()?;
        if self.raft.is_me(leader.id) {
            let reading = Box::pin(self.reads.index_for_follower());
            return E::timeout(self.raft.barrier_time_max(), reading).await.ok()?;
        }
        self.ask_leader(leader).await
    }
}
