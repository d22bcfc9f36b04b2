//! Gets a connection to a peer: one that this member opens, or one that the peer has opened for it.
//!
//! A firewall, a closed port or an outdated URL often blocks connections in one direction only. The member that cannot
//! connect says so in its reply to the peer's next probe. The peer then **offers** a connection, and serves it as if this
//! member had opened it (`crate::member::offers`):
//!
//! ```text
//! this member                                 peer
//!   |-- connect --x                             |
//!   |<------------------------- ProbeRequest ---|  on the peer's own connection
//!   |-- ProbeReply: cannot_connect ------------>|
//!   |<========== new connection: ReverseOffer ==|
//!   |== ReverseOpen: channel =====================>|  when a connection is needed; the peer offers the next one
//!   |<============================ ReverseOpen =|
//!   |== requests of the channel ==================>|
//! ```
//!
//! A direct connection is always tried first, and ends the offers when it succeeds. A reversed connection that works
//! stays in use.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_policy::membership::tls_switch::{TlsMode, callable};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::session_handshake::Refusal;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::addresses::Addresses;
use super::handshake::{self, Handshaker};
use super::messages::codec;
use super::pipe::{self, Pipe};
use super::runs::OpenedBy;
use crate::environment::{Channel, PipeRx, PipeTx, Runtime, Transport};

/// A direct connection has a head start of `1 / HEAD_START_DIVISOR` of an election timeout.
const HEAD_START_DIVISOR: u32 = 4;

/// The round trips of an announcement or of a trial of TLS, which each get an election timeout: one for TCP, two for TLS 1.2,
/// one for the handshake, and two for the challenge and the request.
const EXCHANGE_ROUND_TRIPS: u32 = 6;

/// Gets connections to all peers.
pub(crate) struct Dialer<T: Transport> {
    transport: Arc<T>,
    addresses: Arc<Addresses>,
    pub(super) handshaker: Arc<Handshaker>,
    /// True while this member calls no peer, because it may be a copy of a running one, or is being forced.
    is_quiet: AtomicBool,
    /// The time limit for one round trip.
    timeout: Duration,
    offers: Mutex<BTreeMap<MemberId, Offer<T>>>,
    offered: Notify,
    /// The time from the start to the end of the last attempt for each peer, if it has failed.
    failures: Mutex<BTreeMap<MemberId, Range<Duration>>>,
}

/// The newest connection that a peer has offered.
enum Offer<T: Transport> {
    Open(Pipe<T>),
    /// It was taken at this time, so the next one is on its way.
    Taken(Duration),
}

impl<T: Transport> Dialer<T> {
    pub(crate) fn new(
        transport: Arc<T>,
        addresses: Arc<Addresses>,
        handshaker: Handshaker,
        timeout: Duration,
    ) -> Dialer<T> {
        Dialer {
            transport,
            addresses,
            handshaker: Arc::new(handshaker),
            is_quiet: AtomicBool::new(false),
            timeout,
            offers: Mutex::default(),
            offered: Notify::new(),
            failures: Mutex::default(),
        }
    }

    pub(crate) fn tls_mode(&self) -> TlsMode {
        self.transport.tls_mode()
    }

    /// [`Transport::find_tls_fault`], with a time limit.
    pub(crate) async fn find_tls_fault<R: Runtime>(
        &self,
        url: &str,
        is_own: bool,
    ) -> Option<String> {
        let trying = Box::pin(self.transport.find_tls_fault(url, is_own));
        R::timeout(EXCHANGE_ROUND_TRIPS * self.timeout, trying).await.ok()?
    }

    /// Makes all attempts to get a connection fail, until [`Dialer::allow_calls`].
    pub(crate) fn forbid_calls(&self) {
        self.is_quiet.store(true, Ordering::Release);
    }

    pub(crate) fn allow_calls(&self) {
        self.is_quiet.store(false, Ordering::Release);
    }

    /// Adds handshakes to a connection that a peer has opened.
    pub(crate) fn accepted(
        &self,
        from: MemberId,
        channel: Channel,
        pipe: (T::Tx, T::Rx),
    ) -> Pipe<T> {
        pipe::wrap(&self.handshaker, pipe, from, channel, OpenedBy::Peer)
    }

    /// True if another process with this member's id, `me`, answers at one of `urls`.
    pub(crate) async fn finds_other_run<R: Runtime>(&self, me: MemberId, urls: &[String]) -> bool {
        let reply = self.ask_once::<R>(me, urls, &[self.handshaker.encode(None)]).await;
        matches!(reply, Ok(Some(reply)) if reply.run_id != self.handshaker.run_id)
    }

