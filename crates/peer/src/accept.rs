//! Accepts connections from other members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kvorum_consensus::RepeatLimit;
use kvorum_proto::peer::Refusal;
use kvorum_tls::is_tls;
use kvorum_types::MemberId;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::handshake::{self, Caller, HandshakeError};
use super::host::Host;
use super::pipe::{self, PeerRx, PeerTx};
use super::{
    CONNECTIONS_MAX, CONNECTIONS_PER_MEMBER_MAX, DEAD_TIME_MAX, HANDSHAKES_MAX, PeerTransport,
    discovery,
};
use crate::clock;
use crate::socket::{Handshake, Handshakes, Listener, Socket};
use crate::tls::Accepts;
use crate::traffic::TrafficOf;

/// Pause after a failed accept, for example when the process has run out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Number of attempts to get a slot for a connection, and the pause between them, before the connection is refused.
const SLOT_ATTEMPTS_MAX: u32 = 20;
const SLOT_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Accepts connections, performs the handshake, and passes them to the member.
pub struct Acceptor<H> {
    shared: Arc<Shared<H>>,
}

struct Shared<H> {
    transport: Arc<PeerTransport>,
    host: H,
    warnings: RepeatLimit,
    connections: Arc<Connections>,
    handshakes: Arc<Handshakes>,
}

impl<H: Host> Acceptor<H> {
    /// Creates an acceptor that uses the identity of `transport` in handshakes, and passes connections to `host`.
    pub fn new(transport: Arc<PeerTransport>, host: H) -> Acceptor<H> {
        Acceptor::with_handshakes_max(transport, host, HANDSHAKES_MAX)
    }

    /// Like [`Acceptor::new`], for a process that has descriptors for no more than this many handshakes.
    pub fn with_handshakes_max(
        transport: Arc<PeerTransport>,
        host: H,
        count: usize,
    ) -> Acceptor<H> {
        let shared = Shared {
            transport,
            host,
            warnings: clock::repeat_limit(),
            connections: Arc::default(),
            handshakes: Handshakes::new(count.min(HANDSHAKES_MAX)),
        };
        Acceptor { shared: Arc::new(shared) }
    }

    /// Accepts connections on one listener until dropped, which closes them.
    pub async fn run(&self, listener: Listener) {
        let mut tasks = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(_) = tasks.join_next(), if !tasks.is_empty() => continue,
            };
            let socket = match accepted {
                Ok(socket) => socket,
                Err(error) => {
                    if let Some(suppressed) = self.shared.warnings.pass(&error.to_string()) {
                        warn!(
                            %error,
                            suppressed,
                            "cannot accept a peer connection, retrying; check the limit on open files (ulimit -n)"
                        );
                    }
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let handshake = self.shared.handshakes.begin();
            let accepts = Accepts::of(&listener);
            tasks.spawn(handle_connection(self.shared.clone(), socket, accepts, handshake));
            // The handshake that has given way closes its socket before the next one is accepted.
            tokio::task::yield_now().await;
        }
    }
}

async fn handle_connection<H: Host>(
    shared: Arc<Shared<H>>,
    socket: Socket,
    accepts: Accepts,
    handshake: Handshake,
) {
    let from = socket.remote_address().map_or("unix".to_owned(), |from| from.to_string());
    let limits = shared.transport.limits.at_least_default();
    let opened = timeout(limits.accept(), shake_hands(&shared, socket, accepts));
    let Some(opened) = handshake.run(opened).await else {
        debug!(from, "peer connection closed: too many handshakes in progress");
        return;
    };
    let Connection { caller, has_certificate, _slot, tx, rx } =
        match opened.unwrap_or(Err(HandshakeError::TimedOut)) {
            Ok(opened) => opened,
            Err(HandshakeError::Magic(first)) if is_tls(&first) => {
                shared.transport.tls().log_tls_on_plain(&from);
                return;
            }
            Err(error) => {
                log_refusal(&shared.warnings, &from, &error);
                return;
            }
        };
    match caller {
        Caller::Member { member, channel } => shared.host.serve(channel, member, tx, rx).await,
        Caller::Joining => discovery::answer(&shared.host, limits, has_certificate, tx, rx).await,
    }
}

