//! The task that confirms linearizable reads, one round after another.

use std::sync::Arc;
use std::time::Duration;

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use openraft::async_runtime::Select2;

use super::ReadContext;
use crate::environment::Environment;
use crate::peers::messages::codec;
use crate::raft::{Rounds, VotedLeader, confirmation};

/// The delay between a failed round and the next one.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<ReadContext<E>>) {
    let mut own = Rounds::new(shared.raft.clone());
    let rounds = async {
        loop {
            shared.reads.wait_for_work().await;
            loop {
                let leader = shared.voted_leader();
                let as_leader = leader.is_some_and(|leader| shared.is_me(leader.id));
                let reads = shared.reads.take(as_leader);
                if reads.is_empty() {
                    break;
                }
                match round(&shared, &mut own, leader).await {
                    Some(read) => shared.reads.confirmed(reads, read),
                    None => {
                        shared.reads.requeue(reads);
                        // The regular sweep does not see the reads that take part in a round, so they are swept here.
                        shared.reads.sweep(shared.settings.request_timeout());
                        E::sleep(RETRY_DELAY).await;
                    }
                }
            }
        }
    };
    let stopped = shared.stop.stopped();
    match E::select2(Box::pin(stopped), Box::pin(rounds)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

/// The newest committed entry, as known to a leader that a majority has confirmed since the call. None if there is no
/// such leader now.
async fn round<E: Environment>(
    shared: &ReadContext<E>,
    own: &mut Rounds<E>,
    leader: Option<VotedLeader>,
) -> Option<Position> {
    let leader = leader?;
    let time_limit = shared.peer_timeout();
    if shared.is_me(leader.id) {
        return E::timeout(time_limit, Box::pin(own.confirm())).await.ok()?;
    }
    ask_leader(shared, leader).await
}

async fn ask_leader<E: Environment>(
    shared: &ReadContext<E>,
    leader: VotedLeader,
) -> Option<Position> {
    let vote = confirmation::answer(shared).vote.filter(|_| shared.is_admitted());
    let question = Body::ReadIndexRequest(peer::ReadIndexRequest { vote });
    match shared.ask_leader(leader, question).await? {
        Body::ReadIndexReply(peer::ReadIndexReply { confirmed: true, read }) => {
            let read = codec::position_from_wire(read?);
            // Reads wait for an index alone, which another history may have reached here. The next append stops this member.
            let has_split = shared.history.is_contradicted(leader.term, std::iter::once(read));
            (!has_split).then_some(read)
        }
        _ => None,
    }
}

/// Handles a follower's request for the index that its reads must wait for.
pub(crate) async fn answer_follower<E: Environment>(
    shared: &ReadContext<E>,
    follower: MemberId,
    request: peer::ReadIndexRequest,
) -> peer::ReadIndexReply {
    let leads = shared.voted_leader().is_some_and(|leader| shared.is_me(leader.id));
    let read = if !leads {
        None
    } else if let Some(read) =
        confirmation::confirm_with_follower(shared, follower, request.vote).await
    {
        Some(read)
    } else {
        shared.reads.index_for_follower().await
    };
    let read = read.map(codec::position_to_wire);
    peer::ReadIndexReply { confirmed: read.is_some(), read }
}

/// The newest committed entry, from a leader that a majority confirms now; none if there is no such leader.
pub(crate) async fn newest_committed<E: Environment>(shared: &ReadContext<E>) -> Option<Position> {
    let leader = shared.voted_leader()?;
    if shared.is_me(leader.id) {
        let reading = Box::pin(shared.reads.index_for_follower());
        return E::timeout(shared.peer_timeout(), reading).await.ok()?;
    }
    ask_leader(shared, leader).await
}
