//! The faults of the simulated network, by the ids of members, and the messages that they send.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::Channel;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_simulation::location::{Location, Trouble};
use kvorum_simulation::machine_id::MachineId;
use kvorum_simulation::profile::Profile;
use kvorum_simulation::workload::connection::ClientWorld;
use kvorum_simulation::world::{Blocked, Route, Way, World};
use kvorum_types::MemberId;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;

use super::script::{PATIENCE, PlannedFault, timeout};

/// The machine of a copy has the number of its original's, plus this.
const COPIES: u64 = 100;

/// Takes the sender, the receiver, the channel and a message.
type OnMessage<T> = Box<dyn FnMut(MemberId, MemberId, Channel, &Bytes) -> T + Send>;

/// Changes a message on its way.
type Rewrite = Box<dyn FnMut(&mut Body) + Send>;

/// Changes or drops the handshake of a message on its way.
type HandshakeRewrite = fn(peer::SessionHandshake) -> Option<peer::SessionHandshake>;

/// The decoded body of a message.
pub fn body_of(message: &Bytes) -> Body {
    decode(message).body.expect("a message has a body")
}

fn decode(message: &Bytes) -> peer::Message {
    peer::Message::decode(message.clone()).expect("members send messages")
}

/// True for the first header of a snapshot transfer. A second one follows if the receiver asks for an increment.
pub fn is_offer(body: &Body) -> bool {
    matches!(body, Body::SnapshotHeader(header) if header.offers_increment)
}

/// The world that all members of a test share.
#[derive(Clone)]
pub struct Network {
    pub(super) world: World,
    rules: Arc<Mutex<Rules>>,
    /// True for the access of copies of members: they connect to the members, and nobody connects to them.
    is_for_copies: bool,
}

#[derive(Default)]
struct Rules {
    observer: Option<OnMessage<()>>,
    filter: Option<OnMessage<bool>>,
    rewrite: Option<Rewrite>,
    handshake_rewrite: Option<HandshakeRewrite>,
    /// The run id in each member's last handshake.
    run_ids: BTreeMap<MemberId, u64>,
}

impl Rules {
    fn apply(&mut self, route: Route, mut message: Bytes) -> Option<Bytes> {
        let mut decoded = decode(&message);
        // A refusal is a handshake alone.
        let Some(body) = &mut decoded.body else { return Some(message) };
        let envelope = peer::Envelope::decode(message.clone()).expect("members send messages");
        self.run_ids
            .extend(envelope.session_handshake.as_ref().map(|sent| (route.from, sent.run_id)));
        if self.rewrite.is_some() || self.handshake_rewrite.is_some() {
            self.rewrite.iter_mut().for_each(|rewrite| rewrite(body));
            let session_handshake =
                envelope.session_handshake.and_then(self.handshake_rewrite.unwrap_or(Some));
            let envelope = peer::Envelope { session_handshake };
            message = [envelope.encode_to_vec(), decoded.encode_to_vec()].concat().into();
        }
        let Route { from, to, channel } = route;
        self.observer.iter_mut().for_each(|it| it(from, to, channel, &message));
        self.filter.as_mut().is_none_or(|it| it(from, to, channel, &message)).then_some(message)
    }
}

impl Default for Network {
    fn default() -> Network {
        let world = World::new(Profile::calm(0));
        let rules = Arc::new(Mutex::new(Rules::default()));
        let applied = rules.clone();
        world.set_interceptor(move |route, message| applied.lock().apply(route, message));
        Network { world, rules, is_for_copies: false }
    }
}

fn way(from: MemberId, to: MemberId) -> Way {
    (MachineId(from.0), MachineId(to.0))
}

impl Network {
    /// The location of the witness.
    pub fn location(&self) -> Location {
        self.world.location().clone()
    }

    pub fn disturb_location(&self, id: MemberId, trouble: Trouble) {
        self.location().disturb(self.machine_of(id), trouble);
    }

    pub fn machine_of(&self, id: MemberId) -> MachineId {
        MachineId(id.0 + if self.is_for_copies { COPIES } else { 0 })
    }

    /// The id of the member's last run that has sent a message.
    pub(super) fn run_id_of(&self, id: MemberId) -> u64 {
        self.rules.lock().run_ids[&id]
    }

    pub fn for_copies(&self) -> Network {
        Network { is_for_copies: true, ..self.clone() }
    }

    /// The number of times that copies have called another member than their original.
    pub fn calls_of_copies(&self) -> u64 {
        let machines = self.world.machines();
        let (copies, members): (Vec<MachineId>, Vec<MachineId>) =
            machines.iter().partition(|id| id.0 > COPIES);
        let calls_of = |copy: &MachineId| {
            let peers = members.iter().filter(|peer| peer.0 + COPIES != copy.0);
            peers.map(|peer| self.world.call_count((*copy, *peer))).sum::<u64>()
        };
        copies.iter().map(calls_of).sum()
    }

