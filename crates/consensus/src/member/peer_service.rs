//! Serves requests from other members.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, join, ready};
use kvorum_proto::peer;
use kvorum_proto::peer::greeting::Refusal;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::coop::unconstrained;

use super::components::Shared;
use crate::elections::request;
use crate::environment::{Environment, FatalError, Lane, PipeRx, PipeTx, Transport};
use crate::health::{member_probe, peer_health};
use crate::leases;
use crate::membership::reconfigure;
use crate::peers::messages::{CodecError, Entry, TypeConfig, codec, position};
use crate::peers::{Accepted, Rx, Tx};
use crate::raft::confirmation;
use crate::reads::{repair, rounds};
use crate::snapshots::serve_snapshots;
use crate::writes::{AppendRefusal, Forwarded, space};

/// The most appends of one connection in the engine at a time.
const APPENDS_MAX: usize = 64;
/// The most requests of one connection that are handled at a time.
const QUESTIONS_MAX: usize = 64;

/// Judges the greeting of a connection that a peer has opened, and serves or refuses it.
pub(crate) async fn accept<E: Environment>(
    shared: Arc<Shared<E>>,
    lane: Lane,
    from: MemberId,
    pipe: (<E::Transport as Transport>::Tx, <E::Transport as Transport>::Rx),
) {
    let (tx, mut rx) = shared.peers.dialer.accepted(from, lane, pipe);
    let greeting = Box::pin(judge_caller(&shared, from, &mut rx));
    match E::select2(Box::pin(shared.stop.stopped()), greeting).await {
        Select2::First(()) | Select2::Second(Accepted::Closed) => {}
        Select2::Second(Accepted::Refused(refusal)) => {
            drop(E::timeout(shared.peer_timeout(), Box::pin(tx.refuse(refusal, rx))).await);
        }
        Select2::Second(Accepted::Yes { .. }) => serve(shared.clone(), lane, from, tx, rx).await,
    }
}

async fn judge_caller<E: Environment>(
    shared: &Shared<E>,
    from: MemberId,
    rx: &mut Rx<E>,
) -> Accepted {
    // A member that has started at other URLs asks whether it still runs at the old ones.
    if shared.is_me(from) {
        return Accepted::Refused(Refusal::Duplicate);
    }
    match rx.accept().await {
        Accepted::Refused(Refusal::Split) if stops_as_wiped(shared, from) => Accepted::Closed,
        Accepted::Yes { has_greeted: true } if shared.has_removed(from) => {
            match shared.reader.was_removed_by_force(from) {
                true => Accepted::Refused(Refusal::RemovedByForce),
                false => Accepted::Refused(Refusal::Removed),
            }
        }
        accepted => accepted,
    }
}

