//! Clients' write requests, from their arrival to the log.

mod append;
mod cluster_version;
mod proposals;
mod proposer;
mod space;

use std::sync::Arc;

use crate::environment::Environment;
use crate::health::Health;
use crate::raft::RaftMember;
use crate::reads::Reads;
use crate::storage::Budget;

pub(crate) use self::cluster_version::is_in_new_cluster;
pub use self::proposals::{
    BatchName, ForwardCheck, MilestoneRecorder, Milestones, RefusedCommands, Sender, encode_entry,
};
pub(crate) use self::proposals::{Proposals, complete};

/// Admits writes, and takes them to the log: this member's or the leader's.
pub(crate) struct Writer<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) reads: Arc<Reads>,
    /// The answer of [`is_in_new_cluster`] at the start of this run.
    pub(crate) is_in_new_cluster: bool,
}
