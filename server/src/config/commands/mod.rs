//! The command line of `kvorum`: its subcommands, and the arguments of each.

pub(super) mod dev;
pub(super) mod downgrade_layout;
pub(super) mod follow;
pub(super) mod location;
pub(super) mod migrate;
pub(super) mod parse;
mod serve;
pub(super) mod snapshot;
pub(super) mod wal;