    /// Takes `id` off the network. Nothing that it has sent arrives any more.
    pub fn leave(&self, id: MemberId) {
        self.world.unplug(self.machine_of(id));
    }

    /// Advances the clock of a member's machine.
    pub fn leap(&self, id: MemberId, time: Duration) {
        self.world.leap(self.machine_of(id), time);
    }

    /// Takes back a part of earlier leaps.
    pub fn step_back(&self, id: MemberId, time: Duration) {
        self.world.step_back(self.machine_of(id), time);
    }

    /// Pauses or resumes all tasks of a member. Its clock continues.
    pub fn set_paused(&self, id: MemberId, is_paused: bool) {
        self.world.set_halted(self.machine_of(id), is_paused);
    }

    /// Cuts `id` off from the others, as if its machine were paused.
    pub fn isolate(&self, id: MemberId, others: &[MemberId]) {
        for other in others.iter().filter(|other| **other != id) {
            self.world.cut(&[way(id, *other), way(*other, id)]);
        }
    }

    /// Blocks the connections that `caller` opens to `callee`.
    pub fn block(&self, caller: MemberId, callee: MemberId, how: Blocked) {
        self.world.block(&[way(caller, callee)], how);
    }

    /// Stalls the connections that `caller` has opened to `callee`. New connections work.
    pub fn stall_connections(&self, caller: MemberId, callee: MemberId) {
        self.world.stall_connections(way(caller, callee));
    }

    /// Ends all cuts and blocks.
    pub fn heal(&self) {
        self.world.heal();
    }

    /// Holds back everything that `from` sends to `to`. No connection breaks.
    pub fn hold(&self, from: MemberId, to: MemberId) {
        self.world.cut(&[way(from, to)]);
    }

    /// Delays everything that `from` sends to `to`.
    pub fn slow_down(&self, from: MemberId, to: MemberId, delay: Duration) {
        self.world.slow_down(way(from, to), delay);
    }

    /// Limits the rate of all links.
    pub fn narrow(&self, bytes_per_second: u64) {
        self.world.narrow_links(bytes_per_second);
    }

    /// Breaks all connections between two members, with the messages in flight.
    pub fn reset(&self, one: MemberId, other: MemberId) {
        self.world.break_between(MachineId(one.0), MachineId(other.0));
    }

    /// Delivers the messages that were held back, in order.
    pub fn release(&self, from: MemberId, to: MemberId) {
        self.world.repair(&[way(from, to)]);
    }

    /// Calls `filter` for every message from now on, and loses those for which it returns false. It must lose some.
    #[track_caller]
    pub fn set_filter(
        &self,
        mut filter: impl FnMut(MemberId, MemberId, Channel, &Bytes) -> bool + Send + 'static,
    ) -> PlannedFault {
        let loss = PlannedFault::here();
        let planned = loss.clone();
        self.rules.lock().filter = Some(Box::new(move |from, to, channel, message| {
            let arrives = filter(from, to, channel, message);
            if !arrives {
                planned.record();
            }
            arrives
        }));
        loss
    }

    /// Shows every message to `observer` from now on, before the filter sees it.
    pub fn observe(
        &self,
        observer: impl FnMut(MemberId, MemberId, Channel, &Bytes) + Send + 'static,
    ) {
        self.rules.lock().observer = Some(Box::new(observer));
    }

    /// Waits until a member sends such a message. Replaces the observer.
    pub async fn wait_for_message(
        &self,
        sender: MemberId,
        is_awaited: impl Fn(&Body) -> bool + Send + 'static,
    ) {
        let sent = Arc::new(Notify::new());
        let notified = sent.clone();
        self.observe(move |from, _, _, message| {
            if from == sender && is_awaited(&body_of(message)) {
                notified.notify_one();
            }
        });
        timeout(PATIENCE, sent.notified()).await.expect("the message is sent");
    }

    pub fn clear_filter(&self) {
        self.rules.lock().filter = None;
    }

    /// Changes every message from now on.
    pub fn set_rewrite(&self, rewrite: impl FnMut(&mut Body) + Send + 'static) {
        self.rules.lock().rewrite = Some(Box::new(rewrite));
    }

    /// Changes or drops every handshake from now on, except for refusals.
    pub fn set_handshake_rewrite(&self, rewrite: HandshakeRewrite) {
        self.rules.lock().handshake_rewrite = Some(rewrite);
    }
}