    /// Sends one message on a connection of its own, and returns the handshake of the reply.
    async fn ask_once<R: Runtime>(
        &self,
        to: MemberId,
        urls: &[String],
        message: &[Bytes],
    ) -> io::Result<Option<peer::SessionHandshake>> {
        let (mut tx, mut rx) = Box::pin(self.transport.connect(to, urls, Channel::Control)).await?;
        tx.send(message).await?;
        let reply = R::timeout(self.timeout, Box::pin(rx.receive())).await;
        handshake::of(&reply.map_err(|_| io::ErrorKind::TimedOut)??.unwrap_or_default())
    }

    /// Probes a member of a forced cluster, which is no peer of this member. Records only a refusal because of that force,
    /// and only if `is_peer` holds for no member of that cluster.
    pub(crate) async fn ask_forced_peer<R: Runtime>(
        &self,
        id: MemberId,
        urls: &[String],
        is_peer: impl Fn(MemberId) -> bool,
    ) {
        if self.is_quiet.load(Ordering::Acquire) {
            return;
        }
        let urls = callable(self.tls_mode(), urls.to_vec());
        let probe =
            peer::ProbeRequest { cluster_version: CLUSTER_VERSION_MAX, ..Default::default() };
        let message = [self.handshaker.encode(None), codec::encode(0, Body::ProbeRequest(probe))];
        if let Ok(Some(reply)) = self.ask_once::<R>(id, &urls, &message).await
            && reply.refusal() == Refusal::RemovedByForce
            && !reply.members.iter().any(|member| is_peer(MemberId(member.id)))
        {
            drop(self.handshaker.check(id, reply, OpenedBy::ThisMember));
        }
    }

    /// Sends the announcement of a member with autopilot to whoever is at `url`. None without a reply in time.
    pub(crate) async fn announce<R: Runtime>(
        &self,
        url: &str,
        announcement: peer::JoiningMember,
    ) -> Option<peer::JoinReply> {
        if self.is_quiet.load(Ordering::Acquire) {
            return None;
        }
        let sending = Box::pin(self.transport.announce(url, announcement));
        R::timeout(EXCHANGE_ROUND_TRIPS * self.timeout, sending).await.ok()?.ok()
    }

    /// Asks the process at a peer's address for the members of its cluster, whichever that is. None if it does not answer.
    pub(crate) async fn discover(&self, peer: MemberId) -> Option<peer::DiscoverReply> {
        for url in callable(self.tls_mode(), self.addresses.with_listed_of(peer)) {
            if let Ok(reply) = Box::pin(self.transport.discover(&url)).await {
                return Some(reply);
            }
        }
        None
    }

    /// The encoded handshake with which this member refuses a peer.
    pub(crate) fn refusal(&self, refusal: Refusal) -> Bytes {
        self.handshaker.encode(Some(refusal))
    }

    /// Records the refusal in the reply to an announcement, if it has one, as if a connection had ended with it.
    pub(crate) fn record_refusal(&self, by: MemberId, encoded: &Bytes) {
        let handshake = handshake::of(encoded).ok().flatten();
        if let Some(handshake) = handshake.filter(|it| it.refusal() != Refusal::Unspecified) {
            drop(self.handshaker.check(by, handshake, OpenedBy::ThisMember));
        }
    }

    /// Gets a connection for requests to a peer, in whichever direction it can be opened.
    pub(crate) async fn connect<R: Runtime>(
        &self,
        to: MemberId,
        channel: Channel,
    ) -> io::Result<Pipe<T>> {
        self.attempt(to, self.connect_either_way::<R>(to, channel)).await
    }

    /// Opens a connection to a peer at its URLs.
    pub(crate) async fn dial(&self, to: MemberId, channel: Channel) -> io::Result<Pipe<T>> {
        self.attempt(to, self.connect_directly(to, channel)).await
    }

    /// True if the last attempt to get a connection to a peer has failed lately, and did not begin before `since`.
    pub(crate) fn cannot_connect(&self, to: MemberId, since: Duration) -> bool {
        let lately = self.handshaker.clock.now().saturating_sub(3 * self.timeout);
        self.failures
            .lock()
            .get(&to)
            .is_some_and(|failed| failed.start >= since && failed.end >= lately)
    }

    /// Finds out whether a connection to a peer can be had again. An offer counts without being taken, because only one is open at a
    /// time, and the caller whose attempt has failed needs it.
    pub(crate) async fn check_again(&self, to: MemberId) {
        if matches!(self.offers.lock().get(&to), Some(Offer::Open(_))) {
            self.failures.lock().remove(&to);
        } else {
            // The attempt records its result.
            drop(self.dial(to, Channel::Control).await);
        }
    }

