//! The etcd that a member passes requests on to.

use std::sync::Arc;

use kvorum_auth::AuthState;
use kvorum_client::{Client, Error, EtcdError};
use parking_lot::Mutex;

use super::accounts::{Accounts, AuthStatus};

/// The etcd, with its users and roles as they were read last.
pub(crate) struct Upstream {
    /// Calls as the migration's user, and does not wait for a connection.
    pub(crate) client: Client,
    /// The id of the etcd cluster.
    pub(crate) cluster: u64,
    auth_state: Mutex<Option<Arc<AuthState>>>,
    /// The status that `auth_state` belongs to. Locked while that is read.
    state: tokio::sync::Mutex<Option<AuthStatus>>,
}

impl Upstream {
    pub(crate) fn new(client: &Client, cluster: u64) -> Upstream {
        Upstream {
            client: client.failing_fast(),
            cluster,
            auth_state: Mutex::default(),
            state: Default::default(),
        }
    }

    /// The etcd's users and roles, without passwords. None before they were read.
    pub(crate) fn auth_state(&self) -> Option<Arc<AuthState>> {
        self.auth_state.lock().clone()
    }

    /// Reads the users and roles again.
    pub(crate) async fn refresh_auth_state(&self) -> Result<Arc<AuthState>, Error> {
        let mut known = self.state.lock().await;
        let reading = async {
            let state = AuthStatus::read(&self.client).await?;
            let is_known = state.revision.is_some() && *known == Some(state);
            let auth_state = match self.auth_state().filter(|_| is_known) {
                Some(auth_state) => auth_state,
                None if state.is_enabled => {
                    Arc::new(Accounts::read(&self.client).await?.auth_state())
                }
                None => Arc::default(),
            };
            Ok((Some(state), auth_state))
        };
        let (state, auth_state) = match reading.await {
            // The migration has no user that may ask. Callers with a token can continue.
            Err(Error::Etcd(
                EtcdError::UserEmpty | EtcdError::PermissionDenied | EtcdError::AuthFailed,
            )) => (None, Arc::new(AuthState::closed())),
            read => read?,
        };
        *known = state;
        *self.auth_state.lock() = Some(auth_state.clone());
        Ok(auth_state)
    }
}
