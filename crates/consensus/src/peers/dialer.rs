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
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::cluster_version::CLUSTER_VERSION_MAX;
use kvorum_policy::membership::tls_switch::{TlsMode, callable};
use kvorum_proto::peer;
use kvorum_proto::peer::greeting::Refusal;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::addresses::Addresses;
use super::greeting::{self, Greeter};
use super::messages::codec;
use super::pipe::{self, Pipe};
use super::runs::OpenedBy;
use super::versions::Versions;
use crate::environment::{Channel, OtherRun, PipeRx, PipeTx, Runtime, Transport};

/// A direct connection has a head start of `1 / HEAD_START_PART` of the time limit.
const HEAD_START_PART: u32 = 4;

/// Gets connections to all peers.
pub(crate) struct Dialer<T: Transport> {
    transport: Arc<T>,
    addresses: Arc<Addresses>,
    pub(super) greeter: Arc<Greeter>,
    pub(super) versions: Arc<Versions>,
    /// True while this member calls no peer, because it may be a copy of a running one, or is being forced.
    is_quiet: AtomicBool,
    /// The time limit for getting a connection.
    timeout: Duration,
    offers: Mutex<BTreeMap<MemberId, Offer<T>>>,
    offered: Notify,
    /// The start of the last attempt for each peer, if it has failed.
    failures: Mutex<BTreeMap<MemberId, Duration>>,
}

/// The newest connection that a peer has offered.
enum Offer<T: Transport> {
    Open(Pipe<T>),
    /// It was taken at this time, so the next one is on its way.
    Taken(Duration),
}

/// An attempt to get a connection. It counts as failed unless it is ended, because callers drop it when it takes too long.
struct Attempt<'a, T: Transport> {
    dialer: &'a Dialer<T>,
    to: MemberId,
    began: Duration,
    is_connected: bool,
}

impl<T: Transport> Drop for Attempt<'_, T> {
    fn drop(&mut self) {
        let mut failures = self.dialer.failures.lock();
        match self.is_connected {
            true => failures.remove(&self.to),
            false => failures.insert(self.to, self.began),
        };
    }
}

