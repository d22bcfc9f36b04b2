//! A transport's pipe with handshakes: the sending half adds them, and the receiving half checks them (`handshake`).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_machine::cluster_version::PEER_VERSION_MIN;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::session_handshake::Refusal;
use kvorum_types::MemberId;

use super::handshake::{self, Handshaker};
use super::history::History;
use super::messages::codec;
use super::runs::{ControlConnection, OpenedBy, Run};
use crate::environment::{Channel, Environment, PipeRx, PipeTx, Transport};

/// The sending half of a connection in an environment.
pub(crate) type Tx<E> = HandshakeTx<<<E as Environment>::Transport as Transport>::Tx>;
/// The receiving half of a connection in an environment.
pub(crate) type Rx<E> = HandshakeRx<<<E as Environment>::Transport as Transport>::Rx>;
/// Both halves of a connection.
pub(crate) type Pipe<T> = (HandshakeTx<<T as Transport>::Tx>, HandshakeRx<<T as Transport>::Rx>);

/// Adds handshakes to both halves of a connection with `peer`.
pub(super) fn wrap<Tx, Rx>(
    handshaker: &Arc<Handshaker>,
    pipe: (Tx, Rx),
    peer: MemberId,
    channel: Channel,
    opened_by: OpenedBy,
) -> (HandshakeTx<Tx>, HandshakeRx<Rx>) {
    let (tx, rx) = pipe;
    let tx = HandshakeTx { inner: tx, handshaker: handshaker.clone(), sent_version: None };
    let rx = HandshakeRx {
        inner: rx,
        handshaker: handshaker.clone(),
        peer,
        channel,
        opened_by,
        run: None,
        is_stateless: false,
        control: None,
        first: None,
    };
    (tx, rx)
}

/// The sending half of a connection.
pub(crate) struct HandshakeTx<Tx> {
    inner: Tx,
    handshaker: Arc<Handshaker>,
    sent_version: Option<u64>,
}

impl<Tx: PipeTx> HandshakeTx<Tx> {
    /// Tells the caller why this connection is refused, and waits until it has closed it. Closing first could discard the refusal
    /// if the caller has sent more.
    pub(crate) async fn refuse(mut self, refusal: Refusal, rx: HandshakeRx<impl PipeRx>) {
        // The connection no longer counts as contact with its run.
        let HandshakeRx { inner: mut rx, control, .. } = rx;
        drop(control);
        if self.inner.send(&[self.handshaker.encode(Some(refusal))]).await.is_ok() {
            while let Ok(Some(_)) = rx.receive().await {}
        }
    }
}

impl<Tx: PipeTx> PipeTx for HandshakeTx<Tx> {
    async fn send(&mut self, parts: &[Bytes]) -> io::Result<()> {
        let version = self.handshaker.version();
        if self.sent_version.replace(version) == Some(version) {
            return self.inner.send(parts).await;
        }
        let with_handshake = [&[self.handshaker.encode(None)], parts].concat();
        self.inner.send(&with_handshake).await
    }
}

/// The receiving half of a connection. It fails once the run at the other end does not count as the peer.
pub(crate) struct HandshakeRx<Rx> {
    inner: Rx,
    handshaker: Arc<Handshaker>,
    peer: MemberId,
    channel: Channel,
    opened_by: OpenedBy,
    /// None until the first handshake.
    run: Option<Arc<Run>>,
    /// True if the caller has lost its state and asks for a snapshot, which it does without a handshake.
    is_stateless: bool,
    control: Option<ControlConnection>,
    /// The message that [`HandshakeRx::accept`] has received.
    first: Option<Bytes>,
}

/// The result of a caller's first message.
pub(crate) enum Accepted {
    Yes,
    Refused(Refusal),
    Closed,
}

impl<Rx: PipeRx> HandshakeRx<Rx> {
    /// Waits for a caller's first message, and checks its handshake. The message is still to be received.
    pub(crate) async fn accept(&mut self) -> Accepted {
        let Ok(Some(message)) = self.inner.receive().await else { return Accepted::Closed };
        self.is_stateless = self.channel == Channel::Snapshot && asks_for_snapshot(&message);
        match self.check(&message) {
            Ok(Ok(())) => {
                self.first = Some(message);
                Accepted::Yes
            }
            Ok(Err(refusal)) => Accepted::Refused(refusal),
            Err(_) => Accepted::Closed,
        }
    }

