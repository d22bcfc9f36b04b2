//! The network side of a member: sockets, certificates, and the connections of clients. It knows no request.
//!
//! It may use `limits` and `config`.

pub(crate) mod busy_poll;
pub(crate) mod caller;
pub(crate) mod certificates;
pub(crate) mod error;
pub(crate) mod listen;
pub(crate) mod sockets;
