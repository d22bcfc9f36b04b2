//! Linearizable reads, and the wait for the cluster after a start.

pub(crate) mod catch_up;
mod queue;
pub(crate) mod repair;
pub(crate) mod rounds;

use std::ops::Deref;
use std::sync::Arc;

use crate::environment::Environment;
use crate::health::HealthContext;

pub(crate) use self::catch_up::CatchUp;
pub(crate) use self::queue::Reads;

/// Shared state of the tasks that confirm linearizable reads.
pub(crate) struct ReadContext<E: Environment> {
    pub(crate) health: Arc<HealthContext<E>>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) catch_up: CatchUp,
}

impl<E: Environment> Deref for ReadContext<E> {
    type Target = HealthContext<E>;

    fn deref(&self) -> &HealthContext<E> {
        &self.health
    }
}
