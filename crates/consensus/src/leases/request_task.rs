//! Answers keep-alives and lease queries, which only the leader can do. All pending requests are handled together: on
//! the leader after one read barrier, on a follower with one request to the leader.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{LeaseId, Position};
use openraft::async_runtime::Select2;

use super::LeaseContext;
use super::lease_deadlines::Renewed;
use super::requests::{Batch, PendingRequest, Remaining};
use crate::environment::{Environment, LeaseError};
use crate::peers::messages::codec;
use crate::raft::VotedLeader;

/// Pause after a batch that got no answer.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Pause before a keep-alive is retried that has to wait for an entry in the log.
const LATER_DELAY: Duration = Duration::from_millis(20);

/// Wire value for a keep-alive that must be retried.
const LATER: i64 = -1;
/// Wire value for a lease that does not exist.
const NO_LEASE: i64 = -1;

/// A leader's answers, in the order of the requests.
struct Answers {
    renewed: Vec<Renewed>,
    remaining: Vec<Option<Duration>>,
    /// The position that must be applied on this member before it reads the lease from its own state.
    read: Option<Position>,
}

/// Renews a lease. Returns its TTL in seconds, or 0 if the lease does not exist.
pub(crate) async fn keep_alive<E: Environment>(
    shared: &LeaseContext<E>,
    id: LeaseId,
) -> Result<i64, LeaseError> {
    match keep_alive_now(shared, id) {
        Some(ttl) => Ok(ttl),
        None => shared.lease_requests.renew(id).await,
    }
}

/// Renews a lease at once, without a read barrier. Possible only in a cluster of one member, and not while the log
/// holds an unapplied change of the lease.
pub(crate) fn keep_alive_now<E: Environment>(shared: &LeaseContext<E>, id: LeaseId) -> Option<i64> {
    if !shared.voters.decides_alone() || shared.stop.is_stopped() {
        return None;
    }
    let leader = shared.voted_leader()?;
    match shared.lease_deadlines.renew(leader.term, &[id])?.first()? {
        Renewed::Ttl(ttl) => Some(*ttl),
        Renewed::Later => None,
    }
}

