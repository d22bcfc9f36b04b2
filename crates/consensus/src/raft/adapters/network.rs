//! Raft's network layer: sends appends, votes, heartbeats, leadership transfers and snapshots to peers.
//!
//! Log entries have a connection of their own with many appends in flight. Replies are matched by id and given to
//! Raft in the order of the appends. Votes, heartbeats and transfers are calls on the peer's control connection.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::async_runtime::{Select2, Select3};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;

use super::commit_hold::CommitHold;
use super::state_machine::RaftSnapshot;
use crate::environment::{
    Channel, Direction, Heartbeat, PipeRx, PipeTx, RepeatLimit, Runtime, Transport,
};
use crate::peers::messages::{CodecError, LogId, Node, TypeConfig, Vote, codec};
use crate::peers::{CallError, GreetingTx, Peer, Peers};
use crate::storage::snapshot_send::{self, Source};
use crate::storage::{ApplierHandle, SnapshotData, Transfers};

/// The most appends in flight to one follower.
const APPENDS_MAX: usize = 64;

/// Returns true while proposals wait to become this leader's next entry.
pub(crate) type HasProposals = Arc<dyn Fn() -> bool + Send + Sync>;

/// Creates a [`Network`] for each peer and purpose that Raft asks for.
pub(crate) struct NetworkFactory<T: Transport> {
    pub(crate) peers: Arc<Peers<T>>,
    pub(crate) transfers: Transfers,
    pub(crate) applier: ApplierHandle,
    /// The longest time without a reply to an append before the connection counts as lost.
    pub(crate) silence_max: Duration,
    /// The length from which on an entry is compressed, in bytes. None: entries are not compressed.
    pub(crate) compress_bytes_min: Option<usize>,
    pub(crate) has_proposals: HasProposals,
}

/// Raft's connection to one peer, for either entries or heartbeats.
pub(crate) struct Network<T: Transport> {
    to: MemberId,
    factory: Arc<NetworkFactory<T>>,
    peer: Arc<Peer<T>>,
    purpose: Purpose,
    /// The connection for entries, kept between streams. The mutex is never locked: it only makes this type `Sync`,
    /// which half of a pipe need not be.
    appends: Mutex<Option<AppendPipe<GreetingTx<T::Tx>>>>,
    next_id: u64,
}

/// The replies to appends, each with the id of its append. The stream ends with the connection.
type Replies = BoxStream<'static, (u64, peer::AppendReply)>;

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
        self.peers.addresses.set_fallback(to, &node.peer_urls);
        let peer = self.peers.get(to);
        Network { to, factory: self.clone(), peer, purpose, appends: Mutex::new(None), next_id: 0 }
    }
}

/// An append connection: the sending half, and the replies from the receiving half.
struct AppendPipe<Tx> {
    tx: Tx,
    replies: Replies,
}

fn unreachable<R: Runtime>(error: &io::Error) -> RPCError<TypeConfig<R>> {
    RPCError::Unreachable(Unreachable::new(error))
}

fn lost<R: Runtime>(what: &'static str) -> RPCError<TypeConfig<R>> {
    RPCError::Network(NetworkError::from_string(what))
}

fn call_error<R: Runtime>(error: &CallError) -> RPCError<TypeConfig<R>> {
    match error {
        CallError::NotSent(error) => unreachable(error),
        CallError::Lost => RPCError::Network(NetworkError::new(error)),
    }
}

fn codec_error<R: Runtime>(error: &CodecError) -> RPCError<TypeConfig<R>> {
    RPCError::Network(NetworkError::new(error))
}

impl<T: Transport> Network<T> {
    async fn connect<R: Runtime>(&self) -> io::Result<AppendPipe<GreetingTx<T::Tx>>> {
        let NetworkFactory { peers, .. } = &*self.factory;
        let (tx, rx) = peers.dialer.connect::<R>(self.to, Channel::Append).await?;
        Ok(AppendPipe { tx, replies: append_replies(self.to, rx, peers.warnings.clone()) })
    }

