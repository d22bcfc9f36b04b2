//! Clients' write requests, from their arrival to the log.

pub(crate) mod append;
pub(crate) mod cluster_version;
mod milestones;
mod proposals;
pub(crate) mod proposer;
mod senders;
pub(crate) mod space;
mod ticket;
mod time_marks;

use std::ops::Deref;
use std::sync::Arc;

use crate::environment::Environment;
use crate::health::HealthContext;

pub use self::milestones::{MilestoneRecorder, Milestones};
pub(crate) use self::proposals::Proposals;
pub use self::proposals::{BatchName, ForwardCheck, RefusedCommands, Sender, encode_entry};
pub(crate) use self::senders::{AppendRefusal, Forwarded};

/// Shared state of the tasks that handle clients' writes.
pub(crate) struct WriteContext<E: Environment> {
    pub(crate) health: Arc<HealthContext<E>>,
    pub(crate) proposals: Arc<Proposals>,
}

impl<E: Environment> Deref for WriteContext<E> {
    type Target = HealthContext<E>;

    fn deref(&self) -> &HealthContext<E> {
        &self.health
    }
}
