//! The start of a member, from its directory to its running tasks. Begin with `identity`, and then read `sequence`.

mod assembly;
mod force;
mod host;
mod identity;
mod lobby;
mod open;
mod raft_setup;
mod rebuild;
mod replay;
mod search;
mod sequence;
mod startup_workers;
mod workers;

pub use self::host::{BackupWait, Host, Identity, NotStarted, StartSettings};
pub use self::identity::start_member;
pub use self::lobby::Lobby;
pub(crate) use self::sequence::start;