    async fn heartbeat<R: Runtime>(
        &self,
        request: AppendEntriesRequest<TypeConfig<R>>,
    ) -> Appended<R> {
        let prev = request.prev_log_id;
        let body = Body::AppendRequest(peer::AppendRequest {
            vote: Some(codec::vote_to_wire(&request.vote)),
            prev: prev.as_ref().map(codec::log_id_to_wire),
            leader_commit: request.leader_commit.as_ref().map(codec::log_id_to_wire),
            entries: Vec::new(),
        });
        // Raft drops this future when there is no answer in time.
        let observers = &self.factory.transfers.observers;
        let mut heartbeat = Heartbeat { observers, peer: self.to, is_answered: false };
        let reply = self.peer.control.call::<R>(body).await.map_err(|error| call_error(&error))?;
        heartbeat.is_answered = true;
        match reply {
            Body::AppendReply(reply) => append_result(reply, prev, prev),
            _ => Err(lost("the peer answered an append with another message")),
        }
    }
}

/// Reads the replies to appends. Nothing is lost when the wait for the next one is aborted.
fn append_replies<Rx: PipeRx>(from: MemberId, rx: Rx, warnings: Arc<RepeatLimit>) -> Replies {
    let next = move |(mut rx, warnings): (Rx, Arc<RepeatLimit>)| async move {
        let message = rx.receive().await.ok()??;
        let Ok((id, Body::AppendReply(reply))) = codec::decode(message) else {
            if let Some(suppressed) = warnings.pass(&format!("append reply of {from}")) {
                tracing::warn!(
                    peer = %from,
                    suppressed,
                    "cannot decode a peer's reply to an append: closing the connection, Raft retries"
                );
            }
            return None;
        };
        Some(((id, reply), (rx, warnings)))
    };
    Box::pin(stream::unfold((rx, warnings), next))
}

fn append_result<R: Runtime>(
    reply: peer::AppendReply,
    prev: Option<LogId>,
    last: Option<LogId>,
) -> Appended<R> {
    use peer::append_reply::Outcome;
    let response = match reply.outcome {
        Some(Outcome::Success(_)) => AppendEntriesResponse::Success,
        // An append from the start of the log cannot conflict.
        Some(Outcome::Conflict(_)) if prev.is_some() => AppendEntriesResponse::Conflict,
        Some(Outcome::HigherVote(vote)) => {
            let vote = codec::vote_from_wire(Some(vote)).map_err(|error| codec_error(&error))?;
            AppendEntriesResponse::HigherVote(vote)
        }
        Some(Outcome::Conflict(_)) | None => {
            return Err(lost("the reply to an append has no valid outcome"));
        }
    };
    Ok(response.into_stream_result(prev, last))
}

fn next_index(prev: Option<&LogId>) -> u64 {
    prev.map_or(0, |prev| prev.index.saturating_add(1))
}

/// An append that has not been answered yet.
struct Pending {
    id: u64,
    prev: Option<LogId>,
    last: Option<LogId>,
}

/// One stream of appends to one follower.
///
/// - At most [`APPENDS_MAX`] appends are pending.
/// - The entries of an append follow its previous entry without a gap.
struct Session<'a, R: Runtime, T: Transport, S> {
    network: &'a mut Network<T>,
    /// Raft's appends. None once the stream has ended.
    input: Option<S>,
    pending: VecDeque<Pending>,
    commit_hold: CommitHold<R>,
}

type Voted<R> = Result<VoteResponse<TypeConfig<R>>, RPCError<TypeConfig<R>>>;
type Appended<R> = Result<StreamAppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>;

enum Event<R: Runtime> {
    Append(Option<AppendEntriesRequest<TypeConfig<R>>>),
    Answer(Option<(u64, peer::AppendReply)>),
    /// The held commit index has waited long enough.
    CommitDue,
}

