//! The two ends of a simulated connection.
//!
//! Messages on one connection arrive in order or not at all, as over TCP; connections overtake each other. A message on
//! a cut link waits until the link is repaired or its connection breaks. Now and then a request is delivered again,
//! behind some later ones. On a narrow link a long message arrives in parts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kvorum_consensus::{Channel, PipeRx, PipeTx};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use openraft_rt::AsyncRuntime;
use prost::Message;
use tokio::sync::mpsc;

use super::World;
use super::network::{Connection, Route, Way};
use crate::runtime::{SimRuntime, scheduler};

/// The number of messages in flight in one direction of a connection.
const PIPE_MESSAGES: usize = 1024;

/// The time for which a send waits for space in a full pipe before it fails, as on a real connection.
const STALL_TIME_MAX: Duration = Duration::from_secs(5);

/// The bytes that a socket takes before its link has carried them. A longer send waits.
const SEND_BUFFER_BYTES: usize = 64 << 10;

/// The size of the parts in which a message arrives on a narrow link.
const PART_BYTES: usize = 4 << 10;

/// The interval at which a message on a cut link checks whether the link is repaired.
const LOOK: Duration = Duration::from_millis(20);

/// The number of later messages that may overtake a repeated one.
const REPEATED_BEHIND: u64 = 5;

impl World {
    /// The two ends of a new connection between two machines and their members, the caller's first.
    pub fn pipe(&self, there: Way, route: Route) -> [(Tx, Rx); 2] {
        let connection = self.state().links.connect(there);
        let half = |way, route| {
            let (tx, rx) = mpsc::channel(PIPE_MESSAGES);
            let tx = Tx {
                way,
                route,
                tx,
                world: self.clone(),
                connection: connection.clone(),
                last: 0,
                sent_until: 0,
                repeated: None,
                lost_handshake: None,
            };
            (tx, Rx { way, rx, world: self.clone(), connection: connection.clone() })
        };
        let (tx, there_rx) = half(there, route);
        let (back_tx, rx) =
            half((there.1, there.0), Route { from: route.to, to: route.from, ..route });
        [(tx, rx), (back_tx, there_rx)]
    }
}

/// The sending half of a pipe.
pub struct Tx {
    way: Way,
    route: Route,
    tx: mpsc::Sender<(u64, Bytes)>,
    world: World,
    connection: Arc<Connection>,
    /// The arrival time of the last message. Later messages on this connection arrive no sooner.
    last: u64,
    /// The time at which the last message has left this end.
    sent_until: u64,
    /// A message to repeat, and the number of messages to send before it.
    repeated: Option<(u64, Bytes)>,
    /// The handshake of a message that a test has lost. It goes with the next message, because the peer requires it.
    lost_handshake: Option<peer::SessionHandshake>,
}

fn body(message: &Bytes) -> Option<Body> {
    peer::Message::decode(message.clone()).ok()?.body
}

/// True if a message may be repeated. Requests for writes, leases, membership changes and leadership are sent once.
fn may_repeat(message: &Bytes) -> bool {
    matches!(
        body(message),
        Some(
            Body::VoteRequest(_)
                | Body::AppendRequest(_)
                | Body::Notice(_)
                | Body::ProbeRequest(_)
                | Body::ReadIndexRequest(_)
        )
    )
}

fn handshake(message: &Bytes) -> Option<peer::SessionHandshake> {
    peer::Envelope::decode(message.clone()).ok()?.session_handshake
}

impl Tx {
    /// The message as a test's interceptor has left it. None if the interceptor has lost it.
    fn intercept(&mut self, message: Bytes) -> Option<Bytes> {
        let Some(passed) = self.world.intercept(self.route, message.clone()) else {
            self.lost_handshake = handshake(&message).or(self.lost_handshake.take());
            return None;
        };
        let session_handshake = self.lost_handshake.take().filter(|_| handshake(&passed).is_none());
        if session_handshake.is_none() {
            return Some(passed);
        }
        Some(
            [&peer::Envelope { session_handshake }.encode_to_vec()[..], &passed[..]]
                .concat()
                .into(),
        )
    }

