//! Users and roles as far as etcd's API shows them: everything but passwords.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_auth::{Access, AuthState, Parts, Permission, ROOT, UserPart};
use kvorum_client::{Client, Error, EtcdError};
use tonic::Code;

use super::requests::revision_request;

/// The state of authentication in a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct AuthStatus {
    pub(crate) is_enabled: bool,
    /// The revision of users and roles. etcd 3.4 does not tell it. Enabling authentication does not raise it.
    pub(crate) revision: Option<u64>,
}

/// The users and roles of a cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Accounts {
    pub(crate) state: AuthStatus,
    /// The roles of each user.
    pub(crate) users: BTreeMap<String, BTreeSet<String>>,
    /// The permissions of each role. The role `root` has none: it may do everything, and versions show that differently.
    roles: BTreeMap<String, BTreeSet<Grant>>,
}

/// The key, the end of the range, and the number of the access.
type Grant = (Bytes, Bytes, i32);

impl AuthStatus {
    pub(crate) async fn read(client: &Client) -> Result<AuthStatus, Error> {
        match client.auth_status().await {
            Ok(status) => {
                Ok(AuthStatus { is_enabled: status.enabled, revision: Some(status.auth_revision) })
            }
            Err(error) if error.code() == Code::Unimplemented => {
                let is_enabled =
                    match client.on_behalf_of(None)?.range(revision_request(true)).await {
                        Ok(_) => false,
                        Err(Error::Etcd(EtcdError::UserEmpty)) => true,
                        Err(error) => return Err(error),
                    };
                Ok(AuthStatus { is_enabled, revision: None })
            }
            Err(error) => Err(error),
        }
    }
}

impl Accounts {
    /// Reads them from a cluster, as a user with the role `root`.
    pub(crate) async fn read(client: &Client) -> Result<Accounts, Error> {
        let state = AuthStatus::read(client).await?;
        let mut users = BTreeMap::new();
        let mut roles = BTreeMap::new();
        for name in client.user_list().await?.users {
            match client.user_get(&name).await {
                Ok(user) => drop(users.insert(name, user.roles.into_iter().collect())),
                Err(Error::Etcd(EtcdError::UserNotFound)) => {}
                Err(error) => return Err(error),
            }
        }
        for name in client.role_list().await?.roles {
            let permissions = match client.role_get(&name).await {
                Ok(role) => role.perm.into_iter().filter(|_| name != ROOT),
                Err(Error::Etcd(EtcdError::RoleNotFound)) => continue,
                Err(error) => return Err(error),
            };
            let grants = permissions.map(|it| (it.key, it.range_end, it.perm_type)).collect();
            roles.insert(name, grants);
        }
        Ok(Accounts { state, users, roles })
    }

    pub(crate) fn of(auth_state: &AuthState) -> Accounts {
        let users = auth_state.users().map(|(name, user)| {
            (name.to_owned(), user.roles().iter().map(ToString::to_string).collect())
        });
        let roles = auth_state.roles().map(|(name, permissions)| {
            let permissions = permissions.iter().filter(|_| name != ROOT);
            let grant =
                |it: &Permission| (it.key.clone(), it.range_end.clone(), it.access.number());
            (name.to_owned(), permissions.map(grant).collect())
        });
        let state = AuthStatus {
            is_enabled: auth_state.is_enabled(),
            revision: Some(auth_state.revision()),
        };
        Accounts { state, users: users.collect(), roles: roles.collect() }
    }

    /// True if both let the same users do the same, whatever their revisions are.
    pub(crate) fn has_same_content(&self, other: &Accounts) -> bool {
        self.state.is_enabled == other.state.is_enabled
            && (&self.users, &self.roles) == (&other.users, &other.roles)
    }

    /// The auth state for checks of permissions. No user has a password. If it is invalid, nobody may do anything.
    pub(crate) fn auth_state(&self) -> AuthState {
        let users = self.users.iter().map(|(name, roles)| {
            let roles = roles.iter().cloned().collect();
            UserPart { name: name.clone(), password: None, roles, since: 0 }
        });
        let roles = self.roles.iter().map(|(name, grants)| {
            let permissions = grants.iter().cloned().filter_map(|(key, range_end, access)| {
                Some(Permission::new(Access::from_number(access)?, key, range_end))
            });
            (name.clone(), permissions.collect())
        });
        let parts = Parts {
            is_enabled: self.state.is_enabled,
            revision: self.state.revision.unwrap_or_default(),
            users: users.collect(),
            roles: roles.collect(),
        };
        AuthState::try_from(parts).unwrap_or_else(|_| AuthState::closed())
    }
}
