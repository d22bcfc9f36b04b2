//! The executable: its subcommands, and the process that runs a member. [`command`] is the entry point.
//!
//! It may use all other folders.

pub mod command;
mod dev;
mod drill;
pub mod etcdutl;
mod inspect;
mod obstacles;
mod process;
mod snapshot;
mod systemd;
mod wal;
#[cfg(feature = "backup")]
mod witness;