/// Handles pending requests until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<LeaseContext<E>>) {
    let asking = async {
        loop {
            shared.lease_requests.wait_for_work().await;
            loop {
                let batch = shared.lease_requests.take();
                if batch.is_empty() {
                    break;
                }
                match answer_batch(&shared, &batch).await {
                    Some(answers) => send_answers(&shared, batch, answers),
                    None => {
                        requeue(&shared, batch);
                        E::sleep(RETRY_DELAY).await;
                    }
                }
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(asking)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

async fn answer_batch<E: Environment>(shared: &LeaseContext<E>, batch: &Batch) -> Option<Answers> {
    let renew = batch.renew.iter().map(|request| request.id).collect::<Vec<_>>();
    let look_up = batch.look_up.iter().map(|request| request.id).collect::<Vec<_>>();
    let leader = shared.voted_leader()?;
    let answers = if shared.is_me(leader.id) {
        answer_as_leader(shared, &renew, &look_up).await?
    } else {
        ask_leader(shared, leader, &renew, &look_up).await?
    };
    let is_whole = answers.renewed.len() == renew.len() && answers.remaining.len() == look_up.len();
    is_whole.then_some(answers)
}

/// Answers as the leader. None if this member does not lead, or no majority confirms it.
async fn answer_as_leader<E: Environment>(
    shared: &LeaseContext<E>,
    renew: &[LeaseId],
    look_up: &[LeaseId],
) -> Option<Answers> {
    let leader = shared.voted_leader().filter(|leader| shared.is_me(leader.id))?;
    if !shared.voters.decides_alone() {
        let barrier = E::timeout(shared.peer_timeout(), shared.reads.barrier()).await;
        barrier.ok()?.ok()?;
    }
    // The read barrier may have been confirmed by another leader.
    if shared.voted_leader() != Some(leader) || shared.stop.is_stopped() {
        return None;
    }
    let renewed = shared.lease_deadlines.renew(leader.term, renew)?;
    let remaining = shared.lease_deadlines.remaining(leader.term, look_up)?;
    Some(Answers { renewed, remaining, read: None })
}

async fn ask_leader<E: Environment>(
    shared: &LeaseContext<E>,
    leader: VotedLeader,
    renew: &[LeaseId],
    look_up: &[LeaseId],
) -> Option<Answers> {
    let request = peer::LeaseRequest {
        renew: renew.iter().map(|id| id.0).collect(),
        look_up: look_up.iter().map(|id| id.0).collect(),
    };
    let Body::LeaseReply(reply) = shared.ask_leader(leader, Body::LeaseRequest(request)).await?
    else {
        return None;
    };
    if !reply.confirmed {
        return None;
    }
    Some(Answers {
        renewed: reply.renewed.into_iter().map(renewed_from_wire).collect(),
        remaining: reply.remaining.into_iter().map(remaining_from_wire).collect(),
        read: reply.read.map(codec::position_from_wire),
    })
}

/// Answers a follower's request about leases.
pub(crate) async fn answer_follower<E: Environment>(
    shared: &LeaseContext<E>,
    request: &peer::LeaseRequest,
) -> peer::LeaseReply {
    let ids = |ids: &[i64]| ids.iter().copied().map(LeaseId).collect::<Vec<_>>();
    let (renew, look_up) = (ids(&request.renew), ids(&request.look_up));
    let Some(answers) = answer_as_leader(shared, &renew, &look_up).await else {
        return peer::LeaseReply::default();
    };
    peer::LeaseReply {
        confirmed: true,
        // Read after the answers were made, so it covers everything that they refer to.
        read: shared.reader.applied().map(codec::position_to_wire),
        renewed: answers.renewed.into_iter().map(renewed_to_wire).collect(),
        remaining: answers.remaining.into_iter().map(remaining_to_wire).collect(),
    }
}

fn renewed_to_wire(renewed: Renewed) -> i64 {
    match renewed {
        Renewed::Ttl(ttl) => ttl,
        Renewed::Later => LATER,
    }
}

fn renewed_from_wire(renewed: i64) -> Renewed {
    if renewed < 0 { Renewed::Later } else { Renewed::Ttl(renewed) }
}

fn remaining_to_wire(remaining: Option<Duration>) -> i64 {
    let millis = |left: Duration| i64::try_from(left.as_millis()).unwrap_or(i64::MAX);
    remaining.map_or(NO_LEASE, millis)
}

fn remaining_from_wire(remaining: i64) -> Option<Duration> {
    u64::try_from(remaining).ok().map(Duration::from_millis)
}

/// Returns the answers to the clients. Keep-alives that have to wait are retried a little later, and do not delay the
/// others.
fn send_answers<E: Environment>(shared: &Arc<LeaseContext<E>>, batch: Batch, answers: Answers) {
    let mut later = VecDeque::new();
    for (request, renewed) in batch.renew.into_iter().zip(answers.renewed) {
        match renewed {
            Renewed::Ttl(ttl) => request.answer(ttl),
            Renewed::Later => later.push_back(request),
        }
    }
    for (request, left) in batch.look_up.into_iter().zip(answers.remaining) {
        request.answer(Remaining { left, read: answers.read });
    }
    if !later.is_empty() {
        E::spawn(retry_later(shared.clone(), later));
    }
}

async fn retry_later<E: Environment>(
    shared: Arc<LeaseContext<E>>,
    renew: VecDeque<PendingRequest<i64>>,
) {
    E::sleep(LATER_DELAY).await;
    let (timeout, error) = (shared.settings.request_timeout(), shared.leadership.lease_error());
    let batch = Batch { renew, look_up: VecDeque::new() };
    shared.lease_requests.retry_last(batch, timeout, error);
}

fn requeue<E: Environment>(shared: &LeaseContext<E>, batch: Batch) {
    let (timeout, error) = (shared.settings.request_timeout(), shared.leadership.lease_error());
    shared.lease_requests.retry_first(batch, timeout, error);
}
