//! openraft's storage and network, on top of the write-ahead log, the state and the connections.

mod commit_hold;
mod log;
mod network;
mod state_machine;
#[cfg(test)]
mod storage_suite;
mod voters;

pub(crate) use self::log::{AppliedIndex, LogStore, PurgeLimit, entry_from_log};
pub(crate) use self::network::{Network, NetworkFactory};
pub(crate) use self::state_machine::{StateMachine, snapshot_meta};
pub(crate) use self::voters::{Report, Voters};
