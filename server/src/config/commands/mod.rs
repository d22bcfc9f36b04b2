//! The command line of `kvorum`: its subcommands, and the arguments of each.

pub(super) mod dev;
pub(super) mod follow;
pub(super) mod inspect;
pub(super) mod migrate;
pub(super) mod parse;
pub(super) mod replace_etcd;
mod serve;
pub(super) mod service;
pub(super) mod snapshot;
pub(super) mod wal;
pub(super) mod witness;
