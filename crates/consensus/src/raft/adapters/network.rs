//! Raft's network layer: sends appends, votes, heartbeats, leadership transfers and snapshots to peers.
//!
//! Log entries have a connection of their own (`append_session`). Votes, `heartbeats` and transfers are calls on the peer's
//! control connection. Messages to the witness are answered here (`witness`).

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use kvorum_policy::witness::WITNESS;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use kvorum_witness::WitnessId;
use openraft::async_runtime::Select2;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::append_session::{AppendLink, Session};
use super::heartbeats::{Follower, Heartbeats};
use super::results::{Appended, Voted, call_error, codec_error, deposing_vote, lost};
use super::state_machine::RaftSnapshot;
use super::witness::WitnessLink;
use crate::environment::{Channel, Direction, Runtime, Transport};
use crate::peers::messages::{Node, TypeConfig, Vote, codec, position};
use crate::peers::{Peer, Peers};
use crate::raft::witness::Witness;
use crate::raft::{RoundTrips, SyncReports};
use crate::storage::snapshot_send::{self, Source};
use crate::storage::{ApplierHandle, SnapshotData, Transfers};

/// Creates a [`Network`] for each peer and purpose that Raft asks for.
pub(crate) struct NetworkFactory<T: Transport> {
    pub(crate) me: MemberId,
    pub(crate) peers: Arc<Peers<T>>,
    pub(crate) transfers: Transfers,
    pub(crate) applier: ApplierHandle,
    pub(crate) election_timeout: Duration,
    pub(crate) round_trips: Arc<RoundTrips>,
    /// The length from which on an entry is compressed, in bytes. None: entries are not compressed.
    pub(crate) compress_bytes_min: Option<usize>,
    pub(crate) sync_reports: Arc<SyncReports>,
    pub(crate) witness: Arc<Witness>,
    /// Notified when a voter with a longer log refuses this member its vote.
    pub(crate) longer_log_seen: Arc<Notify>,
}

/// Raft's connection to one voter or learner, for either entries or heartbeats.
pub(crate) struct Network<T: Transport> {
    me: MemberId,
    to: MemberId,
    purpose: Purpose,
    link: Link<T>,
}

enum Link<T: Transport> {
    Peer(Box<PeerLink<T>>),
    Witness(WitnessLink),
}

struct PeerLink<T: Transport> {
    to: MemberId,
    factory: Arc<NetworkFactory<T>>,
    peer: Arc<Peer<T>>,
    appends: AppendLink<T>,
    /// The mutex is never locked: it only makes this type `Sync`.
    heartbeats: Mutex<Heartbeats>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Purpose {
    Entries,
    Heartbeats,
}

impl<R: Runtime, T: Transport> RaftNetworkFactory<TypeConfig<R>> for Arc<NetworkFactory<T>> {
    type Network = Network<T>;

    async fn new_client(&mut self, target: u64, node: &Node) -> Network<T> {
        self.make(target, node, Purpose::Entries)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Network<T> {
        self.make(target, node, Purpose::Heartbeats)
    }
}

impl<T: Transport> NetworkFactory<T> {
    fn make(self: &Arc<Self>, target: u64, node: &Node, purpose: Purpose) -> Network<T> {
        let to = MemberId(target);
        if to == WITNESS {
            let link = WitnessLink {
                id: WitnessId::parse(&node.name).unwrap_or_default(),
                witness: self.witness.clone(),
                log_events: self.sync_reports.log_events.clone(),
            };
            return Network { me: self.me, to, purpose, link: Link::Witness(link) };
        }
        self.peers.addresses.set_fallback(to, &node.peer_urls);
        let peer = self.peers.get(to);
        let appends = AppendLink {
            to,
            peer: peer.clone(),
            peers: self.peers.clone(),
            sync_reports: self.sync_reports.clone(),
            election_timeout: self.election_timeout,
            round_trips: self.round_trips.clone(),
            compress_bytes_min: self.compress_bytes_min,
            pipe: Mutex::new(None),
            next_id: 0,
        };
        let heartbeats = Mutex::default();
        let link = PeerLink { to, factory: self.clone(), peer, appends, heartbeats };
        Network { me: self.me, to, purpose, link: Link::Peer(Box::new(link)) }
    }
}

impl<T: Transport> PeerLink<T> {
    async fn heartbeat<R: Runtime>(
        &mut self,
        request: AppendEntriesRequest<TypeConfig<R>>,
        wait_max: Duration,
    ) -> Appended<R> {
        let observers = self.factory.transfers.observers.clone();
        let follower = Follower { id: self.to, peer: self.peer.clone(), observers };
        self.heartbeats.get_mut().send(follower, request, wait_max).await
    }
}

impl<R: Runtime, T: Transport> NetStreamAppend<TypeConfig<R>> for Network<T> {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended<R>>, RPCError<TypeConfig<R>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin + 'static,
    {
        let Network { me, to, .. } = *self;
        let stream: BoxStream<'s, Appended<R>> = match (&mut self.link, self.purpose) {
            (Link::Witness(link), Purpose::Entries) => link.append(input),
            (Link::Witness(link), Purpose::Heartbeats) => {
                Box::pin(input.map(|request| link.heartbeat(&request)))
            }
            (Link::Peer(link), Purpose::Entries) => {
                let session = Session::new(&mut link.appends, input);
                Box::pin(stream::unfold(session, async |mut session| {
                    session.next().await.map(|result| (result, session))
                }))
            }
            (Link::Peer(link), Purpose::Heartbeats) => {
                let wait_max = option.hard_ttl();
                Box::pin(stream::unfold((link, input), move |(link, mut input)| async move {
                    let request = input.next().await?;
                    Some((link.heartbeat(request, wait_max).await, (link, input)))
                }))
            }
        };
        let stream = stream.map(move |appended| match appended {
            Ok(Err(StreamAppendError::HigherVote(vote))) => {
                Ok(Err(StreamAppendError::HigherVote(deposing_vote(vote, me, to))))
            }
            appended => appended,
        });
        Box::pin(async move { Ok(stream.boxed()) })
    }
}

impl<T: Transport> Network<T> {
    async fn ask_vote<R: Runtime>(
        &self,
        request: VoteRequest<TypeConfig<R>>,
        pre_vote: bool,
    ) -> Voted<R> {
        // A pre-vote asks for the term after this member's own.
        let own_term = request.vote.leader_id.term.saturating_sub(pre_vote.into());
        let own_log_end = request.last_log_id;
        let mut reply = self.send_vote_request::<R>(request, pre_vote).await?;
        if let Link::Peer(link) = &self.link
            && !pre_vote
            && reply.last_log_id > own_log_end
        {
            link.factory.longer_log_seen.notify_one();
        }
        if !reply.vote_granted && reply.vote.leader_id.term > own_term {
            reply.vote = deposing_vote(reply.vote, self.me, self.to);
        }
        Ok(reply)
    }

