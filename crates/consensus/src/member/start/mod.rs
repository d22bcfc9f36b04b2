//! The start of a member, from opening its log to spawning its tasks. Begin with `sequence`.

mod assembly;
mod force_new_cluster;
mod raft_setup;
mod rebuild;
mod replay;
mod sequence;
mod startup_workers;
mod workers;

pub(crate) use self::sequence::start;
