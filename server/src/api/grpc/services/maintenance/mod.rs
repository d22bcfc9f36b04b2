//! The Maintenance service.

pub(crate) mod alarm;
pub(crate) mod defragment;
pub(crate) mod downgrade;
mod member;
pub(crate) mod snapshot;

pub(crate) use member::{compare, hash, hash_kv, move_leader, status};
