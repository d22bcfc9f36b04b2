//! Transfers of the leadership: from a lost leader, on request, by priority, and away from a disk that is slow, stalls or is full.

pub(crate) mod failover;
pub(crate) mod full_disk;
pub(crate) mod preferred;
pub(crate) mod request;
pub(crate) mod stalled;
mod transfer;
pub(crate) mod unreachable;

pub(crate) use self::transfer::transfer;
