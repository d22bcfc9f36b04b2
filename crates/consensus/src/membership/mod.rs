//! Changes of the members, and of the Raft configuration that follows them.

pub(crate) mod admission;
pub(crate) mod autopilot;
mod change;
mod config_diff;
pub(crate) mod configure;
pub(crate) mod discovery;
mod exclusion;
mod following;
pub(crate) mod reconfigure;
pub(crate) mod removal;
mod rules;

use std::ops::Deref;
use std::sync::Arc;

use crate::environment::Environment;
use crate::health::HealthContext;
use crate::reads::Reads;
use crate::storage::Transfers;
use crate::writes::Proposals;

pub use self::change::{MemberChange, MemberChangeError, Reconfiguration};
pub(crate) use self::configure::Configure;
pub(crate) use self::removal::RemovalMarker;

/// Shared state of the tasks that change the members.
pub(crate) struct ChangeContext<E: Environment> {
    pub(crate) health: Arc<HealthContext<E>>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) transfers: Transfers,
    pub(crate) configure: Configure,
    pub(crate) removal_marker: RemovalMarker,
}

impl<E: Environment> Deref for ChangeContext<E> {
    type Target = HealthContext<E>;

    fn deref(&self) -> &HealthContext<E> {
        &self.health
    }
}