impl<R: Runtime, T: Transport, S> Session<'_, R, T, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin,
{
    /// Sends Raft's appends and receives the peer's replies, until there is one result for Raft.
    async fn next(&mut self) -> Option<Appended<R>> {
        loop {
            if self.input.is_none() && self.pending.is_empty() {
                return None;
            }
            if self.is_left_behind() {
                return Some(Err(self.fail(lost("the follower needs entries no longer kept"))));
            }
            let request = match self.event().await {
                Ok(Event::Append(Some(request))) => {
                    self.commit_hold.pass(request, &*self.network.factory.has_proposals)
                }
                Ok(Event::Append(None)) => {
                    self.input = None;
                    self.commit_hold.release()
                }
                Ok(Event::CommitDue) => self.commit_hold.release(),
                Ok(Event::Answer(Some((id, reply)))) => match self.answered(id, reply) {
                    Some(result) => return Some(result),
                    None => None,
                },
                Ok(Event::Answer(None)) => {
                    return Some(Err(self.fail(lost("the append connection was closed"))));
                }
                Err(error) => return Some(Err(self.fail(error))),
            };
            if let Some(request) = request
                && let Err(error) = self.send(request).await
            {
                return Some(Err(self.fail(unreachable(&error))));
            }
        }
    }

    /// True if the log no longer keeps the next entry that the follower needs. Raft purges no entry that a stream
    /// still needs, so the stream has to end first; then Raft sends a snapshot.
    fn is_left_behind(&self) -> bool {
        let next = self.pending.front().map(|pending| next_index(pending.prev.as_ref()));
        next.is_some_and(|next| self.network.peer.is_left_behind(next))
    }

    async fn event(&mut self) -> Result<Event<R>, RPCError<TypeConfig<R>>> {
        let Some(pipe) = self.network.appends.get_mut() else {
            // No append was sent yet, so there is no reply to wait for.
            let request = match &mut self.input {
                Some(input) => input.next().await,
                None => None,
            };
            if request.is_some() {
                let connected = self.network.connect::<R>().await;
                let pipe = connected.map_err(|error| unreachable(&error))?;
                *self.network.appends.get_mut() = Some(pipe);
            }
            return Ok(Event::Append(request));
        };
        let waiting = self.pending.len();
        let input = &mut self.input;
        // Backpressure: with a full window, no append is taken from Raft until a reply arrives.
        let next = async {
            match input {
                Some(input) if waiting < APPENDS_MAX => input.next().await,
                Some(_) | None => std::future::pending().await,
            }
        };
        let replies = &mut pipe.replies;
        let answer = async {
            // An idle connection owes no reply, so it has no timeout. It is still read, to notice a close.
            if waiting == 0 {
                return Ok(replies.next().await);
            }
            R::timeout(self.network.factory.silence_max, replies.next()).await
        };
        match R::select3(pin!(answer), pin!(next), pin!(self.commit_hold.due())).await {
            Select3::First(Ok(answer)) => Ok(Event::Answer(answer)),
            Select3::First(Err(_)) => Err(lost("the peer did not answer an append in time")),
            Select3::Second(request) => Ok(Event::Append(request)),
            Select3::Third(()) => Ok(Event::CommitDue),
        }
    }

    async fn send(&mut self, request: AppendEntriesRequest<TypeConfig<R>>) -> io::Result<()> {
        let closed = || io::Error::from(io::ErrorKind::NotConnected);
        // Taken out while sending: if this future is dropped halfway, the connection is closed with it.
        let mut pipe = self.network.appends.get_mut().take().ok_or_else(closed)?;
        self.network.next_id += 1;
        let id = self.network.next_id;
        let parts = codec::encode_append(id, &request, self.network.factory.compress_bytes_min);
        pipe.tx.send(&parts).await?;
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        self.pending.push_back(Pending { id, prev, last });
        debug_assert!(
            self.pending.len() <= APPENDS_MAX,
            "{} appends in flight",
            self.pending.len()
        );
        debug_assert_eq!(
            next_index(prev.as_ref()) + request.entries.len() as u64,
            next_index(last.as_ref()),
            "the entries from {prev:?} to {last:?} have a gap"
        );
        *self.network.appends.get_mut() = Some(pipe);
        Ok(())
    }

