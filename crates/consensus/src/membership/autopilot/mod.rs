//! Changes of the members without an operator.
//!
//! | module | runs on | does |
//! |---|---|---|
//! | `joins` | any member; the leader decides | answers a joining member, removes the member that it replaces, and adds it |
//! | `maintenance` | the leader | promotes learners, and removes dead members |
//! | `spread` | the leader | swaps a voter for a spare in another zone or on another node |
//! | `scale_down` | the leader, and a member that stops | removes the members that an orchestrator no longer runs |
//! | `address` | every member | keeps its own peer URLs listed |
//! | `announcements` | every member | makes the cluster known where no member answers |
//! | `attempt` | the members of an automatic restore | asks the peers whether the restore can be completed |
//!
//! The joining member's side is `member::start::search`. Every decision is an ordinary change of the members, so it needs a quorum.
//! It is made from the current list, and nothing is left to finish for the next leader: a voter is removed in the same entry that
//! lists its successor as a voter.

mod address;
mod announcements;
mod attempt;
mod joins;
mod maintenance;
pub(crate) mod orchestrator;
mod scale_down;
mod spread;

use std::sync::{Arc, OnceLock};

use kvorum_policy::membership::tls_switch::Wait;
use parking_lot::Mutex;

use self::orchestrator::ScaleReader;
use super::Changes;
use crate::environment::Environment;
use crate::health::Health;
use crate::peers::Peers;
use crate::raft::RaftMember;
use crate::reads::Reads;

pub(crate) use self::announcements::KnownUrls;
pub use self::orchestrator::Orchestrator;

/// Gathers the facts for [`kvorum_policy::membership`], and carries its decisions out.
pub(crate) struct Pilot<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) peers: Arc<Peers<E::Transport>>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) changes: Arc<Changes<E>>,
    pub(crate) known_urls: Mutex<KnownUrls>,
    /// Set if an orchestrator runs this member.
    pub(crate) scale: OnceLock<ScaleReader>,
    /// The result of the last trial of TLS.
    pub(crate) tls_trial: Mutex<Wait>,
    /// Held from the checks of a leader's decision until it is applied.
    pub(crate) turn: tokio::sync::Mutex<()>,
}
