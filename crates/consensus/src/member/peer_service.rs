//! Serves requests from other members.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use kvorum_proto::peer;
use kvorum_proto::peer::append_reply::Outcome;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::session_handshake::Refusal;
use kvorum_types::MemberId;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest};
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::elections::Elections;
use crate::environment::{Channel, Divergence, Environment, FatalError, PipeRx, PipeTx, Transport};
use crate::health::Health;
use crate::leases::Leases;
use crate::membership::Changes;
use crate::peers::messages::{CodecError, Entry, TypeConfig, codec, position};
use crate::peers::{Accepted, Peers, Rx, Tx};
use crate::raft::RaftMember;
use crate::reads::{ReadIndex, repair};
use crate::snapshots::Snapshots;
use crate::writes::Writer;

/// The most requests of one connection that are handled at a time.
const REQUESTS_MAX: usize = 64;

pub(super) type AppendResponse<R> = AppendEntriesResponse<TypeConfig<R>>;

/// Routes each request of a peer to the component that answers it.
pub(crate) struct PeerService<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) peers: Arc<Peers<E::Transport>>,
    pub(crate) writer: Arc<Writer<E>>,
    pub(crate) read_index: Arc<ReadIndex<E>>,
    pub(crate) elections: Arc<Elections<E>>,
    pub(crate) leases: Arc<Leases<E>>,
    pub(crate) snapshots: Arc<Snapshots<E>>,
    pub(crate) changes: Arc<Changes<E>>,
}

impl<E: Environment> PeerService<E> {
    /// Checks the handshake of a connection that a peer has opened, and serves or refuses it.
    pub(crate) async fn accept(
        self: Arc<Self>,
        channel: Channel,
        from: MemberId,
        tx: <E::Transport as Transport>::Tx,
        rx: <E::Transport as Transport>::Rx,
    ) {
        let (tx, mut rx) = self.peers.dialer.accepted(from, channel, (tx, rx));
        match self.raft.or_stopped(self.check_caller(from, &mut rx)).await {
            None | Some(Accepted::Closed) => {}
            Some(Accepted::Refused(refusal)) => {
                let refusing = Box::pin(tx.refuse(refusal, rx));
                drop(E::timeout(self.raft.election_timeout(), refusing).await);
            }
            Some(Accepted::Yes) => self.serve(channel, from, tx, rx).await,
        }
    }

    async fn check_caller(&self, from: MemberId, rx: &mut Rx<E>) -> Accepted {
        // A member that has started at other URLs asks whether it still runs at the old ones.
        if self.raft.is_me(from) {
            return Accepted::Refused(Refusal::Duplicate);
        }
        match rx.accept().await {
            Accepted::Refused(Refusal::Split) if self.stops_as_wiped(from) => Accepted::Closed,
            Accepted::Yes if self.raft.has_removed(from) => {
                Accepted::Refused(self.raft.removal_of(from))
            }
            accepted => accepted,
        }
    }

    /// Serves one connection until it closes, or until the member stops.
    pub(crate) async fn serve(
        self: Arc<Self>,
        channel: Channel,
        from: MemberId,
        tx: Tx<E>,
        rx: Rx<E>,
    ) {
        let _open = self.health.inbound.open(from, channel);
        let serving = async {
            match channel {
                // Closed without an answer: the peer tries again.
                Channel::Append | Channel::Snapshot
                    if !self.raft.wait_until_admitted().await
                        || self.raft.has_removed(from)
                        || self.stops_as_wiped(from) => {}
                Channel::Append => self.serve_appends(from, tx, rx).await,
                Channel::Control | Channel::Forward => self.serve_or_keep(from, tx, rx).await,
                Channel::Snapshot => self.snapshots.serve(from, tx, rx).await,
                Channel::Hash => {}
            }
        };
        self.raft.or_stopped(serving).await;
    }

    /// Stops this member if it is the only voter that it knows, and a stranger sends it a message of Raft. It would have had
    /// to add that member itself. So it began the cluster alone, was wiped, and had no peer to ask when it bootstrapped again.
    fn stops_as_wiped(&self, from: MemberId) -> bool {
        // A cluster that was forced to one member may have had members that it never saw. Its state shows the removals only
        // once it is admitted.
        let is_wiped = self.raft.is_admitted()
            && self.raft.nodes().into_iter().all(|id| id != from)
            && self.raft.voters().into_iter().eq([self.raft.id])
            && self.raft.reader.removed().is_empty();
        if is_wiped {
            self.raft.stop.fail(FatalError::LogLost { peer: from });
        }
        is_wiped
    }

