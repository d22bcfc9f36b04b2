//! A network in memory: pipes between members, links that can be cut, and messages that can be held back or lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_consensus::{Lane, Member, PipeRx, PipeTx, TokioRuntime, Transport};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::mpsc;

/// The most messages in flight in one direction of a pipe.
const PIPE_MESSAGES: usize = 64;

pub type TestMember = Member<(TokioRuntime, Endpoint)>;

/// Decides whether a message arrives.
type Filter = Box<dyn FnMut(MemberId, MemberId, Lane, &Bytes) -> bool + Send>;

/// Changes a message on its way.
type Rewrite = Box<dyn FnMut(&mut Body) + Send>;

/// The decoded body of a message.
pub fn body_of(message: &Bytes) -> Body {
    let message = peer::Message::decode(message.clone()).expect("members send messages");
    message.body.expect("a message has a body")
}

/// False for a greeting alone, as in a refusal.
fn has_body(message: &Bytes) -> bool {
    peer::Message::decode(message.clone()).is_ok_and(|message| message.body.is_some())
}

/// True for the first header of a snapshot transfer. A second one follows if the receiver asks for an increment.
pub fn is_offer(body: &Body) -> bool {
    matches!(body, Body::SnapshotHeader(header) if header.offers_increment)
}

/// The network that all members of a test share.
#[derive(Clone, Default)]
pub struct Network {
    shared: Arc<Mutex<Shared>>,
    /// True for the access of copies of members: they connect to the members, and nobody connects to them.
    is_for_copies: bool,
}

/// The way in which connections to a member fail.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Blocked {
    /// New connections are refused; open ones work.
    NewRefused,
    /// New connections are refused, and open ones break.
    Refused,
    /// Nothing passes on new or open connections, and nobody notices.
    Dropped,
}

/// A message that is held back, and the queue that it belongs to.
type HeldMessage = (mpsc::Sender<Bytes>, Bytes);

#[derive(Default)]
struct Shared {
    members: BTreeMap<MemberId, TestMember>,
    /// The number of times that each member has left. Messages from and to its earlier runs are dropped.
    runs: BTreeMap<MemberId, u64>,
    /// The cut links, as (from, to): messages are lost, and the sender does not notice.
    cut: BTreeSet<(MemberId, MemberId)>,
    /// The connections that are refused or silently dropped, as (caller, callee). The other direction works.
    blocked: BTreeMap<(MemberId, MemberId), Blocked>,
    filter: Option<Filter>,
    /// The messages that are held back, in order. All messages of a link are held back while it is among the keys.
    held: BTreeMap<(MemberId, MemberId), Vec<HeldMessage>>,
    rewrite: Option<Rewrite>,
    /// The number of times that copies have called another member than their original.
    calls_of_copies: usize,
}

impl Shared {
    fn run_of(&self, id: MemberId) -> u64 {
        self.runs.get(&id).copied().unwrap_or(0)
    }
}

impl Network {
    /// The transport with which `id` connects to others.
    pub fn endpoint(&self, id: MemberId) -> Arc<Endpoint> {
        Arc::new(Endpoint { me: id, network: self.clone() })
    }

    pub fn for_copies(&self) -> Network {
        Network { is_for_copies: true, ..self.clone() }
    }

    pub fn calls_of_copies(&self) -> usize {
        self.shared.lock().calls_of_copies
    }

    pub fn join(&self, id: MemberId, member: TestMember) {
        if !self.is_for_copies {
            self.shared.lock().members.insert(id, member);
        }
    }

    /// Takes `id` off the network. Once this returns, nothing that it sends arrives, whatever its pipes hold.
    pub fn leave(&self, id: MemberId) {
        if self.is_for_copies {
            return;
        }
        let mut shared = self.shared.lock();
        shared.members.remove(&id);
        *shared.runs.entry(id).or_default() += 1;
    }

    /// Cuts `id` off from the others, as if its machine were paused.
    pub fn isolate(&self, id: MemberId, others: &[MemberId]) {
        let mut shared = self.shared.lock();
        for other in others.iter().filter(|other| **other != id) {
            shared.cut.insert((id, *other));
            shared.cut.insert((*other, id));
        }
    }

    /// Blocks the connections that `caller` opens to `callee`.
    pub fn block(&self, caller: MemberId, callee: MemberId, how: Blocked) {
        self.shared.lock().blocked.insert((caller, callee), how);
    }

    /// Lets all connections pass again.
    pub fn unblock(&self) {
        self.shared.lock().blocked.clear();
    }

    pub fn heal(&self) {
        self.shared.lock().cut.clear();
    }

    /// Holds back everything that `from` sends to `to`. No connection breaks.
    pub fn hold(&self, from: MemberId, to: MemberId) {
        self.shared.lock().held.entry((from, to)).or_default();
    }

    /// Delivers the messages that were held back, in order.
    pub async fn release(&self, from: MemberId, to: MemberId) {
        let held = self.shared.lock().held.remove(&(from, to)).unwrap_or_default();
        for (queue, message) in held {
            // Sending fails if the connection is gone.
            let _ = queue.send(message).await;
        }
    }

    /// Calls `filter` for every message from now on.
    pub fn set_filter(
        &self,
        filter: impl FnMut(MemberId, MemberId, Lane, &Bytes) -> bool + Send + 'static,
    ) {
        self.shared.lock().filter = Some(Box::new(filter));
    }

    /// Changes every forwarded write from now on.
    pub fn set_forward_rewrite(
        &self,
        mut rewrite: impl FnMut(&mut peer::ForwardRequest) + Send + 'static,
    ) {
        self.set_rewrite(move |body| {
            if let Body::ForwardRequest(request) = body {
                rewrite(request);
            }
        });
    }