    fn answered(&mut self, id: u64, reply: peer::AppendReply) -> Option<Appended<R>> {
        // The reply belongs to an append of an earlier stream, which nobody waits for any more.
        if self.pending.front().is_none_or(|pending| id < pending.id) {
            return None;
        }
        let Some(pending) = self.pending.pop_front().filter(|pending| pending.id == id) else {
            return Some(Err(self.fail(lost("the replies to appends are out of order"))));
        };
        let result = append_result(reply, pending.prev, pending.last);
        if !matches!(result, Ok(Ok(_))) {
            // Raft begins a new stream, so the outstanding replies of this one are not needed.
            self.end();
        }
        Some(result)
    }

    fn fail(&mut self, error: RPCError<TypeConfig<R>>) -> RPCError<TypeConfig<R>> {
        *self.network.appends.get_mut() = None;
        self.end();
        error
    }

    fn end(&mut self) {
        self.input = None;
        self.commit_hold.release();
        self.pending.clear();
    }
}

impl<R: Runtime, T: Transport> NetStreamAppend<TypeConfig<R>> for Network<T> {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended<R>>, RPCError<TypeConfig<R>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + Send + Unpin + 'static,
    {
        let stream: BoxStream<'s, Appended<R>> = match self.purpose {
            Purpose::Entries => {
                let session = Session {
                    network: self,
                    input: Some(input),
                    pending: VecDeque::new(),
                    commit_hold: CommitHold::new(),
                };
                Box::pin(stream::unfold(session, async |mut session| {
                    session.next().await.map(|result| (result, session))
                }))
            }
            Purpose::Heartbeats => {
                Box::pin(stream::unfold((self, input), async |(network, mut input)| {
                    let request = input.next().await?;
                    Some((network.heartbeat(request).await, (network, input)))
                }))
            }
        };
        Box::pin(async move { Ok(stream) })
    }
}

impl<T: Transport> Network<T> {
    async fn ask_vote<R: Runtime>(
        &self,
        request: VoteRequest<TypeConfig<R>>,
        pre_vote: bool,
    ) -> Voted<R> {
        let body = Body::VoteRequest(codec::vote_request_to_wire(&request, pre_vote));
        match self.peer.control.call::<R>(body).await.map_err(|error| call_error(&error))? {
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
        let body = Body::TransferRequest(peer::TransferRequest {
            from_leader: Some(codec::vote_to_wire(request.from_leader())),
            to: *request.to_node_id(),
            last: request.last_log_id().map(codec::log_id_to_wire),
        });
        match self.peer.control.call::<R>(body).await.map_err(|error| call_error(&error))? {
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
        let NetworkFactory { peers, transfers, applier, .. } = &*self.factory;
        let sending = async {
            let transfer = transfers.begin(self.to, Direction::Sent);
            let (tx, rx) = peers.dialer.connect::<R>(self.to, Channel::Snapshot).await?;
            let SnapshotData::Own(info) = snapshot.snapshot else {
                return Err(io::Error::other("a received snapshot is not sent to others"));
            };
            let source = Source { transfers, applier, info };
            let ack = snapshot_send::transfer::<R>(tx, rx, source, Some(&vote)).await?;
            let vote = codec::vote_from_wire(ack.vote).map_err(io::Error::other)?;
            transfer.succeed();
            io::Result::Ok(vote)
        };
        match R::select2(Box::pin(cancel), Box::pin(sending)).await {
            Select2::First(closed) => Err(StreamingError::Closed(closed)),
            Select2::Second(Ok(vote)) => Ok(SnapshotResponse::new(vote)),
            Select2::Second(Err(error)) => {
                let cause = format!("snapshot for {}: {error}", self.to);
                if let Some(suppressed) = transfers.warnings.pass(&cause) {
                    tracing::warn!(
                        %error,
                        peer = %self.to,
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
        None
    }
}
