//! Installing the snapshots of other members, and purging the log behind checkpoints.

pub(crate) mod erase;
mod install;
pub(crate) mod last_members;
pub(crate) mod replace;
pub(crate) mod retention;

use std::ops::Deref;
use std::sync::Arc;

use tokio::sync::RwLock;

use self::last_members::LastMembers;
use crate::environment::Environment;
use crate::raft::RaftMember;
use crate::storage::{ApplierHandle, IncomingSlot, Schedule, Transfers};

pub(crate) use self::install::serve_snapshots;
pub(crate) use self::retention::Retention;

/// Shared state of the tasks that transfer snapshots and purge the log.
pub(crate) struct SnapshotContext<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) applier: ApplierHandle,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) retention: Retention,
    pub(crate) transfers: Transfers,
    pub(crate) last_members: LastMembers,
    /// Read-locked by every append on its way into the engine, and write-locked while a snapshot is installed: see
    /// `install`.
    pub(crate) feed: Arc<RwLock<()>>,
    /// The received part of an interrupted snapshot transfer, and the right to receive a snapshot.
    pub(crate) incoming: IncomingSlot,
}

impl<E: Environment> Deref for SnapshotContext<E> {
    type Target = RaftMember<E>;

    fn deref(&self) -> &RaftMember<E> {
        &self.raft
    }
}
