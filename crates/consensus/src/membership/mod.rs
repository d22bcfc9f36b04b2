//! Changes of the members, and of the Raft configuration that follows them.

pub(crate) mod autopilot;
mod change;
mod configure;
mod discovery;
mod following;
pub(crate) mod reconfigure;
pub(crate) mod witness;

use std::sync::Arc;

use self::witness::WitnessTasks;
use crate::elections::Elections;
use crate::environment::Environment;
use crate::health::Health;
use crate::raft::RaftMember;
use crate::reads::Reads;
use crate::writes::{Proposals, Writer};

pub use self::change::{MemberChange, MemberChangeError, Reconfiguration};
pub(crate) use self::configure::Configure;

/// Changes the members, and makes the Raft configuration follow.
pub(crate) struct Changes<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) writer: Arc<Writer<E>>,
    pub(crate) elections: Arc<Elections<E>>,
    pub(crate) witness: Arc<WitnessTasks<E>>,
    pub(crate) configure: Arc<Configure>,
}
