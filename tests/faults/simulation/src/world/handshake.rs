//! A member's access to the network: connections by address, with the checks of a handshake.

use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_consensus::{Channel, PROGRESS_CHECK_TIME_MAX, Transport};
use kvorum_proto::peer::{JoinReply, JoiningMember};
use kvorum_types::{ClusterId, MemberId};
use openraft_rt::AsyncRuntime;

use super::network::Route;
use super::pipe::{Rx, Tx};
use super::{SimMember, World};
use crate::machine_id::MachineId;
use crate::runtime::SimRuntime;

/// The time limit for the answer to a joining member.
const JOIN_TIME_MAX: Duration = Duration::from_secs(5);

/// The time limit for the connection of a report or a hash, without its round trips.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);

/// The time limit for a report or a hash once the connection is open, as a real member has it for a report. A member on slow links
/// takes up to twice `PROGRESS_CHECK_TIME_MAX` for its check.
const ANSWER_TIME_MAX: Duration =
    PROGRESS_CHECK_TIME_MAX.saturating_mul(2).saturating_add(Duration::from_secs(1));

/// The interval at which a connection looks whether its paused peer runs again.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);

/// The transport of one run of a member.
#[derive(Clone)]
pub struct Endpoint {
    pub(super) machine: MachineId,
    pub(super) me: MemberId,
    /// The cluster that the member takes itself to be in. The members of any other refuse it.
    pub(super) cluster: ClusterId,
    /// The time limit for each round trip of opening a connection.
    pub(super) election_timeout: Duration,
    pub(super) world: World,
}

impl Endpoint {
    /// The handshake with whatever listens on the machine `at`. Returns the member `to`, if it is there.
    fn shake_hands(&self, at: MachineId, to: MemberId) -> io::Result<SimMember> {
        let lobby = self.world.state().nodes.get(&at).and_then(|node| node.lobby.clone());
        if let Some(lobby) = lobby {
            lobby.record_call(self.me, to);
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        let member = self.world.member(at).ok_or(io::ErrorKind::ConnectionRefused)?;
        let found = member.status();
        if (found.cluster, found.id) != (self.cluster, to) {
            return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "another member"));
        }
        Ok(member)
    }

    /// The transport of the member on a machine.
    pub(super) fn of(world: &World, machine: MachineId, member: &SimMember) -> Endpoint {
        let status = member.status();
        let election_timeout = world.profile().election_timeout_of(machine);
        Endpoint {
            machine,
            me: status.id,
            cluster: status.cluster,
            election_timeout,
            world: world.clone(),
        }
    }

    /// Sends a request that the server answers, not consensus: `answer` runs in the peer's process.
    pub(super) async fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        peer: &kvorum_machine::Member,
        answer: impl FnOnce(MachineId, SimMember) -> F + Send,
    ) -> Option<T> {
        if peer.id == self.me {
            return Some(answer(self.machine, self.world.member(self.machine)?).await);
        }
        let connecting = async {
            let at = self.world.reach(self.machine, peer.peer_urls.first()?).await.ok()?;
            // The kernel of a paused member accepts the connection, but nothing answers the handshake.
            while self.world.node_is(at, |node| node.is_halted) {
                SimRuntime::sleep(RESUME_INTERVAL).await;
            }
            let member =
                self.shake_hands(at, peer.id).ok().filter(|it| !it.has_removed(self.me))?;
            Some((at, member))
        };
        let round_trip = self.world.profile().round_trip();
        let connecting = SimRuntime::timeout(CONNECT_TIME_MAX + 4 * round_trip, connecting.boxed());
        let (at, member) = connecting.await.ok()??;
        let asking = async {
            let reply = self.world.run_on(at, answer(at, member)).await;
            self.world.travel((at, self.machine), (self.machine, at)).await;
            reply
        };
        SimRuntime::timeout(ANSWER_TIME_MAX + round_trip, asking.boxed()).await.ok()?
    }

    async fn connect_at(&self, to: MemberId, url: &str, channel: Channel) -> io::Result<(Tx, Rx)> {
        let timed_out = |_| io::Error::from(io::ErrorKind::TimedOut);
        let reaching =
            SimRuntime::timeout(self.election_timeout, self.world.reach(self.machine, url));
        let at = reaching.await.map_err(timed_out)??;
        for _ in 0..self.world.profile().handshake_round_trips {
            let round_trip = self.world.round_trip((self.machine, at));
            SimRuntime::timeout(2 * self.election_timeout, round_trip).await.map_err(timed_out)?;
        }
        let member = self.shake_hands(at, to)?;
        let me = self.me;
        let [here, (tx, rx)] = self.world.pipe((self.machine, at), Route { from: me, to, channel });
        self.world.spawn_on(at, async move { member.serve(channel, me, tx, rx).await }.boxed());
        Ok(here)
    }
}

impl World {
    /// Sends a joining member's request, or an announcement, to whatever listens at an address.
    pub(super) async fn ask_to_join(
        &self,
        me: MachineId,
        url: &str,
        joining_member: JoiningMember,
    ) -> io::Result<JoinReply> {
        let asking = async {
            let at = self.reach(me, url).await?;
            // A joining member cannot know which of two clusters is meant, and would be lost to the one that is checked.
            let is_apart = |id| self.node_is(id, |node| node.is_apart);
            let leads = self.member(at).is_some_and(|it| it.status().is_leader);
            if leads && is_apart(at) && !is_apart(me) && !joining_member.is_announcement {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let lobby = self.state().nodes.get(&at).and_then(|node| node.lobby.clone());
            let reply = match (lobby, self.member(at)) {
                (Some(lobby), _) => {
                    self.run_on(at, async move { lobby.answer(&joining_member) }).await
                }
                (None, Some(member)) => {
                    self.run_on(
                        at,
                        async move { member.answer_joining_member(joining_member).await },
                    )
                    .await
                }
                (None, None) => return Err(io::ErrorKind::ConnectionRefused.into()),
            };
            let reply = reply.ok_or_else(|| io::Error::other("the process has ended"))?;
            self.travel((at, me), (me, at)).await;
            Ok(reply)
        };
        let answered = SimRuntime::timeout(JOIN_TIME_MAX, asking.boxed()).await;
        answered.map_err(|_| io::ErrorKind::TimedOut)?
    }
}

impl Transport for Endpoint {
    type Tx = Tx;
    type Rx = Rx;

    /// Tries all addresses at once, as the real transport does.
    async fn connect(
        &self,
        to: MemberId,
        urls: &[String],
        channel: Channel,
    ) -> io::Result<(Tx, Rx)> {
        // A member at a new address looks for another run of itself at the old one.
        let is_own = |url: &String| self.world.node_is(self.machine, |node| node.url == *url);
        if to == self.me && urls.iter().any(is_own) {
            self.world.record_error(format_args!("a member calls itself: {}", self.machine));
        }
        let mut attempts = FuturesUnordered::new();
        for url in urls {
            attempts.push(self.connect_at(to, url, channel));
        }
        let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(pipe) => return Ok(pipe),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn announce(&self, url: &str, announcement: JoiningMember) -> io::Result<JoinReply> {
        self.world.ask_to_join(self.machine, url, announcement).await
    }
}
