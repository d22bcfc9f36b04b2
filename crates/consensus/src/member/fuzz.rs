//! Entry points for fuzz tests that feed arbitrary bytes to the code that reads messages from other members.
//!
//! There is no logic of its own here. Each function decodes bytes with a member's own code, and encodes the result
//! again with a member's own code.
//!
//! | function | input |
//! |---|---|
//! | [`message`] | one message of any channel |
//! | [`answers`] | replies to a member's requests |
//! | [`membership()`] | an encoded membership |

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{io, vec};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use kvorum_disk::FaultyDisk;
use kvorum_machine::Checkpoints;
use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_proto::peer;
use kvorum_proto::peer::append_reply::Outcome;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use openraft::RaftNetworkFactory;
use openraft::network::{NetStreamAppend, NetTransferLeader, NetVote, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderRequest, VoteRequest,
};
use prost::Message as _;
use tokio::sync::Semaphore;

use crate::environment::{
    Channel, Clock, Notifier, PipeRx, PipeTx, Settings, Stop, TokioRuntime, Transport,
};
use crate::peers::messages::{
    Entry, Node, Payload, TypeConfig, Vote, codec, compression, log_id, membership,
};
use crate::peers::{Addresses, Handshaker, Peers};
use crate::raft::adapters::{Network, NetworkFactory};
use crate::raft::witness::Witness;
use crate::raft::{RoundTrips, SyncReports};
use crate::storage::{ApplierHandle, checkpoints, snapshot_receive};

/// Number of appends that [`answers`] sends.
pub const APPENDS: usize = 3;

/// The term in which [`answers`] sends its requests.
const TERM: u64 = 3;

/// A timeout that never expires: a member with no more replies closes the connection.
const PATIENCE: Duration = Duration::from_secs(3600);

/// [`Script`] ignores addresses.
static NODE: Node = Node { peer_urls: Vec::new(), name: String::new(), is_in_attempt: false };

type Config = TypeConfig<TokioRuntime>;

/// Decodes a message of any channel, and encodes the result again.
pub fn message(bytes: Bytes) -> Result<Bytes, Box<dyn Error>> {
    let (id, body) = codec::decode(bytes)?;
    match body {
        Body::AppendRequest(append) => {
            let synced = append.leader_synced.map(codec::position_from_wire);
            let request = codec::append_from_wire::<TokioRuntime>(append)?;
            Ok(codec::encode_append(id, &request, synced, None).concat().into())
        }
        Body::VoteRequest(vote) => {
            let pre_vote = vote.pre_vote;
            let request = codec::vote_request_from_wire::<TokioRuntime>(vote)?;
            let again = codec::vote_request_to_wire(&request, pre_vote);
            Ok(codec::encode(id, Body::VoteRequest(again)))
        }
        Body::SnapshotChunk(chunk) => {
            let number = chunk.number;
            let raw_bytes = chunk.raw_bytes as usize;
            let chunk_bytes = if raw_bytes == 0 { chunk.bytes.len() } else { raw_bytes };
            // The size of a file that ends with this chunk, so that no chunk is refused only for its number.
            let file_bytes = snapshot_receive::bytes_before(number)
                .and_then(|before| before.checked_add(chunk_bytes as u64));
            let file_bytes = file_bytes.ok_or("a chunk of a file that is too long")?;
            let body = Body::SnapshotChunk(chunk);
            let chunk = snapshot_receive::expect_chunk(body, number, file_bytes)?;
            if raw_bytes > 0 {
                compression::decompress(&chunk.bytes, raw_bytes)?;
            }
            Ok(codec::encode(id, Body::SnapshotChunk(chunk)))
        }
        other => Ok(codec::encode(id, reply(other)?)),
    }
}