    /// Stops this member if an elected leader has another entry in place of an applied one. openraft compares none of these,
    /// and would append the leader's next entries to them. It also assumes that a term has only one leader.
    pub(super) fn stops_as_split(
        &self,
        request: &AppendEntriesRequest<TypeConfig<E::Runtime>>,
    ) -> bool {
        let term = request.vote.leader_id.term;
        let leader = MemberId(request.vote.leader_id.voted_for);
        if let Some(other) = self.raft.history.leader_of(term).filter(|id| *id != leader) {
            let evidence = Divergence::TwoLeaders { term, leader, other };
            self.raft.stop.fail(FatalError::SplitBrain(evidence));
            return true;
        }
        let prev = request.prev_log_id.iter().map(position);
        let sent = prev.chain(request.entries.iter().map(Entry::position));
        let has_split = self.raft.history.is_contradicted(term, sent);
        if has_split {
            let evidence = Divergence::LeaderLacksApplied { leader };
            self.raft.stop.fail(FatalError::SplitBrain(evidence));
        }
        has_split
    }

    /// A member whose state is deleted for a snapshot must apply nothing. It takes only heartbeats, without their commit index.
    pub(super) fn may_take(
        &self,
        request: &mut AppendEntriesRequest<TypeConfig<E::Runtime>>,
    ) -> bool {
        if !self.snapshots.budget.awaits_snapshot() {
            return true;
        }
        request.leader_commit = None;
        request.entries.is_empty()
    }

    pub(super) fn warn_unreadable(&self, from: MemberId, error: &CodecError) {
        if let Some(suppressed) = self.raft.may_warn(&format!("request of {from}: {error}")) {
            tracing::warn!(
                peer = %from,
                %error,
                suppressed,
                "cannot decode a peer's message: closing the connection, the peer reconnects; check that both run \
                 compatible versions"
            );
        }
    }

    pub(super) fn append_reply(&self, response: AppendResponse<E::Runtime>) -> peer::AppendReply {
        let outcome = match response {
            AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => {
                self.raft.leadership.heard_leader();
                Outcome::Success(true)
            }
            AppendEntriesResponse::Conflict => {
                self.raft.leadership.heard_leader();
                Outcome::Conflict(true)
            }
            AppendEntriesResponse::HigherVote(vote) => {
                Outcome::HigherVote(codec::vote_to_wire(&vote))
            }
        };
        peer::AppendReply { outcome: Some(outcome), takes_notices: true }
    }

    /// Serves the requests of a connection, or keeps it for requests of this member if the peer offers it for that.
    async fn serve_or_keep(self: &Arc<Self>, from: MemberId, tx: Tx<E>, mut rx: Rx<E>) {
        match self.next_request(from, &mut rx).await {
            Some((_, Body::ReverseOffer(_))) if self.health.others().contains(&from) => {
                self.peers.dialer.keep_offer(from, (tx, rx));
            }
            Some(first) => self.serve_requests(from, first, tx, rx).await,
            None => {}
        }
    }

    /// The next request of a connection with its id; none if the connection is closed.
    async fn next_request(&self, from: MemberId, rx: &mut Rx<E>) -> Option<(u64, Body)> {
        let message = rx.receive().await.ok()??;
        codec::decode(message).inspect_err(|error| self.warn_unreadable(from, error)).ok()
    }

