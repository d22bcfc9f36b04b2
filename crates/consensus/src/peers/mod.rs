//! The connections to the other members.

mod addresses;
mod calls;
mod connections;
mod dialer;
mod levels;
mod refusals;

pub(crate) use self::addresses::Addresses;
pub(crate) use self::calls::CallError;
pub(crate) use self::connections::{Peer, Peers};
