//! The whole state at one log position, for a backup.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_lease::LeaseView;
use kvorum_mvcc::View;
use kvorum_types::{ClusterId, MemberId, Position};

use crate::leadership::Leadership;
use crate::quota::Quotas;
use crate::state::{RestoredFrom, State, StateError};

/// The whole state at one position, kept readable while it is written to a backup.
#[derive(Clone)]
pub struct Pin {
    pub(crate) view: View,
    pub(crate) position: Position,
    pub(crate) state: Bytes,
    pub(crate) leases: LeaseView,
    pub(crate) auth: Arc<AuthState>,
}

impl Pin {
    /// The last log entry included in the pinned state.
    pub fn position(&self) -> Position {
        self.position
    }

    /// The keys and their history. No segment is rewritten while this view exists.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The leases.
    pub fn leases(&self) -> &LeaseView {
        &self.leases
    }

    /// The users and roles.
    pub fn auth(&self) -> &Arc<AuthState> {
        &self.auth
    }

    /// The ids of the members that have a vote.
    pub fn voters(&self) -> Result<Vec<MemberId>, StateError> {
        let state = State::decode(&self.state)?;
        let voters = state.members.current.iter().filter(|member| !member.is_learner);
        Ok(voters.map(|member| member.id).collect())
    }

    /// The quotas by prefix.
    pub fn quotas(&self) -> Quotas {
        State::decode(&self.state).map(|state| state.quotas).unwrap_or_default()
    }

    /// The number that tells this cluster from others with the same id.
    pub fn history(&self) -> u64 {
        State::decode(&self.state).map_or(0, |state| state.history)
    }

    /// The last leaderships up to this state, oldest first.
    pub fn leaderships(&self) -> Arc<Vec<Leadership>> {
        State::decode(&self.state).map(|state| state.leaderships.0).unwrap_or_default()
    }

    /// The histories that this one continues by a restore or a force, its parent first. `own` is the id of this cluster.
    pub fn ancestors(&self, own: ClusterId) -> Vec<RestoredFrom> {
        State::decode(&self.state).map(|state| state.ancestors(own)).unwrap_or_default()
    }

    /// The state from which the cluster was restored.
    pub fn restored_from(&self) -> Option<RestoredFrom> {
        State::decode(&self.state).ok()?.restored_from
    }
}
