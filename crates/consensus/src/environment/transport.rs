//! The network interface of a member: pipes to its peers, and messages on them.
//!
//! A transport knows addresses, connections and handshakes; it does not know what a message means. A pipe exists only
//! after a handshake in both directions: each end then knows the cluster, member, incarnation and channel of the other.

use std::future::Future;
use std::io;

use bytes::Bytes;
use kvorum_policy::membership::tls_switch::TlsMode;
use kvorum_proto::peer;
use kvorum_types::{Incarnation, MemberId};

/// The longest message a pipe must carry. A connection that announces a longer one is closed.
///
/// An entry that holds one request as large as a client may send must fit, with space for its framing.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The purpose of a connection. Each channel has a connection of its own, so that a snapshot never delays a heartbeat, nor
/// a client's write a vote.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Channel {
    /// Log entries from the leader, and their acknowledgements.
    Append,
    /// Votes, heartbeats, leadership transfers and probes: small and urgent.
    Control,
    /// Writes and read barriers from a follower to the leader.
    Forward,
    /// Snapshots: large and not urgent.
    Snapshot,
    /// Requests for hashes of the store's history, which are answered outside of this crate.
    Hash,
}

impl Channel {
    /// The channel as handshakes and messages name it.
    pub fn to_wire(self) -> peer::Channel {
        match self {
            Channel::Append => peer::Channel::Append,
            Channel::Control => peer::Channel::Control,
            Channel::Forward => peer::Channel::Forward,
            Channel::Snapshot => peer::Channel::Snapshot,
            Channel::Hash => peer::Channel::Hash,
        }
    }

    /// The channel that a peer has named; none if it is not one between members.
    pub fn from_wire(channel: peer::Channel) -> Option<Channel> {
        match channel {
            peer::Channel::Unspecified | peer::Channel::Discovery => None,
            peer::Channel::Append => Some(Channel::Append),
            peer::Channel::Control => Some(Channel::Control),
            peer::Channel::Forward => Some(Channel::Forward),
            peer::Channel::Snapshot => Some(Channel::Snapshot),
            peer::Channel::Hash => Some(Channel::Hash),
        }
    }
}

/// The error inside a transport's `io::Error` when a peer refuses this member because it was removed from the cluster.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the member has been permanently removed from the cluster")]
pub struct Removed;

impl Removed {
    /// True if a transport's error contains a [`Removed`].
    pub fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Removed>())
    }
}

/// The error inside a refused connection, if the callee belongs to another cluster.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct OtherCluster(pub String);

impl OtherCluster {
    pub(crate) fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<OtherCluster>())
    }
}

/// Opens pipes to other members.
pub trait Transport: Send + Sync + 'static {
    /// The sending half of a pipe.
    type Tx: PipeTx;
    /// The receiving half of a pipe.
    type Rx: PipeRx;

    /// Called once, before the first `connect`, with the run of this member that handshakes have to name.
    fn opened(&self, incarnation: Incarnation) {
        let _ = incarnation;
    }

    /// The use of TLS between this member and its peers.
    fn tls_mode(&self) -> TlsMode {
        TlsMode::Allowed
    }

    /// Calls `url` with TLS, and returns the reason if a certificate is refused. A port that is closed or plain gives none. With
    /// `is_own` only the callee's certificate is checked, since a member's call to itself comes from an unusual address.
    fn find_tls_fault(
        &self,
        _url: &str,
        _is_own: bool,
    ) -> impl Future<Output = Option<String>> + Send {
        async { None }
    }

    /// Connects to `to` at one of `peer_urls`, which may have changed since the last call, and finishes the handshake.
    /// `to` is this member's own id when it looks for another run of itself.
    ///
    /// Connecting takes several round trips, so it has no deadline as a whole. The transport limits each step, and allows an
    /// election timeout for each round trip.
    fn connect(
        &self,
        to: MemberId,
        peer_urls: &[String],
        channel: Channel,
    ) -> impl Future<Output = io::Result<(Self::Tx, Self::Rx)>> + Send;

    /// Asks whoever is at `url` for the members of its cluster, without naming a cluster. The transport limits the time.
    fn discover(&self, _url: &str) -> impl Future<Output = io::Result<peer::DiscoverReply>> + Send {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }

    /// Sends the announcement of a member with autopilot to whoever is at `url`, as a request to join. The caller bounds
    /// the time by dropping the future.
    fn announce(
        &self,
        _url: &str,
        _announcement: peer::JoiningMember,
    ) -> impl Future<Output = io::Result<peer::JoinReply>> + Send {
        async { Err(io::ErrorKind::Unsupported.into()) }
    }
}

/// The sending half of a pipe.
pub trait PipeTx: Send + 'static {
    /// Sends one message, the `parts` one after the other, without delay. After an error, or when the future is dropped
    /// unfinished, nothing more is sent on this pipe.
    fn send(&mut self, parts: &[Bytes]) -> impl Future<Output = io::Result<()>> + Send;
}

/// The receiving half of a pipe.
pub trait PipeRx: Send + 'static {
    /// The next whole message, at most [`MESSAGE_BYTES_MAX`] long; `None` if the peer closed the pipe after the last
    /// message. After an error, or when the future is dropped unfinished, nothing more is received from this pipe.
    fn receive(&mut self) -> impl Future<Output = io::Result<Option<Bytes>>> + Send;

    /// Like [`PipeRx::receive`]. While the message arrives in parts, `on_part` is called with the number of bytes so far.
    fn receive_with_progress(
        &mut self,
        _on_part: impl FnMut(usize) + Send,
    ) -> impl Future<Output = io::Result<Option<Bytes>>> + Send {
        self.receive()
    }
}
