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
    rules: Mutex<Option<Arc<AuthState>>>,
    /// The state that `rules` belong to. Locked while they are read.
    state: tokio::sync::Mutex<Option<AuthStatus>>,
}

impl Upstream {
    pub(crate) fn new(client: &Client, cluster: u64) -> Upstream {
        Upstream {
            client: client.failing_fast(),
            cluster,
            rules: Mutex::default(),
            state: Default::default(),
        }
    }

    /// The etcd's users and roles, without passwords. None before they were read.
    pub(crate) fn rules(&self) -> Option<Arc<AuthState>> {
        self.rules.lock().clone()
    }

    /// Reads the users and roles again.
    pub(crate) async fn refresh_rules(&self) -> Result<Arc<AuthState>, Error> {
        let mut known = self.state.lock().await;
        let reading = async {
            let state = AuthStatus::read(&self.client).await?;
            let is_known = state.revision.is_some() && *known == Some(state);
            let rules = match self.rules().filter(|_| is_known) {
                Some(rules) => rules,
                None if state.is_enabled => Arc::new(Accounts::read(&self.client).await?.rules()),
                None => Arc::default(),
            };
            Ok((Some(state), rules))
        };
        let (state, rules) = match reading.await {
            // The migration has no user that may ask. Callers with a token can go on.
            Err(Error::Etcd(
                EtcdError::UserEmpty | EtcdError::PermissionDenied | EtcdError::AuthFailed,
            )) => (None, Arc::new(AuthState::closed())),
            read => read?,
        };
        *known = state;
        *self.rules.lock() = Some(rules.clone());
        Ok(rules)
    }
}
