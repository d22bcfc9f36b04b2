//! Opens connections to other members.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_consensus::{Channel, Removed, TlsMode, Transport};
use kvorum_pool::BufferPool;
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{DiscoverReply, JoinReply, JoiningMember, Refusal};
use kvorum_types::{ClusterId, Incarnation, MemberId};
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::info;

use super::attempts::first_success;
use super::dial::{dial, find_tls_fault};
use super::handshake::{self, HandshakeError, Local};
use super::tls::PeerTls;
use crate::discovery::DiscoveryClient;
use crate::join::JoinCredentials;
use crate::pipe::{self, PeerCuts, PeerRx, PeerTx};
use crate::step_limits::StepLimits;
use crate::traffic::{PEERS_MAX, Traffic};
use crate::url::ServerUrl;

/// Carries messages between members over sockets.
///
/// - It opens no connection until it knows the incarnation of its member.
pub struct PeerTransport {
    cluster: ClusterId,
    member: MemberId,
    incarnation: OnceLock<Incarnation>,
    pool: BufferPool,
    traffic: Traffic,
    /// True once a peer has refused this member as one of another cluster.
    is_foreign: AtomicBool,
    tls: PeerTls,
    pub(super) limits: StepLimits,
    /// The address to connect from. `None`: the system chooses one.
    local_address: Option<IpAddr>,
    /// The peers whose first connection has been logged; at most [`PEERS_MAX`].
    logged_peers: Mutex<BTreeSet<MemberId>>,
    /// The peers that a test has cut this member off from. `None` unless the member is part of a test.
    cuts: Option<PeerCuts>,
    /// The proof for announcements. `None` without autopilot.
    join_credentials: Option<Arc<JoinCredentials>>,
}

impl PeerTransport {
    /// The transport of one member. Payloads are received into buffers of `pool`, and their bytes counted in `traffic`.
    pub fn new(
        cluster: ClusterId,
        member: MemberId,
        pool: BufferPool,
        traffic: Traffic,
    ) -> PeerTransport {
        PeerTransport {
            cluster,
            member,
            incarnation: OnceLock::new(),
            pool,
            traffic,
            is_foreign: AtomicBool::new(false),
            tls: PeerTls::default(),
            limits: StepLimits::DEFAULT,
            local_address: None,
            logged_peers: Mutex::default(),
            cuts: None,
            join_credentials: None,
        }
    }

    /// Uses these certificates for connections with TLS.
    pub fn with_tls(self, tls: PeerTls) -> PeerTransport {
        PeerTransport { tls, ..self }
    }

    /// Allows this time for each round trip of opening a connection.
    pub fn with_election_timeout(self, election_timeout: Duration) -> PeerTransport {
        PeerTransport { limits: StepLimits::new(election_timeout), ..self }
    }

    /// Opens connections from this address, if one is given.
    pub fn with_local_address(self, local_address: Option<IpAddr>) -> PeerTransport {
        PeerTransport { local_address, ..self }
    }

    /// Opens and serves no connection to a peer in `cuts`.
    pub fn with_cuts(self, cuts: Option<PeerCuts>) -> PeerTransport {
        PeerTransport { cuts, ..self }
    }

    /// Proves announcements with these credentials.
    pub fn with_join_credentials(self, credentials: Option<Arc<JoinCredentials>>) -> PeerTransport {
        PeerTransport { join_credentials: credentials, ..self }
    }

    /// Readies a connection with a member for messages, after its handshake.
    pub(super) fn open(&self, peer: MemberId, tx: &mut PeerTx, rx: &mut PeerRx) {
        rx.cuts = self.cuts.clone().map(|cuts| (cuts, peer));
        pipe::open(tx, rx, self.traffic.of(peer));
        let mut logged = self.logged_peers.lock();
        if logged.len() < PEERS_MAX && logged.insert(peer) {
            // The text is etcd's: start scripts wait for it.
            info!(member = %self.member, %peer, "established TCP streaming connection with remote peer");
        }
    }

    /// The certificates and policy for connections with TLS.
    pub(super) fn tls(&self) -> &PeerTls {
        &self.tls
    }

