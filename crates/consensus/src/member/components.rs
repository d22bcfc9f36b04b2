//! The parts of one running member, for the code that connects them.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::environment::{Environment, FatalError};
use crate::health::HealthContext;
use crate::leases::LeaseContext;
use crate::membership::ChangeContext;
use crate::membership::autopilot::PilotContext;
use crate::reads::ReadContext;
use crate::snapshots::SnapshotContext;
use crate::storage::{Backups, Repairs};
use crate::writes::WriteContext;

/// The time limit for the engine's shutdown. The engine waits for a vote that is being made durable, and for nothing
/// else.
const ENGINE_END_TIME_MAX: Duration = Duration::from_secs(5);

/// The contexts of all parts of one running member.
pub(crate) struct Shared<E: Environment> {
    pub(crate) health: Arc<HealthContext<E>>,
    pub(crate) reading: Arc<ReadContext<E>>,
    pub(crate) writing: Arc<WriteContext<E>>,
    pub(crate) leasing: Arc<LeaseContext<E>>,
    pub(crate) changes: Arc<ChangeContext<E>>,
    pub(crate) piloting: Arc<PilotContext<E>>,
    pub(crate) snapshots: Arc<SnapshotContext<E>>,
    pub(crate) backups: Backups,
    pub(crate) repairs: Repairs,
    /// Wakes every worker.
    pub(crate) ring_all: Box<dyn Fn() + Send + Sync>,
}

impl<E: Environment> Deref for Shared<E> {
    type Target = HealthContext<E>;

    fn deref(&self) -> &HealthContext<E> {
        &self.health
    }
}

impl<E: Environment> Shared<E> {
    /// Stops the engine, the connections and the workers.
    pub(crate) async fn shut_down(&self) {
        self.stop.stop();
        match E::timeout(ENGINE_END_TIME_MAX, self.engine.shutdown()).await {
            Ok(Ok(())) => self.note_engines_end(),
            Ok(Err(error)) => {
                tracing::warn!(%error, "Raft failed while it stopped: the shutdown continues");
            }
            // The engine waits for a vote to become durable. No other part of the member depends on it any more.
            Err(_) => tracing::warn!(
                "Raft still waits for the disk: the shutdown continues without it; check the disk"
            ),
        }
        self.peers.close().await;
        self.stop.stop_workers();
        (self.ring_all)();
    }

    /// Records a panic of the engine. An engine that ended otherwise has a reason in its state. A panic is a fatal
    /// error even during a shutdown.
    fn note_engines_end(&self) {
        if self.view.failure().is_none() {
            self.stop.fail(FatalError::Engine("it panicked".to_owned()));
        }
    }
}
