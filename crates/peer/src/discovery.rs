//! Discovery: a joining member asks for the member list, before it has an id of its own.
//!
//! ```text
//! joining member                           member
//!   |== handshake for discovery ===========|
//!   |-- Message: DiscoverRequest ---------->|  catches up with the leader, if there is time
//!   |<------------ Message: DiscoverReply --|
//! ```
//!
//! With autopilot it asks to [join] on such a connection instead.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future;
use http::Request;
use http::header::HOST;
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kvorum_consensus::{PipeRx, PipeTx};
use kvorum_pool::BufferPool;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{DiscoverReply, DiscoverRequest, JoinReply, JoiningMember, Message};
use kvorum_types::without_scheme;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tracing::debug;

use super::dial::dial;
use super::handshake::{self, HandshakeError};
use super::host::Host;
use super::join::{self, JoinCredentials};
use super::tls::PeerTls;
use crate::pipe::{self, PeerRx, PeerTx, exchange, invalid, receive, send};
use crate::step_limits::StepLimits;
use crate::traffic::TrafficOf;
use crate::url::{Address, ServerUrl};

/// The time that a member may take for its reply, in which it waits for a leader. A round trip comes on top of it.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(4);

/// The most bytes that are read of etcd's answer with its version.
const VERSION_BYTES_MAX: usize = 4096;

/// Sends the requests of a joining member, each on a connection of its own.
pub struct DiscoveryClient<'a> {
    /// The address that connections come from. None lets the system choose.
    pub local_address: Option<IpAddr>,
    /// The pool for received messages.
    pub pool: &'a BufferPool,
    /// The certificates and policy for connections with TLS.
    pub tls: &'a PeerTls,
    /// The joining member's election timeout, which is the time that one round trip may take.
    pub election_timeout: Duration,
}

impl DiscoveryClient<'_> {
    /// Asks the member at `url` for the member list. The reply is returned unchecked.
    pub async fn discover(&self, url: &ServerUrl) -> io::Result<DiscoverReply> {
        let (mut tx, mut rx) = self.connect(url).await?;
        within_limit(self.limits(), ask(&mut tx, &mut rx)).await
    }

    /// Asks the member at `url` to let this member join.
    pub async fn ask_to_join(
        &self,
        url: &ServerUrl,
        credentials: &JoinCredentials,
        joining_member: &JoiningMember,
    ) -> io::Result<JoinReply> {
        let (mut tx, mut rx) = self.connect(url).await?;
        within_limit(self.limits(), join::ask(&mut tx, &mut rx, credentials, joining_member)).await
    }

    /// True if an etcd answers at the peer URL `url`. False proves nothing: that etcd may be slow, or cut off.
    pub async fn is_etcd(&self, url: &ServerUrl) -> bool {
        let asking = async {
            let socket = dial(self.local_address, url, self.tls, self.limits()).await?;
            let version = ask_version(socket, url).await?;
            Ok::<_, io::Error>(String::from_utf8_lossy(&version).contains("\"etcdserver\""))
        };
        matches!(timeout(self.limits().handshake(), asking).await, Ok(Ok(true)))
    }

    async fn connect(&self, url: &ServerUrl) -> io::Result<(PeerTx, PeerRx)> {
        let limits = self.limits();
        let socket = dial(self.local_address, url, self.tls, limits).await?;
        let (mut tx, mut rx) = pipe::pipe(socket, self.pool.clone());
        let call = handshake::call_as_joining_member(&mut rx.frames, &mut tx.frames);
        timeout(limits.handshake(), call).await.map_err(|_| HandshakeError::TimedOut)??;
        pipe::open(&mut tx, &mut rx, TrafficOf::default());
        Ok((tx, rx))
    }

    fn limits(&self) -> StepLimits {
        StepLimits::new(self.election_timeout).for_joining()
    }
}

/// Requests the page `/version`, which etcd serves on its peer port.
async fn ask_version(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    url: &ServerUrl,
) -> io::Result<Bytes> {
    let host = match url.address() {
        Address::Tcp { .. } => without_scheme(url.as_str()),
        Address::Unix(_) => url.host(),
    };
    let request = Request::get("/version").header(HOST, host).body(String::new());
    let request = request.map_err(io::Error::other)?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(socket)).await.map_err(io::Error::other)?;
    let asking = async move {
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        let body = Limited::new(response.into_body(), VERSION_BYTES_MAX).collect().await;
        Ok(body.map_err(io::Error::other)?.to_bytes())
    };
    // The connection ends when the sender is dropped, and passes its errors to the request.
    future::join(asking, connection).await.0
}

async fn within_limit<T>(
    limits: StepLimits,
    talking: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(ANSWER_TIME_MAX + limits.round_trip(), talking).await?
}

/// Sends the request on a connection after its handshake.
pub(crate) async fn ask(tx: &mut impl PipeTx, rx: &mut impl PipeRx) -> io::Result<DiscoverReply> {
    match exchange(tx, rx, Body::DiscoverRequest(DiscoverRequest {})).await? {
        Some(Body::DiscoverReply(reply)) => Ok(reply),
        _ => Err(invalid("unexpected reply to a discover request")),
    }
}

/// Answers the single request of a discovery connection, and closes it. `has_certificate` is true if the caller has presented
/// a verified one.
pub(super) async fn answer<H: Host>(
    host: &H,
    limits: StepLimits,
    has_certificate: bool,
    mut tx: PeerTx,
    mut rx: PeerRx,
) {
    let answering = answer_one(host, has_certificate, &mut tx, &mut rx);
    if let Err(error) = within_limit(limits, answering).await {
        debug!(%error, "cannot answer a discover request");
    }
}

async fn answer_one<H: Host>(
    host: &H,
    has_certificate: bool,
    tx: &mut PeerTx,
    rx: &mut PeerRx,
) -> io::Result<()> {
    match receive(rx).await? {
        Message { id, body: Some(Body::DiscoverRequest(DiscoverRequest {})) } => {
            send(tx, id, Body::DiscoverReply(host.members().await)).await?;
        }
        Message { body: Some(Body::JoinChallenge(_)), .. } => {
            let credentials = host.join_credentials();
            join::answer(tx, rx, credentials, has_certificate, |joining_member| {
                host.join(joining_member)
            })
            .await?;
        }
        _ => return Err(invalid("expected a discover request")),
    }
    // Wait for the peer to close first: closing at once could discard the reply if the peer has sent more data.
    rx.receive().await.map(drop)
}
