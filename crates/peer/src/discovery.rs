//! Discovery: a joining member asks for the member list, before it has an id of its own.
//!
//! ```text
//! joining member                           member
//!   |== handshake for discovery ===========|
//!   |-- Message: DiscoverRequest ---------->|  catches up with the leader, if there is time
//!   |<------------ Message: DiscoverReply --|
//! ```

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{PipeRx, PipeTx};
use kvorum_pool::BufferPool;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{DiscoverReply, DiscoverRequest, Message};
use prost::Message as _;
use tokio::time::timeout;
use tracing::debug;

use super::handshake::{self, HANDSHAKE_TIME_MAX, HandshakeError};
use super::host::Host;
use super::pipe::{self, PeerRx, PeerTx};
use super::tls::PeerTls;
use super::transport::dial;
use crate::traffic::TrafficOf;
use crate::url::ServerUrl;

/// Time limit for the reply after the handshake. The member waits for a leader, but not as long.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// Asks the member at `url` for the member list. The reply is returned unchecked.
pub async fn discover(
    url: &ServerUrl,
    pool: &BufferPool,
    tls: &PeerTls,
) -> io::Result<DiscoverReply> {
    discover_from(None, url, pool, tls).await
}

/// Like [`discover`], over a connection from `local_address` if one is given.
pub async fn discover_from(
    local_address: Option<IpAddr>,
    url: &ServerUrl,
    pool: &BufferPool,
    tls: &PeerTls,
) -> io::Result<DiscoverReply> {
    let socket = dial(local_address, url, tls).await?;
    let (mut tx, mut rx) = pipe::pipe(socket, pool.clone());
    let call = handshake::call_as_newcomer(&mut rx.frames, &mut tx.frames);
    timeout(HANDSHAKE_TIME_MAX, call).await.map_err(|_| HandshakeError::TimedOut)??;
    pipe::open(&mut tx, &mut rx, TrafficOf::default());
    let asked = timeout(ANSWER_TIME_MAX, ask(&mut tx, &mut rx)).await;
    asked.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Sends the request on a connection after its handshake.
pub(crate) async fn ask(tx: &mut impl PipeTx, rx: &mut impl PipeRx) -> io::Result<DiscoverReply> {
    let request = Message { id: 1, body: Some(Body::DiscoverRequest(DiscoverRequest {})) };
    tx.send(&[Bytes::from(request.encode_to_vec())]).await?;
    let answer = rx.receive().await?.ok_or(io::ErrorKind::ConnectionReset)?;
    match Message::decode(answer)?.body {
        Some(Body::DiscoverReply(reply)) => Ok(reply),
        _ => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "unexpected reply to a discover request",
        )),
    }
}

/// Answers the single request of a discovery connection, and closes it.
pub(super) async fn answer<H: Host>(host: &H, mut tx: PeerTx, mut rx: PeerRx) {
    let answered = timeout(ANSWER_TIME_MAX, answer_one(host, &mut tx, &mut rx)).await;
    if let Err(error) = answered.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        debug!(%error, "cannot answer a discover request");
    }
}

async fn answer_one<H: Host>(host: &H, tx: &mut PeerTx, rx: &mut PeerRx) -> io::Result<()> {
    let asked = rx.receive().await?.ok_or(io::ErrorKind::ConnectionReset)?;
    let Message { id, body: Some(Body::DiscoverRequest(DiscoverRequest {})) } =
        Message::decode(asked)?
    else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "expected a discover request"));
    };
    let reply = Message { id, body: Some(Body::DiscoverReply(host.members().await)) };
    tx.send(&[Bytes::from(reply.encode_to_vec())]).await?;
    // Wait for the peer to close first: closing at once could discard the reply if the peer has sent more data.
    rx.receive().await.map(drop)
}
