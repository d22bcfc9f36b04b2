//! Data of an etcd: converted by `kvorum migrate`, restored from its backups, or taken over when a member starts.
//!
//! The new member's files are written to `member.new` in its data directory and renamed to `member` once they are
//! complete, so an interrupted conversion is simply started again. The data of the etcd is only read.

mod followed;
mod import;
mod lock;
mod members;
mod migrate;
mod progress;
mod source;
#[cfg(test)]
mod tests;

pub(crate) use followed::convert_followed;
pub(crate) use import::{ImportError, refuse, take_over};
pub(crate) use migrate::{restore, run};
pub(crate) use source::is_database;

/// The directory of a member, in its data directory.
const MEMBER: &str = "member";
/// The new member's directory while it is written.
const NEW: &str = "member.new";
