//! Installing the snapshots of other members, and purging the log behind checkpoints.

mod erase;
mod install;
pub(crate) mod replace;
pub(crate) mod retention;

use std::sync::Arc;

use tokio::sync::RwLock;

use crate::environment::Environment;
use crate::peers::PeerList;
use crate::raft::RaftMember;
use crate::storage::{ApplierHandle, Budget, IncomingSlot, Schedule, Transfers};

pub(crate) use self::retention::Retention;

type SaveMembers = dyn Fn(&PeerList) -> std::io::Result<()> + Send + Sync;

/// Transfers and installs snapshots, and purges the log.
pub(crate) struct Snapshots<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) applier: ApplierHandle,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) retention: Retention,
    pub(crate) transfers: Transfers,
    /// Saves the members before the state is deleted, so that this member knows whom to ask after a restart. Blocks.
    pub(crate) save_members: Arc<SaveMembers>,
    /// Read-locked by every append on its way into Raft, and write-locked while a snapshot is installed: see
    /// `install`.
    pub(crate) feed: Arc<RwLock<()>>,
    /// The received part of an interrupted snapshot transfer, and the right to receive a snapshot.
    pub(crate) incoming: IncomingSlot,
}