    async fn serve_requests(
        self: &Arc<Self>,
        from: MemberId,
        first: (u64, Body),
        mut tx: Tx<E>,
        mut rx: Rx<E>,
    ) {
        let (answers_tx, mut answers) = mpsc::channel::<Option<(u64, Body)>>(REQUESTS_MAX);
        let in_flight = Arc::new(Semaphore::new(REQUESTS_MAX));
        let (ending_tx, ending): (oneshot::Sender<()>, _) = oneshot::channel();
        let connected_at = self.raft.now();
        let asking = async move {
            let mut next = Some(first);
            while let Some((id, request)) = next {
                // The semaphore is never closed, so this always gets a permit.
                let Ok(permit) = in_flight.clone().acquire_owned().await else { return };
                let this = self.clone();
                let answers = answers_tx.clone();
                // One task for each request, so that a slow one does not hold up the others on this connection.
                E::spawn(async move {
                    let answer = this.answer(from, connected_at, request).await;
                    // The send fails if the connection is gone, and then no answer is needed.
                    drop(answers.send(answer.map(|body| (id, body))).await);
                    drop(permit);
                });
                next = self.next_request(from, &mut rx).await;
            }
        };
        // A request that gets no answer closes the connection, so that the peer does not take that for a refusal. Requests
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

    async fn answer(&self, from: MemberId, connected_at: Duration, request: Body) -> Option<Body> {
        match request {
            // The reply to a probe could not say that the removal was forced. The next connection's handshake does.
            _ if self.raft.has_removed(from) && self.raft.reader.was_removed_by_force(from) => None,
            // Probes are answered before admission: members that start together need each other's replies to be admitted.
            Body::ProbeRequest(request) => {
                let reply = self.health.answer_probe(from, connected_at, &request).await;
                Some(Body::ProbeReply(reply))
            }
            _ if !self.raft.wait_until_admitted().await => None,
            // The peer learns the reason when it connects again.
            _ if self.raft.has_removed(from) => None,
            Body::VoteRequest(_) | Body::AppendRequest(_) | Body::TransferRequest(_)
                if self.stops_as_wiped(from) =>
            {
                None
            }
            Body::VoteRequest(peer::VoteRequest {
                confirm_leader: true, withdrawn_report, ..
            }) => {
                // Before the reply reads how far the log is synced.
                if let Some(synced) = withdrawn_report {
                    self.raft.withdrawn_report.raise(codec::position_from_wire(synced));
                }
                Some(Body::VoteReply(self.raft.confirmation_reply()))
            }
            Body::VoteRequest(request) => self.answer_vote(request).await,
            Body::AppendRequest(request) => {
                let mut request = codec::append_from_wire::<E::Runtime>(request).ok()?;
                // Entries must take the append channel, which orders them, reserves space and excludes snapshot installs.
                let is_heartbeat = request.entries.is_empty();
                if !is_heartbeat || self.stops_as_split(&request) || !self.may_take(&mut request) {
                    return None;
                }
                let response = self.raft.openraft.append_entries(request).await.ok()?;
                Some(Body::AppendReply(self.append_reply(response)))
            }
            Body::TransferRequest(request) => self.answer_transfer(request).await,
            Body::ForwardRequest(request) => {
                let outcome = Some(self.writer.answer_follower(request).await?);
                Some(Body::ForwardReply(peer::ForwardReply { outcome }))
            }
            Body::ReadIndexRequest(request) => {
                Some(Body::ReadIndexReply(self.read_index.answer_follower(from, request).await))
            }
            Body::LeaseRequest(request) => {
                Some(Body::LeaseReply(self.leases.answer_follower(&request).await))
            }
            Body::AdminRequest(peer::AdminRequest { asks_to_lead: true, .. }) => {
                Some(self.elections.answer_request_to_lead(from).await)
            }
            Body::AdminRequest(request) => {
                Some(Body::AdminReply(self.changes.answer_follower(request).await))
            }
            Body::RecordsRequest(request) => {
                let store = self.raft.reader.store();
                let reply = repair::answer(&self.snapshots.transfers, store, request).await;
                reply.map(Body::RecordsReply)
            }
            _ => None,
        }
    }

    async fn answer_vote(&self, request: peer::VoteRequest) -> Option<Body> {
        debug_assert!(self.raft.is_admitted(), "{} votes unadmitted", self.raft.id);
        let pre_vote = request.pre_vote;
        let request = codec::vote_request_from_wire::<E::Runtime>(request).ok()?;
        let response = if pre_vote {
            self.raft.openraft.pre_vote(request).await
        } else {
            self.raft.openraft.vote(request).await
        };
        Some(Body::VoteReply(codec::vote_reply_to_wire(response.ok()?)))
    }

    async fn answer_transfer(&self, request: peer::TransferRequest) -> Option<Body> {
        let from_leader = codec::vote_from_wire(request.from_leader).ok()?;
        let last = request.last.map(codec::log_id_from_wire);
        let holds_last = last.is_some_and(|last| last.index <= self.raft.last_index());
        if holds_last && self.raft.is_me(MemberId(request.to)) {
            // After a restart Raft counts its log as durable only once an append has matched it, and a leader sends no
            // heartbeat during a transfer. The request says all that one would.
            let vote = request.from_leader;
            let prev = request.last;
            let heartbeat = peer::AppendRequest { vote, prev, ..Default::default() };
            let heartbeat = codec::append_from_wire::<E::Runtime>(heartbeat).ok()?;
            if self.stops_as_split(&heartbeat) {
                return None;
            }
            self.raft.openraft.append_entries(heartbeat).await.ok()?;
        }
        let request = TransferLeaderRequest::new(from_leader, request.to, last);
        let accepted = self.raft.openraft.handle_transfer_leader(request).await.ok()?.is_ok();
        Some(Body::TransferReply(peer::TransferReply { accepted }))
    }
}