/// Decodes the votes in a reply. Replies without a vote hold only numbers and texts, and every value of those is valid.
fn reply(body: Body) -> Result<Body, Box<dyn Error>> {
    let vote = |vote| codec::vote_from_wire(vote).map(|vote| codec::vote_to_wire(&vote));
    Ok(match body {
        Body::AppendReply(reply) => {
            let outcome = match reply.outcome.ok_or("an answer without an outcome")? {
                Outcome::HigherVote(higher) => Outcome::HigherVote(vote(Some(higher))?),
                outcome => outcome,
            };
            Body::AppendReply(peer::AppendReply { outcome: Some(outcome), ..reply })
        }
        Body::VoteReply(reply) => {
            let vote = Some(vote(reply.vote)?);
            Body::VoteReply(peer::VoteReply { vote, ..reply })
        }
        // Without a vote, it reports the progress of a transfer or ends a requested one.
        Body::SnapshotAck(ack) if ack.vote.is_some() => {
            let vote = Some(vote(ack.vote)?);
            Body::SnapshotAck(peer::SnapshotAck { vote, ..ack })
        }
        other => other,
    })
}

/// The replies that a member accepted. `None`, or a shorter list, means that a reply was refused.
#[derive(Clone, Debug, PartialEq)]
pub struct Taken {
    /// Reply to a vote request.
    pub vote: Option<peer::VoteReply>,
    /// Reply to a heartbeat.
    pub heartbeat: Option<peer::AppendReply>,
    /// Replies to [`APPENDS`] appends of one entry each, from the beginning of the log.
    pub appends: Vec<peer::AppendReply>,
    /// True if the other member accepted the leadership.
    pub is_transferred: bool,
}

/// Sends a member's requests, each over a connection of its own. Every connection returns the same `answers` after its
/// last request, and then ends. The first request on a connection has the id 1.
pub async fn answers(answers: Vec<Bytes>) -> Taken {
    let mut factory = Arc::new(factory(answers));
    let option = || RPCOption::new(PATIENCE);
    let vote = Vote::new(TERM, 1);
    let last = log_id(Position::new(TERM - 1, 6));
    let mut network = client(&mut factory, MemberId(2)).await;
    let request = VoteRequest { vote, last_log_id: Some(last), leadership_transfer: false };
    let voted = NetVote::<Config>::vote(&mut network, request, option()).await;
    let voted = voted.ok().map(codec::vote_reply_to_wire);

    let mut network = client(&mut factory, MemberId(3)).await;
    let request = TransferLeaderRequest::new(Vote::new_committed(TERM, 1), 3, Some(last));
    let transferred =
        NetTransferLeader::<Config>::transfer_leader(&mut network, request, option()).await;
    let is_transferred = matches!(transferred, Ok(Ok(())));

    let making = RaftNetworkFactory::<Config>::new_heartbeat_client(&mut factory, 4, &NODE);
    let heartbeat = append(making.await, vec![append_request(6, 0)]).await.pop();
    let requests = (0..APPENDS as u64).map(|index| append_request(index, 1)).collect();
    let appends = append(client(&mut factory, MemberId(5)).await, requests).await;
    Taken { vote: voted, heartbeat, appends, is_transferred }
}

/// Decodes a membership, in the format of entries, checkpoints and snapshot headers, and encodes it again.
pub fn membership(bytes: Bytes) -> Result<Bytes, Box<dyn Error>> {
    let membership = membership::decode(bytes)?;
    assert!(!membership::seeds(&membership).is_empty(), "a membership without members");
    Ok(membership::encode(&membership))
}

/// The network factory of openraft, connected to [`Script`].
fn factory(answers: Vec<Bytes>) -> NetworkFactory<Script> {
    let found =
        Checkpoints::find(Arc::new(FaultyDisk::new()), Path::new("/member"), Default::default());
    let found = found.expect("an empty disk works");
    let clock = Arc::new(Clock::new(|| Duration::ZERO));
    let stop = Arc::new(Stop::new(MemberId(1)));
    // No snapshot is sent, so the checkpoint worker is not needed.
    let (_, _, transfers) = checkpoints::new(found, None, clock, Notifier::default(), stop);
    let transport = Arc::new(Script(answers));
    let addresses = Arc::new(Addresses::new(None, BTreeMap::new()));
    let handshaker =
        Handshaker::new(1, None, transfers.warnings.clone(), transfers.clock.clone(), PATIENCE);
    let settings = Settings::new(MemberId(1), Default::default(), Vec::new());
    NetworkFactory {
        me: settings.id,
        witness: Arc::new(Witness::new(&settings, 1, transfers.clock.clone())),
        sync_reports: Arc::new(SyncReports::new(Arc::default())),
        peers: Arc::new(Peers::new(transport, addresses, handshaker, PATIENCE)),
        transfers,
        applier: ApplierHandle::new(Notifier::default()),
        election_timeout: PATIENCE,
        round_trips: Arc::new(RoundTrips::new(PATIENCE)),
        compress_bytes_min: None,
        longer_log_seen: Arc::default(),
    }
}