    /// Changes every message from now on, and drops its greeting, as if versions before 0.4.0 had sent it.
    pub fn set_rewrite(&self, rewrite: impl FnMut(&mut Body) + Send + 'static) {
        self.shared.lock().rewrite = Some(Box::new(rewrite));
    }

    fn runs_of(&self, one: MemberId, other: MemberId) -> [(MemberId, u64); 2] {
        let shared = self.shared.lock();
        [one, other].map(|id| (id, shared.run_of(id)))
    }

    fn rewritten(&self, message: Bytes) -> Bytes {
        let mut shared = self.shared.lock();
        let Some(rewrite) = &mut shared.rewrite else { return message };
        let mut decoded = peer::Message::decode(message.clone()).expect("members send messages");
        let Some(body) = &mut decoded.body else { return message };
        rewrite(body);
        Bytes::from(decoded.encode_to_vec())
    }

    fn arrives(&self, link: &Link, message: &Bytes) -> io::Result<bool> {
        let mut shared = self.shared.lock();
        if link.is_over(&shared) {
            return Err(io::Error::from(io::ErrorKind::BrokenPipe));
        }
        let Link { from, to, lane, runs: [(caller, _), (callee, _)] } = *link;
        match shared.blocked.get(&(caller, callee)) {
            Some(Blocked::Refused) => return Err(io::Error::from(io::ErrorKind::BrokenPipe)),
            Some(Blocked::Dropped) => return Ok(false),
            Some(Blocked::NewRefused) | None => {}
        }
        if shared.cut.contains(&(from, to)) {
            return Ok(false);
        }
        let filter = shared.filter.as_mut().filter(|_| has_body(message));
        Ok(filter.is_none_or(|filter| filter(from, to, lane, message)))
    }

    fn reach(&self, from: MemberId, to: MemberId) -> Reach {
        let mut shared = self.shared.lock();
        shared.calls_of_copies += usize::from(self.is_for_copies && from != to);
        if shared.cut.contains(&(from, to)) || shared.cut.contains(&(to, from)) {
            return Reach::Silence;
        }
        match shared.blocked.get(&(from, to)) {
            Some(Blocked::NewRefused | Blocked::Refused) => return Reach::Nobody,
            Some(Blocked::Dropped) => return Reach::Silence,
            None => {}
        }
        match shared.members.get(&to) {
            Some(member) => Reach::Member(Box::new(member.clone())),
            None => Reach::Nobody,
        }
    }
}

enum Reach {
    Member(Box<TestMember>),
    Nobody,
    Silence,
}

/// The transport of one member.
pub struct Endpoint {
    me: MemberId,
    network: Network,
}

impl Transport for Endpoint {
    type Tx = Tx;
    type Rx = Rx;

    async fn connect(&self, to: MemberId, _: &[String], lane: Lane) -> io::Result<(Tx, Rx)> {
        let member = match self.network.reach(self.me, to) {
            Reach::Member(member) => member,
            Reach::Nobody => return Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
            Reach::Silence => return std::future::pending().await,
        };
        let me = self.me;
        let runs = self.network.runs_of(me, to);
        let (there_tx, there_rx) = mpsc::channel(PIPE_MESSAGES);
        let (back_tx, back_rx) = mpsc::channel(PIPE_MESSAGES);
        let tx = |from, to, queue| {
            let link = Link { from, to, lane, runs };
            Tx { link, queue, network: self.network.clone() }
        };
        let (there, back) = (tx(me, to, there_tx), tx(to, me, back_tx));
        tokio::spawn(async move {
            member.serve(lane, me, back, Rx::new(there_rx)).await;
        });
        Ok((there, Rx::new(back_rx)))
    }
}

/// One direction of one pipe.
struct Link {
    from: MemberId,
    to: MemberId,
    lane: Lane,
    /// The caller and the callee, each with its run when the pipe was made.
    runs: [(MemberId, u64); 2],
}

impl Link {
    fn is_over(&self, shared: &Shared) -> bool {
        self.runs.iter().any(|(id, run)| shared.run_of(*id) != *run)
    }
}

pub struct Tx {
    link: Link,
    queue: mpsc::Sender<Bytes>,
    network: Network,
}

impl PipeTx for Tx {
    async fn send(&mut self, parts: &[Bytes]) -> io::Result<()> {
        let message = self.network.rewritten(Bytes::from(parts.concat()));
        if !self.network.arrives(&self.link, &message)? {
            return Ok(());
        }
        // A reversed connection begins on the control channel. Each side then names the channel that it carries.
        if self.link.lane == Lane::Control
            && has_body(&message)
            && let Body::ReverseOpen(open) = body_of(&message)
        {
            self.link.lane = Lane::from_wire(open.lane()).expect("a lane between members");
        }
        if let Some(held) = self.network.shared.lock().held.get_mut(&(self.link.from, self.link.to))
        {
            held.push((self.queue.clone(), message));
            return Ok(());
        }
        let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        self.queue.send(message).await.map_err(gone)
    }
}

pub struct Rx {
    queue: mpsc::Receiver<Bytes>,
    received_count: u32,
}

impl Rx {
    fn new(queue: mpsc::Receiver<Bytes>) -> Rx {
        Rx { queue, received_count: 0 }
    }
}

impl PipeRx for Rx {
    async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        let message = self.queue.recv().await;
        // Like a socket, each message uses up a different part of the task's cooperative budget, so a task may run out
        // of it at any of its steps.
        self.received_count += 1;
        for _ in 0..self.received_count.wrapping_mul(0x9e37_79b9) >> 29 {
            tokio::task::coop::consume_budget().await;
        }
        Ok(message)
    }
}