    fn check(&mut self, message: &Bytes) -> io::Result<Result<(), Refusal>> {
        if self.run.as_ref().is_some_and(|run| run.is_replaced()) {
            return Ok(Err(Refusal::Duplicate));
        }
        if let Some(handshake) = handshake::of(message)? {
            let run = match self.handshaker.check(self.peer, handshake, self.opened_by) {
                Ok(run) => run,
                Err(refusal) => return Ok(Err(refusal)),
            };
            self.control =
                (self.channel == Channel::Control).then(|| ControlConnection::open(run.clone()));
            self.run = Some(run);
        }
        if self.is_too_old(message) {
            self.handshaker.log_too_old(self.peer);
            return Err(too_old());
        }
        if let Some(control) = &self.control {
            control.heard(self.handshaker.clock.now());
        }
        Ok(Ok(()))
    }

    /// True if the peer runs a release before 0.5.0. Messages are searched for a run's cluster version only until it is known.
    fn is_too_old(&self, message: &Bytes) -> bool {
        let Some(run) = &self.run else { return !self.is_stateless };
        if self.channel == Channel::Control
            && run.cluster_version.get().is_none()
            && let Some(announced) = announced_version(message)
        {
            run.cluster_version.get_or_init(|| announced);
        }
        run.cluster_version.get().is_some_and(|version| *version < PEER_VERSION_MIN)
    }
}

fn asks_for_snapshot(message: &Bytes) -> bool {
    matches!(codec::decode(message.clone()), Ok((_, Body::SnapshotRequest(_))))
}

/// The newest cluster version that the sender supports, if the message is a probe or the reply to one.
fn announced_version(message: &Bytes) -> Option<u32> {
    match codec::decode(message.clone()).ok()? {
        (_, Body::ProbeRequest(request)) => Some(request.cluster_version),
        (_, Body::ProbeReply(reply)) => Some(reply.cluster_version),
        _ => None,
    }
}

impl<Rx: PipeRx> PipeRx for HandshakeRx<Rx> {
    async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        self.receive_with_progress(|_| ()).await
    }

    async fn receive_with_progress(
        &mut self,
        on_part: impl FnMut(usize) + Send,
    ) -> io::Result<Option<Bytes>> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let Some(message) = self.inner.receive_with_progress(on_part).await? else {
            return Ok(None);
        };
        self.check(&message)?.map_err(refused)?;
        Ok(Some(message))
    }
}

/// The receiving half of a connection of a member that has lost its state. It fails if the peer has another history, or
/// refuses this member; [`refusal_in`] tells which.
pub(crate) struct StatelessRx<Rx> {
    inner: Rx,
    /// The history that the member's log still shows.
    history: History,
    has_handshake: bool,
}

impl<Rx> StatelessRx<Rx> {
    pub(crate) fn new(inner: Rx, history: History) -> StatelessRx<Rx> {
        StatelessRx { inner, history, has_handshake: false }
    }
}

impl<Rx: PipeRx> PipeRx for StatelessRx<Rx> {
    async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        self.receive_with_progress(|_| ()).await
    }

    async fn receive_with_progress(
        &mut self,
        on_part: impl FnMut(usize) + Send,
    ) -> io::Result<Option<Bytes>> {
        let Some(message) = self.inner.receive_with_progress(on_part).await? else {
            return Ok(None);
        };
        let Some(handshake) = handshake::of(&message)? else {
            return if self.has_handshake { Ok(Some(message)) } else { Err(too_old()) };
        };
        self.has_handshake = true;
        let refusal = handshake.refusal();
        if self.history.has_split_from(&History::from_wire(handshake.history.unwrap_or_default())) {
            return Err(refused(Refusal::Split));
        }
        match refusal {
            Refusal::Unspecified => Ok(Some(message)),
            refusal => Err(refused(refusal)),
        }
    }
}

/// The refusal that has ended a connection, if any.
pub(crate) fn refusal_in(error: &io::Error) -> Option<Refusal> {
    error.get_ref()?.downcast_ref().map(|Refused(refusal)| *refusal)
}

fn too_old() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "the peer runs a release before 0.5.0: upgrade all members to 0.5.0 first",
    )
}

fn refused(refusal: Refusal) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionRefused, Refused(refusal))
}

