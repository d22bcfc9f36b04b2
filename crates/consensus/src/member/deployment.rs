//! The calls by which a member learns where it runs, and who starts and stops it.

use std::sync::atomic::Ordering;

use kvorum_policy::membership::placement::Placement;

use super::handle::Member;
use crate::environment::Environment;
use crate::membership::autopilot::Orchestrator;

impl<E: Environment> Member<E> {
    /// Names this member's zone and node, for the doctor and for the choice of spares.
    pub fn set_placement(&self, placement: Placement) {
        self.inner.health.deployments.own.lock().placement = placement;
    }

    /// Promises that this member is started again after its removal. Only then may the autopilot remove it while it is healthy.
    pub fn set_restarts_after_removal(&self) {
        self.inner.health.deployments.restarts_after_removal.store(true, Ordering::Relaxed);
    }

    /// Lets the autopilot follow an orchestrator's number of replicas. To be called once, on the runtime the member was
    /// started on.
    pub fn set_orchestrator(&self, orchestrator: Box<dyn Orchestrator>) {
        self.inner.pilot.set_orchestrator(orchestrator);
    }

    /// True while this member belongs to an automatic restore that may still be aborted. The host must then let no client
    /// in, and upload nothing.
    pub fn is_restoring(&self) -> bool {
        self.inner.raft.is_in_attempt()
    }

    /// The state and what the restore waits for, while [`Member::is_restoring`].
    pub fn restore_wait(&self) -> Option<String> {
        self.is_restoring().then(|| {
            let wait = self.inner.raft.attempt.wait.lock();
            let reason = wait.as_deref().unwrap_or("the restored cluster does not serve yet");
            format!("state restoring: {reason}")
        })
    }

    /// Reports false if this member cannot reach its backup location, and true if it can although the backups are behind. A
    /// leader that cannot hands over to a follower that can.
    pub fn set_can_upload(&self, can_upload: Option<bool>) {
        *self.inner.health.candidacies.can_upload.lock() = can_upload;
    }

    /// The reason why this member is not ready while it switches to TLS, with the next step.
    pub fn tls_wait(&self) -> Option<String> {
        self.inner.pilot.tls_wait().map(|wait| wait.to_string())
    }

    /// Waits for this member's removal if its orchestrator will not start it again; it then exits with
    /// [`FatalError::Removed`](crate::FatalError::Removed). To be called before a shutdown, on the runtime the member was
    /// started on.
    pub async fn leave_if_surplus(&self) {
        self.inner.raft.or_stopped(self.inner.pilot.await_release()).await;
    }
}
