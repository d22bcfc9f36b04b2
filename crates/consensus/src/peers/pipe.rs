//! A transport's pipe with greetings: the sending half adds them, and the receiving half checks them (`greeting`).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::peer::greeting::Refusal;
use kvorum_types::MemberId;

use super::greeting::{self, Greeter};
use super::history::History;
use super::runs::{ControlConnection, OpenedBy, Run};
use crate::environment::{Channel, Environment, PipeRx, PipeTx, Removed, Transport};

/// The sending half of a connection in an environment.
pub(crate) type Tx<E> = GreetingTx<<<E as Environment>::Transport as Transport>::Tx>;
/// The receiving half of a connection in an environment.
pub(crate) type Rx<E> = GreetingRx<<<E as Environment>::Transport as Transport>::Rx>;
/// Both halves of a connection.
pub(crate) type Pipe<T> = (GreetingTx<<T as Transport>::Tx>, GreetingRx<<T as Transport>::Rx>);

/// Adds greetings to both halves of a connection with `peer`.
pub(super) fn wrap<Tx, Rx>(
    greeter: &Arc<Greeter>,
    pipe: (Tx, Rx),
    peer: MemberId,
    channel: Channel,
    opened_by: OpenedBy,
) -> (GreetingTx<Tx>, GreetingRx<Rx>) {
    let (tx, rx) = pipe;
    let tx = GreetingTx { inner: tx, greeter: greeter.clone(), sent_version: None };
    let rx = GreetingRx {
        inner: rx,
        greeter: greeter.clone(),
        peer,
        channel,
        opened_by,
        run: None,
        control: None,
        first: None,
    };
    (tx, rx)
}

/// The sending half of a connection.
pub(crate) struct GreetingTx<Tx> {
    inner: Tx,
    greeter: Arc<Greeter>,
    sent_version: Option<u64>,
}

impl<Tx: PipeTx> GreetingTx<Tx> {
    /// Tells the caller why this connection ends, and waits until it has closed it. Closing first could discard the refusal
    /// if the caller has sent more.
    pub(crate) async fn refuse(mut self, refusal: Refusal, rx: GreetingRx<impl PipeRx>) {
        // The connection no longer counts as contact with its run.
        let GreetingRx { inner: mut rx, control, .. } = rx;
        drop(control);
        if self.inner.send(&[self.greeter.encode(Some(refusal))]).await.is_ok() {
            while let Ok(Some(_)) = rx.receive().await {}
        }
    }
}

impl<Tx: PipeTx> PipeTx for GreetingTx<Tx> {
    async fn send(&mut self, parts: &[Bytes]) -> io::Result<()> {
        let version = self.greeter.version();
        if self.sent_version.replace(version) == Some(version) {
            return self.inner.send(parts).await;
        }
        let greeted = [&[self.greeter.encode(None)], parts].concat();
        self.inner.send(&greeted).await
    }
}

/// The receiving half of a connection. It fails once the run at the other end does not count as the peer.
pub(crate) struct GreetingRx<Rx> {
    inner: Rx,
    greeter: Arc<Greeter>,
    peer: MemberId,
    channel: Channel,
    opened_by: OpenedBy,
    /// None until the first greeting, and for ever if the peer runs an older version.
    run: Option<Arc<Run>>,
    control: Option<ControlConnection>,
    /// The message that [`GreetingRx::accept`] has received.
    first: Option<Bytes>,
}

/// The result of a caller's first message.
pub(crate) enum Accepted {
    /// True if the caller has sent a greeting, and so understands a refusal.
    Yes {
        has_greeted: bool,
    },
    Refused(Refusal),
    Closed,
}

impl<Rx: PipeRx> GreetingRx<Rx> {
    /// Waits for a caller's first message, and judges its greeting. The message is still to be received.
    pub(crate) async fn accept(&mut self) -> Accepted {
        let Ok(Some(message)) = self.inner.receive().await else { return Accepted::Closed };
        match self.check(&message) {
            Ok(Ok(())) => {
                self.first = Some(message);
                Accepted::Yes { has_greeted: self.run.is_some() }
            }
            Ok(Err(refusal)) => Accepted::Refused(refusal),
            Err(_) => Accepted::Closed,
        }
    }

    fn check(&mut self, message: &Bytes) -> io::Result<Result<(), Refusal>> {
        if self.run.as_ref().is_some_and(|run| run.is_replaced()) {
            return Ok(Err(Refusal::Duplicate));
        }
        if let Some(greeting) = greeting::of(message)? {
            let run = match self.greeter.judge(self.peer, greeting, self.opened_by) {
                Ok(run) => run,
                Err(refusal) => return Ok(Err(refusal)),
            };
            self.control =
                (self.channel == Channel::Control).then(|| ControlConnection::open(run.clone()));
            self.run = Some(run);
        }
        if let Some(control) = &self.control {
            control.heard(self.greeter.clock.now());
        }
        Ok(Ok(()))
    }
}

impl<Rx: PipeRx> PipeRx for GreetingRx<Rx> {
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
    pub(crate) inner: Rx,
    /// The history that the member's log still shows.
    pub(crate) history: History,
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
        let Some(greeting) = greeting::of(&message)? else { return Ok(Some(message)) };
        let refusal = greeting.refusal();
        if self.history.has_split_from(&History::from_wire(greeting.history.unwrap_or_default())) {
            return Err(refused(Refusal::Split));
        }
        match refusal {
            Refusal::Unspecified => Ok(Some(message)),
            refusal => Err(refused(refusal)),
        }
    }
}

/// The refusal that has ended a connection, if any. Versions before 0.4.0 refuse a removed member in the handshake.
pub(crate) fn refusal_in(error: &io::Error) -> Option<Refusal> {
    match error.get_ref()?.downcast_ref() {
        Some(Refused(refusal)) => Some(*refusal),
        None => Removed::is_in(error).then_some(Refusal::Removed),
    }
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