    async fn transmit(&mut self, message: Bytes) -> io::Result<()> {
        let now = scheduler::now();
        let (delay, buffer_time) = {
            let links = &mut self.world.state().links;
            let queue_time = links.bandwidth.enqueue(self.way, message.len(), now);
            let begins = self.sent_until.max(now + queue_time);
            self.sent_until = begins + links.bandwidth.time_for(message.len());
            (
                links.delay(self.way, scheduler::random()),
                links.bandwidth.time_for(SEND_BUFFER_BYTES),
            )
        };
        self.last = self.last.max(self.sent_until + delay);
        let (from, to) = self.way;
        scheduler::record(&from.0.to_le_bytes());
        scheduler::record(&to.0.to_le_bytes());
        scheduler::record(&message);
        let queued = SimRuntime::timeout(STALL_TIME_MAX, self.tx.send((self.last, message))).await;
        queued.map_err(|_| io::ErrorKind::TimedOut)?.map_err(|_| io::ErrorKind::BrokenPipe)?;
        sleep_until(self.sent_until.saturating_sub(buffer_time)).await;
        Ok(())
    }

    /// Sends the repeated message when it is due, and chooses the next one to repeat.
    async fn repeat(&mut self, message: Bytes) -> io::Result<()> {
        match self.repeated.take() {
            Some((0, repeated)) => {
                self.world.count_fault("repeated message");
                self.transmit(repeated).await
            }
            Some((left, repeated)) => {
                self.repeated = Some((left - 1, repeated));
                Ok(())
            }
            None => {
                let one_in = self.world.profile().repeated_one_in;
                if one_in > 0 && scheduler::random().is_multiple_of(one_in) && may_repeat(&message)
                {
                    self.repeated = Some((scheduler::random() % (REPEATED_BEHIND + 1), message));
                }
                Ok(())
            }
        }
    }
}

impl PipeTx for Tx {
    async fn send(&mut self, parts: &[Bytes]) -> io::Result<()> {
        if self.connection.is_broken.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let Some(message) = self.intercept(parts.concat().into()) else { return Ok(()) };
        match body(&message) {
            // A refusal names the vote that the member gave last.
            Some(Body::VoteReply(peer::VoteReply { vote: Some(vote), granted: true, .. }))
                if vote.candidate == self.route.to.0 =>
            {
                self.world.check_vote(self.way.0, &vote);
            }
            // A reversed connection begins on the control channel. Each side then names the channel that it carries.
            Some(Body::ReverseOpen(open)) => {
                self.route.channel =
                    Channel::from_wire(open.channel()).unwrap_or(self.route.channel);
            }
            Some(Body::SnapshotHeader(header)) if header.since_revision != 0 => {
                self.world.count_fault("seen: increments");
            }
            _ => {}
        }
        self.transmit(message.clone()).await?;
        self.repeat(message).await
    }
}

/// The receiving half of a pipe.
pub struct Rx {
    way: Way,
    rx: mpsc::Receiver<(u64, Bytes)>,
    world: World,
    connection: Arc<Connection>,
}

impl Rx {
    fn check_open(&self) -> io::Result<()> {
        match self.connection.is_broken.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::ConnectionReset.into()),
            false => Ok(()),
        }
    }

    /// Waits for bytes that are due at `time`, and for the repair of their link.
    async fn arrive(&self, time: u64) -> io::Result<()> {
        sleep_until(time).await;
        while self.connection.is_stalled.load(Ordering::Relaxed)
            || self.world.state().links.is_cut(self.way, self.connection.between)
        {
            self.check_open()?;
            SimRuntime::sleep(LOOK).await;
        }
        self.check_open()
    }
}

impl PipeRx for Rx {
    async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        self.receive_with_progress(|_| ()).await
    }

    async fn receive_with_progress(
        &mut self,
        mut on_part: impl FnMut(usize) + Send,
    ) -> io::Result<Option<Bytes>> {
        let received = loop {
            self.check_open()?;
            if let Ok(received) = SimRuntime::timeout(LOOK, self.rx.recv()).await {
                break received;
            }
        };
        let Some((arrives, message)) = received else { return Ok(None) };
        for part_end in (PART_BYTES..message.len()).step_by(PART_BYTES) {
            let rest_time = self.world.state().links.bandwidth.time_for(message.len() - part_end);
            if rest_time == 0 {
                break;
            }
            self.arrive(arrives.saturating_sub(rest_time)).await?;
            on_part(part_end);
        }
        self.arrive(arrives).await?;
        Ok(Some(message))
    }
}

async fn sleep_until(time: u64) {
    let left = time.saturating_sub(scheduler::now());
    if left > 0 {
        SimRuntime::sleep(Duration::from_nanos(left)).await;
    }
}