    /// True if a peer has refused this member as one of another cluster.
    pub fn is_foreign(&self) -> bool {
        self.is_foreign.load(Ordering::Relaxed)
    }

    /// This member's identity for handshakes; `None` before its log has been opened.
    pub(super) fn local(&self) -> Option<Local> {
        let incarnation = *self.incarnation.get()?;
        Some(Local { cluster: self.cluster, member: self.member, incarnation })
    }

    /// The pool for received payloads.
    pub(super) fn pool(&self) -> &BufferPool {
        &self.pool
    }

    fn discovery_client(&self) -> DiscoveryClient<'_> {
        DiscoveryClient {
            local_address: self.local_address,
            pool: &self.pool,
            tls: &self.tls,
            election_timeout: self.limits.round_trip(),
        }
    }

    async fn connect_at(
        &self,
        local: Local,
        to: MemberId,
        url: &str,
        channel: Channel,
    ) -> io::Result<(PeerTx, PeerRx)> {
        let url: ServerUrl =
            url.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        // Raft tries again at once, but a hash or a report that fails is missing for a long time.
        let limits =
            if channel == Channel::Hash { self.limits.at_least_default() } else { self.limits };
        let socket = dial(self.local_address, &url, &self.tls, limits).await?;
        let (mut tx, mut rx) = pipe::pipe(socket, self.pool.clone());
        let call = handshake::call(local, to, channel, &mut rx.frames, &mut tx.frames);
        let called =
            timeout(limits.handshake(), call).await.map_err(|_| HandshakeError::TimedOut)?;
        if let Err(HandshakeError::RefusedBy { refusal: Refusal::WrongCluster, .. }) = called {
            self.is_foreign.store(true, Ordering::Relaxed);
        }
        called?;
        self.open(to, &mut tx, &mut rx);
        Ok((tx, rx))
    }
}

impl Transport for PeerTransport {
    type Tx = PeerTx;
    type Rx = PeerRx;

    fn opened(&self, incarnation: Incarnation) {
        // A transport serves one start of one member, so a second call could only repeat the value.
        let _ = self.incarnation.set(incarnation);
    }

    fn tls_mode(&self) -> TlsMode {
        self.tls.mode()
    }

    async fn find_tls_fault(&self, url: &str, is_own: bool) -> Option<String> {
        let url = url.parse().ok()?;
        find_tls_fault(self.local_address, &url, self.tls.files()?, &self.pool, is_own, self.limits)
            .await
    }

    async fn connect(
        &self,
        to: MemberId,
        peer_urls: &[String],
        channel: Channel,
    ) -> io::Result<(PeerTx, PeerRx)> {
        let local = self.local().ok_or(io::ErrorKind::NotConnected)?;
        if self.cuts.as_ref().is_some_and(|cuts| cuts.contains(to)) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let attempts = peer_urls.iter().map(|url| self.connect_at(local, to, url, channel));
        let attempts: Vec<_> = attempts.collect();
        // A peer that reports this member as removed ends all attempts: other addresses would say the same.
        let connected = first_success(attempts, Removed::is_in).await;
        connected.inspect_err(|_| self.traffic.of(to).sends_failed.increment())
    }

    async fn discover(&self, url: &str) -> io::Result<DiscoverReply> {
        let url = url.parse().map_err(io::Error::other)?;
        self.discovery_client().discover(&url).await
    }

    async fn announce(&self, url: &str, announcement: JoiningMember) -> io::Result<JoinReply> {
        let credentials = self.join_credentials.as_deref().ok_or(io::ErrorKind::Unsupported)?;
        let url = url.parse().map_err(io::Error::other)?;
        let reply = self.discovery_client().ask_to_join(&url, credentials, &announcement).await?;
        let is_cut = |id| self.cuts.as_ref().is_some_and(|cuts| cuts.contains(MemberId(id)));
        match &reply.outcome {
            Some(Outcome::Deferral(deferral)) if is_cut(deferral.holder_id) => {
                Err(io::ErrorKind::ConnectionRefused.into())
            }
            _ => Ok(reply),
        }
    }
}
