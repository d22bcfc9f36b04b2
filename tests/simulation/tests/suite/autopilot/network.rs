//! The network between the machines: connections by URL, with the checks of a handshake.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kvorum_consensus::{Decision, JoinPeers, Lane, PipeRx, PipeTx, Transport};
use kvorum_proto::peer::{JoinReply, Newcomer};
use kvorum_simulation::runtime::{SimRuntime, scheduler};
use kvorum_types::{ClusterId, MemberId};
use openraft_rt::AsyncRuntime;
use tokio::sync::{mpsc, oneshot};

use super::machine::{Machine, Port, Site, sleep_up_to};

/// The longest delay of a message, in milliseconds.
const DELAY_MILLIS: usize = 2;

const JOIN_TIME_MAX: Duration = Duration::from_secs(5);

/// One machine's access to the network.
pub struct Endpoint {
    pub site: Site,
    pub at: usize,
    pub cluster: ClusterId,
    pub me: MemberId,
}

/// Returns once neither of two machines is isolated.
async fn pass(site: &Site, (from, to): (usize, usize)) {
    sleep_up_to(DELAY_MILLIS).await;
    while site.is_isolated(from) || site.is_isolated(to) {
        SimRuntime::sleep(Duration::from_millis(50)).await;
    }
}

impl Endpoint {
    async fn reach(&self, url: &str) -> io::Result<(usize, Machine)> {
        let (to, _) = self.site.find(url).ok_or(io::ErrorKind::HostUnreachable)?;
        pass(&self.site, (self.at, to)).await;
        self.site.find(url).ok_or(io::ErrorKind::HostUnreachable.into())
    }

    async fn connect_at(&self, to: MemberId, url: &str, lane: Lane) -> io::Result<(Tx, Rx)> {
        let (at, machine) = self.reach(url).await?;
        let member = match machine.port {
            Port::Closed => return Err(io::ErrorKind::ConnectionRefused.into()),
            Port::Lobby(lobby) => {
                lobby.note_call(self.me, to);
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            Port::Member(member) => member,
        };
        if (member.status().cluster, member.status().id) != (self.cluster, to) {
            return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "another member"));
        }
        let half = |way| {
            let (queue, queued) = mpsc::channel(64);
            (Tx(queue), Rx { queued, site: self.site.clone(), way })
        };
        let (((tx, there_rx), (back_tx, rx)), me) =
            ((half((self.at, at)), half((at, self.at))), self.me);
        let serving = async move { member.serve(lane, me, back_tx, there_rx).await };
        scheduler::spawn_in(machine.group.expect("it runs"), serving.boxed());
        Ok((tx, rx))
    }
}

impl Transport for Endpoint {
    type Tx = Tx;
    type Rx = Rx;

    async fn connect(&self, to: MemberId, urls: &[String], lane: Lane) -> io::Result<(Tx, Rx)> {
        let mut connected = Err(io::ErrorKind::AddrNotAvailable.into());
        for url in urls {
            connected = self.connect_at(to, url, lane).await;
            if connected.is_ok() {
                break;
            }
        }
        connected
    }

    async fn announce(&self, url: &str, announcement: Newcomer) -> io::Result<JoinReply> {
        self.ask(url, announcement).await
    }
}

impl JoinPeers for Endpoint {
    async fn ask(&self, url: &str, newcomer: Newcomer) -> io::Result<JoinReply> {
        let asking = async {
            let (at, machine) = self.reach(url).await?;
            let reply = match machine.port {
                Port::Closed => return Err(io::ErrorKind::ConnectionRefused.into()),
                Port::Lobby(lobby) => lobby.answer(&newcomer),
                Port::Member(member) => {
                    let (reply, replied) = oneshot::channel();
                    let answering =
                        async move { drop(reply.send(member.answer_newcomer(newcomer).await)) };
                    scheduler::spawn_in(machine.group.expect("it runs"), answering.boxed());
                    replied.await.map_err(io::Error::other)?
                }
            };
            pass(&self.site, (at, self.at)).await;
            Ok(reply)
        };
        SimRuntime::timeout(JOIN_TIME_MAX, asking.boxed())
            .await
            .map_err(|_| io::ErrorKind::TimedOut)?
    }

    fn count(&self, decision: Decision) {
        println!("{}: machine {}: {decision:?}", scheduler::now() / 1_000_000, self.at);
    }

    fn show_wait(&self, _: &str) {}
}

pub struct Tx(mpsc::Sender<Bytes>);

pub struct Rx {
    queued: mpsc::Receiver<Bytes>,
    site: Site,
    way: (usize, usize),
}

impl PipeTx for Tx {
    async fn send(&mut self, parts: &[Bytes]) -> io::Result<()> {
        self.0.send(Bytes::from(parts.concat())).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl PipeRx for Rx {
    async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        let message = self.queued.recv().await;
        pass(&self.site, self.way).await;
        Ok(message)
    }
}
