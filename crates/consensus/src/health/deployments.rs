//! Where each member runs, and what its operator or orchestrator wants of it. Members tell each other in their probe replies.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_policy::membership::placement::Placement;
use kvorum_proto::peer::{ProbeReply, WitnessState};
use kvorum_types::MemberId;
use parking_lot::Mutex;

use super::Health;
use crate::environment::Environment;

/// One member's report.
#[derive(Clone, Default)]
pub(crate) struct Deployment {
    pub(crate) placement: Placement,
    /// The number of voters that it wants. None without autopilot.
    pub(crate) voters_desired: Option<usize>,
    /// True once its orchestrator has told it to stop.
    pub(crate) is_stopping: bool,
    /// Another member's report that it would rejoin by itself after its removal.
    pub(crate) can_rejoin: bool,
    /// Another member's view of the witness.
    pub(super) witness: Option<WitnessState>,
}

/// This member's report, and the last one of each other member.
pub(crate) struct Deployments {
    pub(crate) own: Mutex<Deployment>,
    /// True if this member's program starts it again after its removal.
    pub(crate) restarts_after_removal: AtomicBool,
    /// A member at a listed URL, if all running ones have accepted this member's token and secret in the last trial.
    pub(crate) join_accepted_by: Mutex<Option<MemberId>>,
    reported: Mutex<BTreeMap<MemberId, Deployment>>,
}

impl Deployments {
    pub(crate) fn new(voters_desired: Option<usize>) -> Deployments {
        let own = Deployment { voters_desired, ..Deployment::default() };
        Deployments {
            own: Mutex::new(own),
            restarts_after_removal: AtomicBool::new(false),
            join_accepted_by: Mutex::default(),
            reported: Mutex::default(),
        }
    }

    /// A reply that has only this member's report.
    pub(super) fn own_reply(&self) -> ProbeReply {
        let Deployment { placement, voters_desired, is_stopping, .. } = self.own.lock().clone();
        ProbeReply {
            zone: placement.zone,
            node: placement.node,
            voters_desired: u32::try_from(voters_desired.unwrap_or(0)).unwrap_or(u32::MAX),
            is_stopping,
            ..ProbeReply::default()
        }
    }

    pub(super) fn record(&self, id: MemberId, reply: &ProbeReply) {
        let deployment = Deployment {
            placement: Placement { zone: reply.zone.clone(), node: reply.node.clone() },
            voters_desired: Some(reply.voters_desired as usize).filter(|count| *count > 0),
            is_stopping: reply.is_stopping,
            can_rejoin: reply.can_rejoin,
            witness: reply.witness.clone(),
        };
        self.reported.lock().insert(id, deployment);
    }

    /// Forgets all other members but these.
    pub(super) fn retain(&self, ids: &[MemberId]) {
        self.reported.lock().retain(|id, _| ids.contains(id));
    }
}

impl<E: Environment> Health<E> {
    /// True if this member would rejoin by itself after its removal: it is started again, and a running member accepts its request.
    pub(crate) fn can_rejoin(&self) -> bool {
        let accepted_by = *self.deployments.join_accepted_by.lock();
        self.deployments.restarts_after_removal.load(Ordering::Relaxed)
            && accepted_by.is_some_and(|peer| self.peer_health.is_reachable(peer))
    }

    /// The report of this member or of another.
    pub(crate) fn deployment_of(&self, id: MemberId) -> Deployment {
        match self.raft.is_me(id) {
            true => self.deployments.own.lock().clone(),
            false => self.deployments.reported.lock().get(&id).cloned().unwrap_or_default(),
        }
    }
}
