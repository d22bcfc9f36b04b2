//! Transfers of the leadership: from a lost leader, on request, by priority, and away from a leader with a fault.

pub(crate) mod automatic;
pub(crate) mod failover;
mod policy;
pub(crate) mod request;
pub(crate) mod transfer;

pub(crate) use self::transfer::transfer;