/// Logs a failed handshake. Strangers and members of other clusters deserve a warning; a broken connection does not.
fn log_refusal(warnings: &RepeatLimit, from: &str, error: &HandshakeError) {
    if !matches!(error, HandshakeError::Magic(_) | HandshakeError::Refused { .. }) {
        debug!(from, %error, "peer handshake failed");
        return;
    }
    let Some(suppressed) = warnings.pass(&error.to_string()) else { return };
    match error {
        HandshakeError::Refused { refusal: Refusal::WrongCluster, .. } => warn!(
            from,
            %error,
            suppressed,
            "peer connection refused: the caller belongs to another cluster; if it is a new member of this one, its \
             own log says what to do"
        ),
        HandshakeError::Refused { refusal: Refusal::ProtocolVersion, .. } => warn!(
            from,
            %error,
            suppressed,
            "peer connection refused: the caller runs an unsupported release; if that is before 0.5.0, upgrade all \
             members to 0.5.0 first; see docs/operate/upgrades.md"
        ),
        _ => {
            warn!(from, %error, suppressed, "peer connection refused; check the URLs, cluster and id of the caller")
        }
    }
}

/// A connection after its handshake.
struct Connection {
    caller: Caller,
    /// True if the caller has presented a certificate, which was verified.
    has_certificate: bool,
    _slot: ConnectionSlot,
    tx: PeerTx,
    rx: PeerRx,
}

async fn shake_hands<H: Host>(
    shared: &Shared<H>,
    socket: Socket,
    accepts: Accepts,
) -> Result<Connection, HandshakeError> {
    socket.set_nodelay()?;
    socket.set_liveness(DEAD_TIME_MAX)?;
    let local = shared.transport.local().ok_or(HandshakeError::Closed)?;
    let socket = shared.transport.tls().accept(accepts, socket).await?;
    let has_certificate = socket.peer_certificate().is_some();
    let (mut tx, mut rx) = pipe::pipe(socket, shared.transport.pool().clone());
    let admit = |caller: Caller| ConnectionSlot::wait(&shared.connections, caller.member());
    let is_removed = |member| shared.host.is_removed(member);
    let (caller, slot) =
        handshake::answer(local, is_removed, admit, &mut rx.frames, &mut tx.frames).await?;
    match caller {
        Caller::Member { member, .. } => shared.transport.open(member, &mut tx, &mut rx),
        Caller::Joining => pipe::open(&mut tx, &mut rx, TrafficOf::default()),
    }
    Ok(Connection { caller, has_certificate, _slot: slot, tx, rx })
}

/// Number of connections of each member; members without connections are not listed.
#[derive(Default)]
struct Connections {
    of: Mutex<BTreeMap<MemberId, usize>>,
}

/// The slot of one accepted connection, released when dropped.
struct ConnectionSlot {
    connections: Arc<Connections>,
    member: MemberId,
}

impl ConnectionSlot {
    /// Waits briefly for a slot. A starting member finds many connections that their callers abandoned while it was down:
    /// they occupy slots until the member notices that they are closed.
    async fn wait(connections: &Arc<Connections>, member: MemberId) -> Option<ConnectionSlot> {
        for _ in 0..SLOT_ATTEMPTS_MAX {
            if let Some(slot) = ConnectionSlot::admit(connections, member) {
                return Some(slot);
            }
            sleep(SLOT_RETRY_PAUSE).await;
        }
        None
    }

    fn admit(connections: &Arc<Connections>, member: MemberId) -> Option<ConnectionSlot> {
        let mut of = connections.of.lock();
        let total: usize = of.values().sum();
        let count = of.get(&member).copied().unwrap_or(0);
        if total >= CONNECTIONS_MAX || count >= CONNECTIONS_PER_MEMBER_MAX {
            return None;
        }
        of.insert(member, count + 1);
        Some(ConnectionSlot { connections: connections.clone(), member })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut of = self.connections.of.lock();
        match of.get_mut(&self.member) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(of.remove(&self.member)),
        }
    }
}
