//! Transfers of the leadership: on request, and away from a disk that stalls or is full.

pub(crate) mod full_disk;
pub(crate) mod request;
pub(crate) mod stalled;
mod transfer;
pub(crate) mod unreachable;

pub(crate) use self::transfer::transfer;