#[derive(Debug, thiserror::Error)]
#[error("{}", match .0 {
    Refusal::Unspecified => "the peer has refused the connection",
    Refusal::Duplicate => "one of the two members has a second process",
    Refusal::Removed | Refusal::RemovedByForce => "the peer has removed this member",
    Refusal::Split => "the peer has another history",
})]
struct Refused(Refusal);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use kvorum_proto::peer::{
        Envelope, ProbeReply, SessionHandshake, SnapshotRequest, VoteRequest,
    };
    use prost::Message;

    use super::*;
    use crate::environment::{Clock, RepeatLimit};

    /// A connection that has received these messages.
    struct Received(std::vec::IntoIter<Bytes>);

    impl PipeRx for Received {
        async fn receive(&mut self) -> io::Result<Option<Bytes>> {
            Ok(self.0.next())
        }
    }

    fn handshaker() -> Arc<Handshaker> {
        let clock = || Clock::new(|| Duration::ZERO);
        let warnings = Arc::new(RepeatLimit::new(clock()));
        Arc::new(Handshaker::new(1, None, warnings, Arc::new(clock()), Duration::from_secs(1)))
    }

    fn connection(
        handshaker: &Arc<Handshaker>,
        channel: Channel,
        messages: Vec<Bytes>,
    ) -> HandshakeRx<Received> {
        let pipe = ((), Received(messages.into_iter()));
        wrap(handshaker, pipe, MemberId(2), channel, OpenedBy::Peer).1
    }

    fn with_handshake(run_id: u64, message: &Bytes) -> Bytes {
        let session_handshake = Some(SessionHandshake { run_id, ..SessionHandshake::default() });
        [&Envelope { session_handshake }.encode_to_vec()[..], &message[..]].concat().into()
    }

    fn vote_request() -> Bytes {
        codec::encode(1, Body::VoteRequest(VoteRequest::default()))
    }

    fn probe_reply(cluster_version: u32) -> Bytes {
        codec::encode(1, Body::ProbeReply(ProbeReply { cluster_version, ..ProbeReply::default() }))
    }

    /// True if the next message is received, and false if it is refused with the upgrade step.
    fn passes(rx: &mut impl PipeRx) -> bool {
        match rx.receive().now_or_never().expect("the message has arrived") {
            Ok(message) => message.is_some(),
            Err(error) => {
                assert!(error.to_string().contains("upgrade all members to 0.5.0"), "{error}");
                false
            }
        }
    }

    #[test]
    fn a_peer_without_a_handshake_is_refused() {
        for channel in [Channel::Append, Channel::Control, Channel::Forward, Channel::Snapshot] {
            let open = || connection(&handshaker(), channel, vec![vote_request()]);
            assert!(!passes(&mut open()), "{channel:?}");
            assert!(
                matches!(open().accept().now_or_never(), Some(Accepted::Closed)),
                "{channel:?}"
            );
        }
        let replies = Received(vec![vote_request()].into_iter());
        assert!(!passes(&mut StatelessRx::new(replies, History::default())));
    }

    #[test]
    fn a_member_without_state_asks_for_a_snapshot_without_a_handshake() {
        let request = codec::encode(0, Body::SnapshotRequest(SnapshotRequest { index_min: 7 }));
        let mut rx = connection(&handshaker(), Channel::Snapshot, vec![request, vote_request()]);
        assert!(matches!(rx.accept().now_or_never(), Some(Accepted::Yes)));
        assert!(passes(&mut rx) && passes(&mut rx));
    }

    #[test]
    fn a_run_that_announces_an_old_cluster_version_is_refused_until_it_is_upgraded() {
        let handshaker = handshaker();
        let open = |channel, run_id, message: Bytes| {
            connection(&handshaker, channel, vec![with_handshake(run_id, &message), vote_request()])
        };
        let mut earlier = open(Channel::Append, 7, vote_request());
        assert!(passes(&mut earlier));
        assert!(!passes(&mut open(Channel::Control, 7, probe_reply(PEER_VERSION_MIN - 1))));
        assert!(!passes(&mut earlier));
        assert!(!passes(&mut open(Channel::Forward, 7, vote_request())));

        let mut upgraded = open(Channel::Control, 8, probe_reply(PEER_VERSION_MIN));
        assert!(passes(&mut upgraded) && passes(&mut upgraded));
    }
}