    async fn send_vote_request<R: Runtime>(
        &self,
        request: VoteRequest<TypeConfig<R>>,
        pre_vote: bool,
    ) -> Voted<R> {
        let link = match &self.link {
            Link::Peer(link) => link,
            Link::Witness(link) => return link.vote(request, pre_vote).await,
        };
        let body = Body::VoteRequest(codec::vote_request_to_wire(&request, pre_vote));
        match link.peer.control.call::<R>(body).await.map_err(|error| call_error(&error))? {
            Body::VoteReply(reply) => Ok(VoteResponse {
                vote: codec::vote_from_wire(reply.vote).map_err(|error| codec_error(&error))?,
                vote_granted: reply.granted,
                last_log_id: reply.last.map(codec::log_id_from_wire),
            }),
            _ => Err(lost("the peer answered a vote request with another message")),
        }
    }
}

impl<R: Runtime, T: Transport> NetVote<TypeConfig<R>> for Network<T> {
    async fn vote(&mut self, request: VoteRequest<TypeConfig<R>>, _option: RPCOption) -> Voted<R> {
        self.ask_vote(request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Voted<R> {
        self.ask_vote(request, true).await
    }
}

impl<R: Runtime, T: Transport> NetTransferLeader<TypeConfig<R>> for Network<T> {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>>
    {
        // The witness makes no promise to a leader that a transfer would have to end.
        let Link::Peer(link) = &self.link else { return Ok(Ok(())) };
        let body = Body::TransferRequest(peer::TransferRequest {
            from_leader: Some(codec::vote_to_wire(request.from_leader())),
            to: *request.to_node_id(),
            last: request.last_log_id().map(codec::log_id_to_wire),
        });
        match link.peer.control.call::<R>(body).await.map_err(|error| call_error(&error))? {
            Body::TransferReply(peer::TransferReply { accepted: true }) => Ok(Ok(())),
            _ => Err(lost("the peer did not accept the leadership transfer")),
        }
    }
}

impl<R: Runtime, T: Transport> NetSnapshot<TypeConfig<R>> for Network<T> {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<R>>, StreamingError<TypeConfig<R>>> {
        let link = match &self.link {
            Link::Peer(link) => link,
            Link::Witness(link) => {
                let last = snapshot.meta.last_log_id.as_ref().map(position).unwrap_or_default();
                drop(snapshot);
                return match R::select2(Box::pin(cancel), Box::pin(link.snapshot(&vote, last)))
                    .await
                {
                    Select2::First(closed) => Err(StreamingError::Closed(closed)),
                    Select2::Second(()) => Ok(SnapshotResponse::new(vote)),
                };
            }
        };
        let NetworkFactory { me, peers, transfers, applier, .. } = &*link.factory;
        let sending = async {
            let transfer = transfers.begin(link.to, Direction::Sent);
            let SnapshotData::Own(info) = snapshot.snapshot else {
                return Err(io::Error::other("a received snapshot is not sent to others"));
            };
            let source = Source::new(link.to, info, transfers, applier);
            let (tx, rx) = peers.dialer.connect::<R>(link.to, Channel::Snapshot).await?;
            let ack = snapshot_send::transfer::<R>(tx, rx, source, Some(&vote)).await?;
            let theirs = codec::vote_from_wire(ack.vote).map_err(io::Error::other)?;
            transfer.succeed();
            let is_higher = theirs.leader_id.term > vote.leader_id.term;
            io::Result::Ok(if is_higher { deposing_vote(theirs, *me, link.to) } else { theirs })
        };
        match R::select2(Box::pin(cancel), Box::pin(sending)).await {
            Select2::First(closed) => Err(StreamingError::Closed(closed)),
            Select2::Second(Ok(vote)) => Ok(SnapshotResponse::new(vote)),
            Select2::Second(Err(error)) => {
                let cause = format!("snapshot for {}: {error}", link.to);
                if let Some(suppressed) = transfers.warnings.pass(&cause) {
                    tracing::warn!(
                        %error,
                        peer = %link.to,
                        suppressed,
                        "cannot send a snapshot to this follower: Raft retries; check that it runs and has disk \
                         space"
                    );
                }
                Err(StreamingError::Unreachable(Unreachable::new(&error)))
            }
        }
    }
}

impl<R: Runtime, T: Transport> NetBackoff<TypeConfig<R>> for Network<T> {
    fn backoff(&self) -> Option<Backoff> {
        let none = || Backoff::new(std::iter::repeat(Duration::ZERO));
        matches!(self.link, Link::Witness(_)).then(none)
    }
}
