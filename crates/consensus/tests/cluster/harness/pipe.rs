//! A connection to a member on which the test plays a peer.

use std::future::poll_fn;
use std::pin::pin;

use bytes::Bytes;
use futures_util::FutureExt;
use kvorum_consensus::{Channel, PipeRx, PipeTx};
use kvorum_proto::peer::{Envelope, SessionHandshake};
use kvorum_simulation::runtime::scheduler;
use kvorum_simulation::world::{Route, Rx, Tx};
use kvorum_types::MemberId;
use prost::Message;
use tokio::task::coop::consume_budget;

use super::Node;

/// The number of operations after which tokio makes a task yield.
const BUDGET: u64 = 128;

/// The test's end of a connection.
pub struct Pipe {
    tx: Tx,
    rx: Rx,
    /// Goes with the first message, unless that has a handshake of its own.
    handshake: Option<SessionHandshake>,
}

impl Pipe {
    pub async fn send(&mut self, message: Bytes) {
        let own = Envelope::decode(message.clone()).expect("tests send messages").session_handshake;
        let envelope =
            Envelope { session_handshake: self.handshake.take().filter(|_| own.is_none()) };
        self.tx.send(&[envelope.encode_to_vec().into(), message]).await.expect("the pipe is open");
    }

    pub async fn receive(&mut self) -> Bytes {
        self.rx.receive().await.expect("a reply").expect("the pipe is open")
    }
}

impl Node {
    /// Connects to the member as the last run of the member `from`.
    pub fn connect(&self, from: MemberId, channel: Channel) -> Pipe {
        let world = &self.network.world;
        let [caller, callee] = [from, self.id].map(|id| self.network.machine_of(id));
        let [here, (tx, rx)] = world.pipe((caller, callee), Route { from, to: self.id, channel });
        let member = self.member.clone();
        let serving = async move { member.serve(channel, from, tx, rx).await };
        world.spawn_on(callee, with_budget(serving).boxed());
        let run_id = self.network.run_id_of(from);
        Pipe {
            tx: here.0,
            rx: here.1,
            handshake: Some(SessionHandshake { run_id, ..SessionHandshake::default() }),
        }
    }
}

/// Runs a task with tokio's cooperative budget. A random part of it is used up before each poll, as by a socket, so the
/// task may run out of it at any of its steps.
async fn with_budget(task: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let mut task = pin!(task);
    poll_fn(|context| {
        runtime.handle().block_on(async {
            for _ in 0..scheduler::random() % BUDGET {
                consume_budget().await;
            }
            task.as_mut().poll(context)
        })
    })
    .await;
}
