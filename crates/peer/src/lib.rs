//! Internal to kvorum: connections between members, over TCP or Unix sockets, and the consensus member that runs on them.
//!
//! This crate must never know clients, or interpret the messages that it carries.
//!
//! A connection belongs to one channel and carries frames in both directions (`frame`). Before the first message both
//! sides identify themselves (`handshake`). A joining member may only ask for the member list (`discovery`), or for
//! an id (`join`); meanwhile its own port is a `lobby`. `https`
//! URLs put TLS below all of that (`tls`). [`PeerTransport`] opens connections, trying several addresses in parallel
//! (`attempts`), and [`Acceptor`] accepts them. All of this runs on the core runtime. [`CoreMember`] is
//! the member that sends and answers the messages.
//!
//! | resource | limit | at the limit |
//! |---|---|---|
//! | connecting to one address | `StepLimits` | an error, unless another address answered |
//! | a handshake | `StepLimits`, `HANDSHAKE_BYTES_MAX` | closed |
//! | lookups of the names in a certificate | `LOOKUP_TIME_MAX`, `LOOKUPS_MAX` at once | refused with a warning |
//! | progress within a frame | `STALL_TIME_MAX` | closed |
//! | a dead connection | `DEAD_TIME_MAX`, by the kernel's probes | closed |
//! | accepted connections | `CONNECTIONS_MAX`, `CONNECTIONS_PER_MEMBER_MAX` of one member | refused with a reason |
//! | handshakes in progress | `HANDSHAKES_MAX` | the oldest one is closed |

use std::time::Duration;

// The unit tests need no member, and would compile Raft once more.
#[cfg(not(test))]
mod member;

mod accept;
mod address;
mod attempts;
mod dial;
mod discovery;
mod frame;
mod handshake;
mod hash;
mod host;
mod join;
mod lobby;
mod pipe;
mod step_limits;
mod tls;
mod transport;

pub mod clock;
mod platform;
pub mod socket;
mod traffic;
pub mod url;

#[doc(hidden)]
pub mod fuzz;

pub use accept::Acceptor;
pub use discovery::DiscoveryClient;
pub use hash::{answer_hash, ask_hash, ask_report};
pub use host::Host;
pub use join::JoinCredentials;
pub use lobby::LobbyPort;
#[cfg(not(test))]
pub use member::{CoreMember, serve, start};
pub use pipe::{PeerCuts, PeerRx, PeerTx};
pub use tls::PeerTls;
pub use traffic::{PEERS_MAX, Traffic};
pub use transport::PeerTransport;

/// Time after which the kernel reports a dead connection.
const DEAD_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum number of accepted connections, over all members.
const CONNECTIONS_MAX: usize = 512;

/// Maximum number of accepted connections from one member: its channels, and remains of connections that it has abandoned.
const CONNECTIONS_PER_MEMBER_MAX: usize = 32;

/// Maximum number of accepted connections whose handshake is not finished.
const HANDSHAKES_MAX: usize = 256;

#[cfg(test)]
mod tests;
