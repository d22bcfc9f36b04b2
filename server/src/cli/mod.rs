//! The executable: its subcommands, and the process that runs a member. [`command`] is the entry point.
//!
//! Each subcommand has a module with its arguments, which clap parses, and its action. A doc comment on an argument is its help. The
//! flags of a member follow Go's syntax instead, as etcd's do, so `config` parses them.
//!
//! It may use all other folders.

mod access;
mod argument_error;
pub mod command;
mod dev;
pub mod etcdutl;
mod forget;
mod inspect;
#[cfg(feature = "backup")]
mod location;
mod migrate;
mod new_member;
mod obstacles;
mod process;
mod replace_etcd;
mod serve;
mod snapshot;
mod switch;
mod systemd;
#[cfg(test)]
mod testing;
mod wal;
#[cfg(feature = "backup")]
mod witness;