/// Serves one connection until it closes, or until the member stops.
pub(crate) async fn serve<E: Environment>(
    shared: Arc<Shared<E>>,
    lane: Lane,
    from: MemberId,
    tx: Tx<E>,
    rx: Rx<E>,
) {
    let _open = shared.inbound.open(from, lane);
    let serving = async {
        match lane {
            // Closed without an answer: the peer tries again.
            Lane::Append | Lane::Snapshot
                if !shared.wait_until_admitted().await
                    || shared.has_removed(from)
                    || stops_as_wiped(&shared, from) => {}
            Lane::Append => serve_appends(&shared, from, tx, rx).await,
            Lane::Control | Lane::Forward => serve_or_keep(&shared, from, tx, rx).await,
            Lane::Snapshot => serve_snapshots(&shared.snapshots, from, tx, rx).await,
            Lane::Hash => {}
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(serving)).await;
}

/// Stops this member if it is the only voter that it knows, and a stranger sends it a message of Raft. It would have had
/// to add that member itself. So it began the cluster alone, was wiped, and had no peer to ask when it bootstrapped again.
fn stops_as_wiped<E: Environment>(shared: &Shared<E>, from: MemberId) -> bool {
    // A cluster that was forced to one member may have had members that it never saw. Its state shows the removals only
    // once it is admitted.
    let is_wiped = shared.is_admitted()
        && shared.view.nodes().into_iter().all(|id| id != from)
        && shared.view.voters().into_iter().eq([shared.settings.id])
        && shared.reader.removed().is_empty();
    if is_wiped {
        shared.stop.fail(FatalError::LogLost { peer: from });
    }
    is_wiped
}

/// Stops this member if an elected leader has another entry in place of an applied one. openraft compares none of these,
/// and would append the leader's next entries to them.
fn stops_as_split<E: Environment>(
    shared: &Shared<E>,
    request: &AppendEntriesRequest<TypeConfig<E::Runtime>>,
) -> bool {
    let prev = request.prev_log_id.iter().map(position);
    let sent = prev.chain(request.entries.iter().map(Entry::position));
    let has_split = shared.history.is_contradicted(request.vote.leader_id.term, sent);
    if has_split {
        let leader = MemberId(request.vote.leader_id.voted_for);
        let evidence = format_args!("the leader {leader} lacks entries that are applied here");
        shared.stop.fail(FatalError::split(evidence));
    }
    has_split
}

/// A member whose state is deleted for a snapshot must apply nothing. It takes only heartbeats, without their commit index.
fn may_take<E: Environment>(
    shared: &Shared<E>,
    request: &mut AppendEntriesRequest<TypeConfig<E::Runtime>>,
) -> bool {
    if !shared.budget.awaits_snapshot() {
        return true;
    }
    request.leader_commit = None;
    request.entries.is_empty()
}

type AppendResponse<R> = AppendEntriesResponse<TypeConfig<R>>;

/// The engine's answer to an append; none if the engine has stopped.
type Appended<R> = BoxFuture<'static, Option<AppendResponse<R>>>;

async fn serve_appends<E: Environment>(
    shared: &Arc<Shared<E>>,
    from: MemberId,
    mut tx: Tx<E>,
    mut rx: Rx<E>,
) {
    let (pending_tx, mut pending) = mpsc::channel::<(u64, Appended<E::Runtime>)>(APPENDS_MAX);
    let feeding = async {
        while let Ok(Some(message)) = rx.receive().await {
            let (id, append) = match codec::decode(message) {
                Ok((id, Body::AppendRequest(append))) => (id, append),
                Ok(_) => return warn_unreadable(shared, from, &CodecError::Missing("an append")),
                Err(error) => return warn_unreadable(shared, from, &error),
            };
            let appended = match feed(shared, append).await {
                Ok(Some(appended)) => appended,
                // Closed without an answer: the peer tries again.
                Ok(None) => return,
                Err(error) => return warn_unreadable(shared, from, &error),
            };
            if pending_tx.send((id, appended)).await.is_err() {
                return;
            }
        }
    };
    let answering = async {
        while let Some((id, appended)) = pending.recv().await {
            let Some(response) = appended.await else { return };
            let reply = append_reply(shared, response);
            if tx.send(&[codec::encode(id, Body::AppendReply(reply))]).await.is_err() {
                return;
            }
        }
    };
    E::select2(Box::pin(feeding), Box::pin(answering)).await;
}

fn warn_unreadable<E: Environment>(shared: &Shared<E>, from: MemberId, error: &CodecError) {
    if let Some(suppressed) = shared.peers.warnings.pass(&format!("request of {from}: {error}")) {
        tracing::warn!(
            peer = %from,
            %error,
            suppressed,
            "cannot decode a peer's message: closing the connection, the peer reconnects; check that both run \
             compatible versions"
        );
    }
}

/// Hands an append to the engine, in the order of the calls. Returns the engine's future answer, or none if the log has
/// no space for the entries, or must not have them.
async fn feed<E: Environment>(
    shared: &Arc<Shared<E>>,
    append: peer::AppendRequest,
) -> Result<Option<Appended<E::Runtime>>, CodecError> {
    debug_assert!(shared.is_admitted(), "{} takes entries unadmitted", shared.settings.id);
    let mut request = codec::append_from_wire::<E::Runtime>(append)?;
    if stops_as_split(shared, &request) || !space::for_entries(shared, &mut request.entries).await {
        return Ok(None);
    }
    let on_its_way = shared.snapshots.feed.clone().read_owned().await;
    if !may_take(shared, &mut request) {
        return Ok(None);
    }
    let engine = shared.engine.clone();
    let mut appended: Appended<E::Runtime> = Box::pin(async move {
        let response = engine.append_entries(request).await;
        drop(on_its_way);
        response.ok()
    });
    // The first poll puts the append into the engine's queue, which has room for far more than is ever in flight.
    // Without `unconstrained`, the poll would do nothing if this task had just used up its cooperative budget. A later
    // append would then come first and be answered with a conflict, which the leader must take for a log that has lost
    // acknowledged entries.
    let first = std::future::poll_fn(|context| {
        Poll::Ready(pin!(unconstrained(appended.as_mut())).poll(context))
    })
    .await;
    Ok(Some(match first {
        Poll::Ready(response) => ready(response).boxed(),
        Poll::Pending => appended,
    }))
}

fn append_reply<E: Environment>(
    shared: &Shared<E>,
    response: AppendResponse<E::Runtime>,
) -> peer::AppendReply {
    use peer::append_reply::Outcome;
    let outcome = match response {
        AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => {
            shared.leadership.heard_leader();
            Outcome::Success(true)
        }
        AppendEntriesResponse::Conflict => {
            shared.leadership.heard_leader();
            Outcome::Conflict(true)
        }
        AppendEntriesResponse::HigherVote(vote) => Outcome::HigherVote(codec::vote_to_wire(&vote)),
    };
    peer::AppendReply { outcome: Some(outcome) }
}

/// Serves the requests of a connection, or keeps it for requests of this member if the peer offers it for that.
async fn serve_or_keep<E: Environment>(
    shared: &Arc<Shared<E>>,
    from: MemberId,
    tx: Tx<E>,
    mut rx: Rx<E>,
) {
    match next_question(shared, from, &mut rx).await {
        Some((_, Body::ReverseOffer(_))) if peer_health::others(shared).contains(&from) => {
            shared.peers.dialer.keep_offer(from, (tx, rx));
        }
        Some(first) => serve_questions(shared, from, first, tx, rx).await,
        None => {}
    }
}

/// The next request of a connection with its id; none if the connection has ended.
async fn next_question<E: Environment>(
    shared: &Shared<E>,
    from: MemberId,
    rx: &mut Rx<E>,
) -> Option<(u64, Body)> {
    let message = rx.receive().await.ok()??;
    codec::decode(message).inspect_err(|error| warn_unreadable(shared, from, error)).ok()
}

async fn serve_questions<E: Environment>(
    shared: &Arc<Shared<E>>,
    from: MemberId,
    first: (u64, Body),
    mut tx: Tx<E>,
    mut rx: Rx<E>,
) {
    let (answers_tx, mut answers) = mpsc::channel::<Option<(u64, Body)>>(QUESTIONS_MAX);
    let under_way = Arc::new(Semaphore::new(QUESTIONS_MAX));
    let (ending_tx, ending): (oneshot::Sender<()>, _) = oneshot::channel();
    let connected_at = shared.leadership.now();
    let asking = async move {
        let mut next = Some(first);
        while let Some((id, question)) = next {
            // The semaphore is never closed, so this always gets a permit.
            let Ok(permit) = under_way.clone().acquire_owned().await else { return };
            let (member, answers) = (shared.clone(), answers_tx.clone());
            E::spawn(async move {
                let answer = answer(&member, (from, connected_at), question).await;
                // The send fails if the connection is gone, and then no answer is needed.
                drop(answers.send(answer.map(|body| (id, body))).await);
                drop(permit);
            });
            next = next_question(shared, from, &mut rx).await;
        }
    };
    // A request that gets no answer ends the connection, so that the peer does not take silence for a refusal. Requests
    // that came before it are still answered.
    let asking = async {
        E::select2(Box::pin(ending), Box::pin(asking)).await;
    };
    let answering = async {
        // Dropping this sender ends the receiving of requests.
        let mut ending_tx = Some(ending_tx);
        while let Some(answer) = answers.recv().await {
            let Some((id, body)) = answer else {
                drop(ending_tx.take());
                continue;
            };
            if tx.send(&[codec::encode(id, body)]).await.is_err() {
                return;
            }
        }
    };
    join(asking, answering).await;
}

async fn answer<E: Environment>(
    shared: &Arc<Shared<E>>,
    (from, connected_at): (MemberId, Duration),
    question: Body,
) -> Option<Body> {
    match question {
        // The reply to a probe could not say that the removal was forced. The next connection's greeting does.
        _ if shared.has_removed(from) && shared.reader.was_removed_by_force(from) => None,
        Body::ProbeRequest(request) => Some(Body::ProbeReply(
            member_probe::answer(shared, (from, connected_at), &request).await,
        )),
        _ if !shared.wait_until_admitted().await => None,
        // The peer learns the reason when it connects again.
        _ if shared.has_removed(from) => None,
        Body::VoteRequest(_) | Body::AppendRequest(_) | Body::TransferRequest(_)
            if stops_as_wiped(shared, from) =>
        {
            None
        }
        Body::VoteRequest(peer::VoteRequest { confirm_leader: true, .. }) => {
            Some(Body::VoteReply(confirmation::answer(shared)))
        }
        Body::VoteRequest(request) => answer_vote(shared, request).await,
        Body::AppendRequest(request) => {
            let mut request = codec::append_from_wire::<E::Runtime>(request).ok()?;
            let is_heartbeat = request.entries.is_empty();
            if !is_heartbeat || stops_as_split(shared, &request) || !may_take(shared, &mut request)
            {
                return None;
            }
            let response = shared.engine.append_entries(request).await.ok()?;
            Some(Body::AppendReply(append_reply(shared, response)))
        }
        Body::TransferRequest(request) => answer_transfer(shared, request).await,
        Body::ForwardRequest(request) => answer_forward(shared, request).await,
        Body::ReadIndexRequest(request) => Some(Body::ReadIndexReply(
            rounds::answer_follower(&shared.reading, from, request).await,
        )),
        Body::LeaseRequest(request) => {
            Some(Body::LeaseReply(leases::answer_follower(&shared.leasing, &request).await))
        }
        Body::AdminRequest(peer::AdminRequest { asks_to_lead: true, .. }) => {
            Some(request::answer(shared, from).await)
        }
        Body::AdminRequest(request) => {
            Some(Body::AdminReply(reconfigure::answer_follower(&shared.changes, request).await))
        }
        Body::RecordsRequest(request) => {
            let (transfers, store) = (&shared.snapshots.transfers, shared.reader.store());
            repair::answer(transfers, store, request).await.map(Body::RecordsReply)
        }
        _ => None,
    }
}

async fn answer_vote<E: Environment>(
    shared: &Shared<E>,
    request: peer::VoteRequest,
) -> Option<Body> {
    debug_assert!(shared.is_admitted(), "{} votes unadmitted", shared.settings.id);
    let pre_vote = request.pre_vote;
    let request = codec::vote_request_from_wire::<E::Runtime>(request).ok()?;
    let response = if pre_vote {
        shared.engine.pre_vote(request).await
    } else {
        shared.engine.vote(request).await
    };
    let response = response.ok()?;
    Some(Body::VoteReply(peer::VoteReply {
        vote: Some(codec::vote_to_wire(&response.vote)),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(codec::log_id_to_wire),
    }))
}

async fn answer_transfer<E: Environment>(
    shared: &Shared<E>,
    request: peer::TransferRequest,
) -> Option<Body> {
    let from_leader = codec::vote_from_wire(request.from_leader).ok()?;
    let last = request.last.map(codec::log_id_from_wire);
    let holds_last = last.is_some_and(|last| last.index <= shared.view.last_index());
    if holds_last && shared.is_me(MemberId(request.to)) {
        // After a restart the engine counts its log as durable only once an append has matched it, and a leader sends no
        // heartbeat during a transfer. The request says all that one would.
        let (vote, prev) = (request.from_leader, request.last);
        let heartbeat = peer::AppendRequest { vote, prev, ..Default::default() };
        let heartbeat = codec::append_from_wire::<E::Runtime>(heartbeat).ok()?;
        shared.engine.append_entries(heartbeat).await.ok()?;
    }
    let request = TransferLeaderRequest::new(from_leader, request.to, last);
    let accepted = shared.engine.handle_transfer_leader(request).await.ok()?.is_ok();
    Some(Body::TransferReply(peer::TransferReply { accepted }))
}

async fn answer_forward<E: Environment>(
    shared: &Shared<E>,
    request: peer::ForwardRequest,
) -> Option<Body> {
    use peer::forward_reply::Outcome;
    use peer::not_appended::Reason;
    let refused = shared.writing.proposals.refused_of(&request.entry).await;
    if !refused.is_empty() {
        let refusal = peer::NotAppended { reason: Reason::NoMemory.into(), refused };
        let outcome = Some(Outcome::NotAppended(refusal));
        return Some(Body::ForwardReply(peer::ForwardReply { outcome }));
    }
    let refused = space::refused_of(shared, &request.entry);
    if !refused.is_empty() {
        let refusal = peer::NotAppended { reason: Reason::NoSpace.into(), refused };
        let outcome = Some(Outcome::NotAppended(refusal));
        return Some(Body::ForwardReply(peer::ForwardReply { outcome }));
    }
    // No answer if this member stops: the entry may be in the log.
    let outcome = shared.writing.proposals.forwarded(request.entry, request.term).await.ok()?;
    let outcome = match outcome {
        Forwarded::Appended(position) => Outcome::Appended(codec::position_to_wire(position)),
        Forwarded::NotAppended(refusal) => {
            let reason = match refusal {
                AppendRefusal::NotLeader => Reason::NotLeader,
                AppendRefusal::TooManyRequests => Reason::TooManyRequests,
                AppendRefusal::NoSpace => Reason::NoSpace,
            };
            Outcome::NotAppended(peer::NotAppended { reason: reason.into(), refused: Vec::new() })
        }
    };
    Some(Body::ForwardReply(peer::ForwardReply { outcome: Some(outcome) }))
}