async fn client(factory: &mut Arc<NetworkFactory<Script>>, to: MemberId) -> Network<Script> {
    RaftNetworkFactory::<Config>::new_client(factory, to.0, &NODE).await
}

/// An append of `entry_count` entries from `index` on. A heartbeat has none.
fn append_request(index: u64, entry_count: u64) -> AppendEntriesRequest<Config> {
    let at = |index| log_id(Position::new(TERM, index));
    let entry = |index| Entry { log_id: at(index), payload: Payload::Blank };
    AppendEntriesRequest {
        vote: Vote::new_committed(TERM, 1),
        prev_log_id: index.checked_sub(1).map(at),
        entries: (index..index + entry_count).map(entry).collect(),
        leader_commit: None,
    }
}

/// Sends appends. Returns the accepted replies, up to the first that was refused.
async fn append(
    mut network: Network<Script>,
    requests: Vec<AppendEntriesRequest<Config>>,
) -> Vec<peer::AppendReply> {
    let mut taken = Vec::new();
    let requests = stream::iter(requests);
    let appending =
        NetStreamAppend::<Config>::stream_append(&mut network, requests, RPCOption::new(PATIENCE));
    if let Ok(mut answered) = appending.await {
        while let Some(Ok(result)) = answered.next().await {
            taken.push(append_reply(result));
        }
    }
    taken
}

fn append_reply(result: StreamAppendResult<Config>) -> peer::AppendReply {
    let outcome = match result {
        Ok(_) => Outcome::Success(true),
        Err(StreamAppendError::Conflict(_)) => Outcome::Conflict(true),
        Err(StreamAppendError::HigherVote(vote)) => Outcome::HigherVote(codec::vote_to_wire(&vote)),
    };
    peer::AppendReply { outcome: Some(outcome), takes_notices: false }
}

/// A transport whose connections return the same replies to every request.
struct Script(Vec<Bytes>);

/// Counts the requests.
struct Asking(Arc<Semaphore>);

struct Answering {
    asked: Arc<Semaphore>,
    /// Number of requests to wait for before the first reply.
    question_count: u32,
    answers: vec::IntoIter<Bytes>,
}

impl Transport for Script {
    type Tx = Asking;
    type Rx = Answering;

    async fn connect(
        &self,
        _: MemberId,
        _: &[String],
        channel: Channel,
    ) -> io::Result<(Asking, Answering)> {
        let asked = Arc::new(Semaphore::new(0));
        // An empty append opens the connection for the others.
        let question_count = if channel == Channel::Append { 1 + APPENDS as u32 } else { 1 };
        let answers = [&[opening(channel)], &self.0[..]].concat().into_iter();
        Ok((Asking(asked.clone()), Answering { asked, question_count, answers }))
    }
}

/// The first message of a peer: its handshake, and a reply that no request waits for.
fn opening(channel: Channel) -> Bytes {
    let session_handshake =
        Some(peer::SessionHandshake { run_id: 2, ..peer::SessionHandshake::default() });
    let reply = match channel {
        Channel::Append => Body::AppendReply(peer::AppendReply::default()),
        _ => Body::ProbeReply(peer::ProbeReply {
            cluster_version: CLUSTER_VERSION_MAX,
            ..Default::default()
        }),
    };
    [&peer::Envelope { session_handshake }.encode_to_vec()[..], &codec::encode(0, reply)[..]]
        .concat()
        .into()
}

impl PipeTx for Asking {
    async fn send(&mut self, _: &[Bytes]) -> io::Result<()> {
        self.0.add_permits(1);
        Ok(())
    }
}

impl PipeRx for Answering {
    async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        // `acquire_many` only waits here. The permits are returned at once, so the next call succeeds too.
        self.asked.acquire_many(self.question_count).await.map(drop).map_err(io::Error::other)?;
        Ok(self.answers.next())
    }
}
