//! The components of one running member.

use std::sync::Arc;
use std::time::Duration;

use super::peer_service::PeerService;
use crate::elections::Elections;
use crate::environment::{Environment, FatalError, Notifier};
use crate::health::Health;
use crate::leases::Leases;
use crate::membership::Changes;
use crate::membership::autopilot::Pilot;
use crate::raft::RaftMember;
use crate::reads::{ReadIndex, Reads};
use crate::snapshots::Snapshots;
use crate::storage::{Backups, Budget, Repairs};
use crate::writes::{Proposals, Writer};

/// The time limit for Raft's shutdown. Raft waits for a vote that is being made durable, and for nothing
/// else.
const RAFT_END_TIME_MAX: Duration = Duration::from_secs(5);

/// The components that the public handle calls. No task holds this, but the one that shuts the member down.
pub(crate) struct Components<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) writer: Arc<Writer<E>>,
    pub(crate) read_index: Arc<ReadIndex<E>>,
    pub(crate) elections: Arc<Elections<E>>,
    pub(crate) leases: Arc<Leases<E>>,
    pub(crate) snapshots: Arc<Snapshots<E>>,
    pub(crate) changes: Arc<Changes<E>>,
    pub(crate) pilot: Arc<Pilot<E>>,
    pub(crate) backups: Backups,
    pub(crate) repairs: Repairs,
    pub(crate) notifiers: Notifiers,
}

impl<E: Environment> Components<E> {
    /// The service for the connections of peers. It has no state of its own.
    pub(crate) fn peer_service(&self) -> Arc<PeerService<E>> {
        Arc::new(PeerService {
            raft: self.raft.clone(),
            health: self.health.clone(),
            peers: self.raft.peers.clone(),
            writer: self.writer.clone(),
            read_index: self.read_index.clone(),
            elections: self.elections.clone(),
            leases: self.leases.clone(),
            snapshots: self.snapshots.clone(),
            changes: self.changes.clone(),
        })
    }

    /// Stops Raft, the connections and the workers.
    pub(crate) async fn shut_down(&self) {
        self.raft.stop.stop();
        match E::timeout(RAFT_END_TIME_MAX, self.raft.openraft.shutdown()).await {
            Ok(Ok(())) if self.raft.failure().is_some() => {}
            // Any end but a panic leaves its reason in the metrics. A panic is fatal even during a shutdown.
            Ok(Ok(())) => self.raft.stop.fail(FatalError::Raft("it panicked".to_owned())),
            Ok(Err(error)) => {
                tracing::warn!(%error, "Raft failed while it stopped: the shutdown continues");
            }
            // Raft waits for a vote to become durable. No other part of the member depends on it any more.
            Err(_) => tracing::warn!(
                "Raft still waits for the disk: the shutdown continues without it; check the disk"
            ),
        }
        self.raft.peers.close();
        self.raft.stop.stop_workers();
        self.notifiers.notify_all();
    }
}

/// The notifiers that wake the workers.
#[derive(Clone, Default)]
pub(crate) struct Notifiers {
    pub(super) writer: Notifier,
    pub(super) reader: Notifier,
    pub(super) applier: Notifier,
    pub(super) maintainer: Notifier,
    pub(super) checkpointer: Notifier,
    pub(super) lease_deadlines: Notifier,
}

impl Notifiers {
    pub(super) fn notify_all(&self) {
        let Notifiers { writer, reader, applier, maintainer, checkpointer, lease_deadlines } = self;
        for notifier in [writer, reader, applier, maintainer, checkpointer, lease_deadlines] {
            notifier.notify();
        }
    }
}