impl<T: Transport> Dialer<T> {
    pub(crate) fn new(
        transport: Arc<T>,
        addresses: Arc<Addresses>,
        greeter: Greeter,
        timeout: Duration,
    ) -> Dialer<T> {
        Dialer {
            transport,
            addresses,
            greeter: Arc::new(greeter),
            versions: Arc::default(),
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
        R::timeout(self.timeout, Box::pin(self.transport.find_tls_fault(url, is_own))).await.ok()?
    }

    /// Makes all attempts to get a connection fail, until [`Dialer::allow_calls`].
    pub(crate) fn forbid_calls(&self) {
        self.is_quiet.store(true, Ordering::Release);
    }

    pub(crate) fn allow_calls(&self) {
        self.is_quiet.store(false, Ordering::Release);
    }

    /// Adds greetings to a connection that a peer has opened.
    pub(crate) fn accepted(
        &self,
        from: MemberId,
        channel: Channel,
        pipe: (T::Tx, T::Rx),
    ) -> Pipe<T> {
        pipe::wrap(&self.greeter, pipe, from, channel, OpenedBy::Peer)
    }

    /// True if another process with this member's id, `me`, answers at one of `urls`.
    pub(crate) async fn finds_other_run<R: Runtime>(&self, me: MemberId, urls: &[String]) -> bool {
        let asking = async {
            let (mut tx, mut rx) = self.transport.connect(me, urls, Channel::Control).await?;
            tx.send(&[self.greeter.encode(None)]).await?;
            greeting::of(&rx.receive().await?.unwrap_or_default())
        };
        match R::timeout(self.timeout, Box::pin(asking)).await {
            Ok(Ok(reply)) => reply.is_some_and(|reply| reply.run_id != self.greeter.run_id),
            Ok(Err(error)) => OtherRun::is_in(&error),
            Err(_) => false,
        }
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
        let asking = async {
            let urls = callable(self.tls_mode(), urls.to_vec());
            let (mut tx, mut rx) = self.transport.connect(id, &urls, Channel::Control).await?;
            let probe = peer::ProbeRequest { level: CLUSTER_VERSION_MAX, ..Default::default() };
            let probe = codec::encode(0, Body::ProbeRequest(probe));
            tx.send(&[self.greeter.encode(None), probe]).await?;
            greeting::of(&rx.receive().await?.unwrap_or_default())
        };
        if let Ok(Ok(Some(reply))) = R::timeout(self.timeout, Box::pin(asking)).await
            && reply.refusal() == Refusal::RemovedByForce
            && !reply.members.iter().any(|member| is_peer(MemberId(member.id)))
        {
            drop(self.greeter.judge(id, reply, OpenedBy::ThisMember));
        }
    }

    /// Sends the announcement of a member with autopilot to whoever is at `url`. None without a reply in time.
    pub(crate) async fn announce<R: Runtime>(
        &self,
        url: &str,
        announcement: peer::Newcomer,
    ) -> Option<peer::JoinReply> {
        if self.is_quiet.load(Ordering::Acquire) {
            return None;
        }
        let sending = Box::pin(self.transport.announce(url, announcement));
        R::timeout(self.timeout, sending).await.ok()?.ok()
    }

    /// The encoded greeting with which this member refuses a peer.
    pub(crate) fn refusal(&self, refusal: Refusal) -> Bytes {
        self.greeter.encode(Some(refusal))
    }

    /// Records the refusal in the reply to an announcement, if it has one, as if a connection had ended with it.
    pub(crate) fn note_refusal(&self, by: MemberId, encoded: &Bytes) {
        let greeting = greeting::of(encoded).ok().flatten();
        if let Some(greeting) = greeting.filter(|it| it.refusal() != Refusal::Unspecified) {
            drop(self.greeter.judge(by, greeting, OpenedBy::ThisMember));
        }
    }

    /// Gets a connection for requests to a peer, in whichever direction it can be opened.
    pub(crate) async fn connect<R: Runtime>(
        &self,
        to: MemberId,
        channel: Channel,
    ) -> io::Result<Pipe<T>> {
        self.attempt::<R>(to, self.connect_either_way::<R>(to, channel)).await
    }

    /// Opens a connection to a peer at its URLs.
    pub(crate) async fn dial<R: Runtime>(
        &self,
        to: MemberId,
        channel: Channel,
    ) -> io::Result<Pipe<T>> {
        self.attempt::<R>(to, self.connect_directly(to, channel)).await
    }

    /// True if the last attempt to get a connection to a peer has failed, and began lately and not before `since`.
    pub(crate) fn cannot_connect(&self, to: MemberId, since: Duration) -> bool {
        let since = since.max(self.greeter.clock.now().saturating_sub(3 * self.timeout));
        self.failures.lock().get(&to).is_some_and(|began| *began >= since)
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

    async fn attempt<R: Runtime>(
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
        let mut attempt =
            Attempt { dialer: self, to, began: self.greeter.clock.now(), is_connected: false };
        let connected = R::timeout(self.timeout, Box::pin(connecting)).await;
        let pipe = connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        attempt.is_connected = true;
        Ok(pipe)
    }

    async fn connect_directly(&self, to: MemberId, channel: Channel) -> io::Result<Pipe<T>> {
        let urls = callable(self.tls_mode(), self.addresses.with_listed_of(to));
        let connected = self.transport.connect(to, &urls, channel).await;
        let pipe = connected.inspect_err(|error| self.greeter.note_handshake_error(to, error))?;
        self.offers.lock().remove(&to);
        Ok(pipe::wrap(&self.greeter, pipe, to, channel, OpenedBy::ThisMember))
    }

    async fn connect_either_way<R: Runtime>(
        &self,
        to: MemberId,
        channel: Channel,
    ) -> io::Result<Pipe<T>> {
        // The direct attempt gets a head start. An offered connection is used if that fails or hangs.
        let mut direct = Box::pin(self.connect_directly(to, channel));
        let reversed = async {
            R::sleep(self.timeout / HEAD_START_PART).await;
            self.take_offer(to, channel).await
        };
        let first = R::select2(&mut direct, Box::pin(reversed)).await;
        match first {
            Select2::First(Err(error)) if self.is_offering(to) => {
                self.take_offer(to, channel).await.ok_or(error)
            }
            Select2::First(connected) => connected,
            Select2::Second(Some(pipe)) => Ok(pipe),
            Select2::Second(None) => direct.await,
        }
    }

    fn is_offering(&self, peer: MemberId) -> bool {
        match self.offers.lock().get(&peer) {
            Some(Offer::Open(_)) => true,
            Some(Offer::Taken(at)) => self.greeter.clock.now() < *at + self.timeout,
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
        let open = Body::ReverseOpen(peer::ReverseOpen { lane: channel.to_wire().into() });
        codec::send(&mut tx, open.clone()).await.ok()?;
        let (_, reply) = codec::decode(rx.receive().await.ok()??).ok()?;
        if reply != open {
            return None;
        }
        if let Some(suppressed) = self.greeter.warnings.pass(&format!("reversed to {peer}")) {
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
        match std::mem::replace(offer, Offer::Taken(self.greeter.clock.now())) {
            Offer::Open(pipe) => Some(pipe),
            Offer::Taken(_) => None,
        }
    }
}