    /// Keeps a connection that a peer offers, in place of its last offer.
    pub(crate) fn keep_offer(&self, from: MemberId, pipe: Pipe<T>) {
        self.offers.lock().insert(from, Offer::Open(pipe));
        self.offered.notify_waiters();
    }

    /// Forgets all peers but these, and closes the connections that they have offered.
    pub(crate) fn retain(&self, ids: &[MemberId]) {
        self.offers.lock().retain(|id, _| ids.contains(id));
        self.failures.lock().retain(|id, _| ids.contains(id));
    }

    async fn attempt(
        &self,
        to: MemberId,
        connecting: impl Future<Output = io::Result<Pipe<T>>> + Send,
    ) -> io::Result<Pipe<T>> {
        if self.is_quiet.load(Ordering::Acquire) {
            return Err(io::Error::new(
                io::ErrorKind::NotConnected,
                "this member calls no peer yet",
            ));
        }
        let began = self.handshaker.clock.now();
        let connected = Box::pin(connecting).await;
        match &connected {
            Ok(_) => self.failures.lock().remove(&to),
            Err(_) => self.failures.lock().insert(to, began..self.handshaker.clock.now()),
        };
        connected
    }

    async fn connect_directly(&self, to: MemberId, channel: Channel) -> io::Result<Pipe<T>> {
        let urls = callable(self.tls_mode(), self.addresses.with_listed_of(to));
        let connected = self.transport.connect(to, &urls, channel).await;
        let pipe =
            connected.inspect_err(|error| self.handshaker.record_connect_error(to, error))?;
        self.offers.lock().remove(&to);
        Ok(pipe::wrap(&self.handshaker, pipe, to, channel, OpenedBy::ThisMember))
    }

    async fn connect_either_way<R: Runtime>(
        &self,
        to: MemberId,
        channel: Channel,
    ) -> io::Result<Pipe<T>> {
        // The direct attempt gets a head start. An offered connection is used if that fails or hangs.
        let mut direct = Box::pin(self.connect_directly(to, channel));
        let mut reversed = Box::pin(self.take_offer(to, channel));
        let error = match R::timeout(self.timeout / HEAD_START_DIVISOR, &mut direct).await {
            Ok(Ok(pipe)) => return Ok(pipe),
            Ok(Err(error)) => error,
            Err(_) => match R::select2(&mut direct, &mut reversed).await {
                Select2::First(Ok(pipe)) | Select2::Second(Some(pipe)) => return Ok(pipe),
                Select2::First(Err(error)) => error,
                Select2::Second(None) => return direct.await,
            },
        };
        if !self.is_offering(to) {
            return Err(error);
        }
        R::timeout(self.timeout, reversed).await.ok().flatten().ok_or(error)
    }

    fn is_offering(&self, peer: MemberId) -> bool {
        match self.offers.lock().get(&peer) {
            Some(Offer::Open(_)) => true,
            Some(Offer::Taken(at)) => self.handshaker.clock.now() < *at + self.timeout,
            None => false,
        }
    }

    /// Waits for an offer of a peer, and opens it for a channel. None if the offered connection is broken.
    async fn take_offer(&self, peer: MemberId, channel: Channel) -> Option<Pipe<T>> {
        let (mut tx, mut rx) = loop {
            // Created before the check, so that an offer that arrives in between is not missed.
            let offered = self.offered.notified();
            match self.open_offer(peer) {
                Some(pipe) => break pipe,
                None => offered.await,
            }
        };
        // The offer may have broken while it was idle. The peer's echo proves that it works before a request is sent.
        let open = Body::ReverseOpen(peer::ReverseOpen { channel: channel.to_wire().into() });
        codec::send(&mut tx, open.clone()).await.ok()?;
        let (_, reply) = codec::decode(rx.receive().await.ok()??).ok()?;
        if reply != open {
            return None;
        }
        if let Some(suppressed) = self.handshaker.warnings.pass(&format!("reversed to {peer}")) {
            tracing::warn!(
                %peer,
                urls = self.addresses.for_log(peer),
                suppressed,
                "cannot connect to a member that runs: using connections that it opens; check the firewall and its \
                 peer port, or run `kvorumctl member update` if it has moved"
            );
        }
        Some((tx, rx))
    }

    fn open_offer(&self, peer: MemberId) -> Option<Pipe<T>> {
        let mut offers = self.offers.lock();
        let offer = offers.get_mut(&peer).filter(|offer| matches!(offer, Offer::Open(_)))?;
        match std::mem::replace(offer, Offer::Taken(self.handshaker.clock.now())) {
            Offer::Open(pipe) => Some(pipe),
            Offer::Taken(_) => None,
        }
    }
}
