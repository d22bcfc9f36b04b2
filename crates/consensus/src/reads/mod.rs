//! Linearizable reads, and the wait for the cluster after a start.

mod catch_up;
mod queue;
pub(crate) mod repair;
mod rounds;

use std::sync::{Arc, OnceLock};

use kvorum_types::Position;
use tokio::sync::watch;

use crate::environment::Environment;
use crate::raft::RaftMember;
use crate::storage::Budget;

pub(crate) use self::queue::Reads;

/// How recent a member's state is known to be.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Freshness {
    /// The state has every write that was acknowledged before the call.
    Linearizable,
    /// No quorum has answered, so the state may lack acknowledged writes.
    MayBeStale,
}

/// Confirms the index that linearizable reads wait for, and that a starting member catches up with.
pub(crate) struct ReadIndex<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) reads: Arc<Reads>,
    /// The result of the first successful round. It covers all that was committed before this member's start.
    pub(crate) first_confirmed: OnceLock<Position>,
    /// True once this member has caught up since its start. Never goes back to false.
    pub(crate) caught_up: watch::Sender<bool>,
}
