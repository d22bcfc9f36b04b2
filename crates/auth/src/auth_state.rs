//! The auth state at one auth revision, and the checks against it.

use std::sync::Arc;

use imbl::OrdMap;

use crate::ROOT;
use crate::role::{Permission, Privilege, Role};
use crate::spans::Spans;
use crate::user::{Grants, Secret, User};

/// The most memory that users, roles and permissions may take, roughly.
pub const AUTH_STATE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The auth revision of a cluster that never had users. etcd's begins with it too.
pub(crate) const FIRST_REVISION: u64 = 1;

/// Users, roles, and permissions. A clone shares everything, and costs the same however many users there are.
///
/// - While authentication is enabled there is a user `root` with the role `root`.
/// - A user's compiled permissions are those of its roles in this auth state.
#[derive(Clone, Debug)]
pub struct AuthState {
    pub(crate) is_enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: OrdMap<Arc<str>, Arc<User>>,
    pub(crate) roles: OrdMap<Arc<str>, Arc<Role>>,
    /// The key that signs tokens. `None` until the first token is needed.
    pub(crate) token_key: Option<Secret>,
    /// The memory that all of it takes, roughly.
    pub(crate) bytes: usize,
}

impl Default for AuthState {
    /// The auth state of a new cluster: everybody may do everything.
    fn default() -> AuthState {
        AuthState {
            is_enabled: false,
            revision: FIRST_REVISION,
            users: OrdMap::new(),
            roles: OrdMap::new(),
            token_key: None,
            bytes: 0,
        }
    }
}

/// Tells the auth states of one cluster apart. The auth revision alone does not, because enabling authentication does not raise it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct AuthVersion {
    revision: u64,
    is_enabled: bool,
}

/// The user that a request comes from, and the auth revision under which the request was admitted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Claim<'a> {
    /// The user's name.
    pub user: &'a str,
    /// The auth revision; 0 for a request without a user.
    pub revision: u64,
}

impl Claim<'_> {
    /// A request without a user.
    pub const NOBODY: Claim<'static> = Claim { user: "", revision: 0 };
}

/// The keys that one user may read and write.
#[derive(Clone, Copy, Debug)]
pub struct KeyAccess<'a>(
    /// `None`: all keys.
    Option<&'a Grants>,
);

impl KeyAccess<'static> {
    /// Access to everything, as everybody has it while authentication is disabled.
    pub const ALL: KeyAccess<'static> = KeyAccess(None);
}

impl KeyAccess<'_> {
    /// True if the user may read and write all keys.
    pub fn is_all(&self) -> bool {
        self.0.is_none()
    }

    /// Returns an error unless the user may read the key, or the whole range.
    pub fn check_read(&self, key: &[u8], range_end: &[u8]) -> Result<(), AuthError> {
        check(self.0.is_none_or(|grants| grants.read.cover(key, range_end)))
    }

    /// Returns an error unless the user may write the key, or the whole range.
    pub fn check_write(&self, key: &[u8], range_end: &[u8]) -> Result<(), AuthError> {
        check(self.0.is_none_or(|grants| grants.write.cover(key, range_end)))
    }

    /// Returns an error unless the user may read every key of a sorted collection. `seek` returns the collection's first key
    /// at or after its argument. It is called once, and once more for each granted range that holds keys.
    pub fn check_read_all<'k>(
        &self,
        seek: impl FnMut(&[u8]) -> Option<&'k [u8]>,
    ) -> Result<(), AuthError> {
        check(self.0.is_none_or(|grants| grants.read.cover_all(seek)))
    }

    /// Like [`KeyAccess::check_read_all`], for writing.
    pub fn check_write_all<'k>(
        &self,
        seek: impl FnMut(&[u8]) -> Option<&'k [u8]>,
    ) -> Result<(), AuthError> {
        check(self.0.is_none_or(|grants| grants.write.cover_all(seek)))
    }
}

impl AuthState {
    /// An auth state under which nobody may do anything, for a member that does not know the real one yet.
    pub fn closed() -> AuthState {
        AuthState { is_enabled: true, revision: u64::MAX, ..AuthState::default() }
    }

    /// True if requests need permissions.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// True if nobody has ever changed anything, so that the auth state need not be stored.
    pub fn is_untouched(&self) -> bool {
        self.revision == FIRST_REVISION && !self.is_enabled && self.token_key.is_none()
    }

    /// The auth revision, which every change of users, roles and permissions raises.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A value that differs after any change of what users may do.
    pub fn version(&self) -> AuthVersion {
        AuthVersion { revision: self.revision, is_enabled: self.is_enabled }
    }

    /// The key that signs tokens. `None` until the first token is needed.
    pub fn token_key(&self) -> Option<&Secret> {
        self.token_key.as_ref()
    }

    /// Returns this auth state without the key that signs tokens. A backup must not let its owner make tokens.
    pub fn without_token_key(&self) -> AuthState {
        AuthState { token_key: None, ..self.clone() }
    }

    /// The user with this name.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(Arc::as_ref)
    }

    /// All users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_ref(), user.as_ref()))
    }

    /// The permissions of the role with this name, sorted by key.
    pub fn role(&self, name: &str) -> Option<&[Permission]> {
        self.roles.get(name).map(|role| role.permissions.as_slice())
    }

    /// All roles with their permissions, sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &[Permission])> {
        self.roles.iter().map(|(name, role)| (name.as_ref(), role.permissions.as_slice()))
    }

    /// The privileges of the role with this name. A role that does not exist has none.
    pub fn privileges(&self, role: &str) -> impl Iterator<Item = Privilege> {
        self.roles.get(role).into_iter().flat_map(|role| role.privileges.iter().copied())
    }

    /// The names of the roles that have a privilege, sorted.
    pub fn privileged_roles(&self) -> impl Iterator<Item = &str> {
        let roles = self.roles.iter().filter(|(_, role)| !role.privileges.is_empty());
        roles.map(|(name, _)| name.as_ref())
    }

    /// The keys that the user of a request may read and write. An error if there is no such user, or if the auth state has
    /// changed since the request was admitted.
    pub fn key_access(&self, claim: Claim<'_>) -> Result<KeyAccess<'_>, AuthError> {
        if !self.is_enabled {
            return Ok(KeyAccess::ALL);
        }
        if claim.revision == 0 {
            return Err(AuthError::NoUserName);
        }
        if claim.revision < self.revision {
            return Err(AuthError::OldRevision);
        }
        let user = self.users.get(claim.user).ok_or(AuthError::PermissionDenied)?;
        if user.is_root() {
            return Ok(KeyAccess::ALL);
        }
        Ok(KeyAccess(Some(user.grants.get_or_init(|| self.compile(user)))))
    }

    /// Returns an error if the user of a request has been deleted, or has got a new password, since the request was admitted.
    /// Other changes do not matter, so that administrators can work at the same time.
    ///
    /// The user of a certificate need not exist. Its request is refused as old after any change, and admitted again.
    pub fn check_account(&self, claim: Claim<'_>) -> Result<(), AuthError> {
        let changed_at = self.user(claim.user).map_or(self.revision, User::since);
        let has_user = !claim.user.is_empty();
        if has_user && claim.revision < changed_at { Err(AuthError::OldRevision) } else { Ok(()) }
    }

    /// Returns an error unless the user may do everything.
    pub fn check_root(&self, user: &str) -> Result<(), AuthError> {
        if !self.is_enabled {
            return Ok(());
        }
        if user.is_empty() {
            return Err(AuthError::NoUserName);
        }
        match self.users.get(user) {
            None => Err(AuthError::UnknownUser),
            Some(user) if user.is_root() => Ok(()),
            Some(_) => Err(AuthError::PermissionDenied),
        }
    }

    /// Returns an error unless the user has the role `root`, or a role with this privilege. The errors are those of
    /// [`AuthState::check_root`].
    pub fn check_privilege(&self, user: &str, privilege: Privilege) -> Result<(), AuthError> {
        let Err(denied) = self.check_root(user) else { return Ok(()) };
        let roles = self.user(user).map(User::roles).unwrap_or_default();
        let is_granted = roles.iter().any(|role| self.privileges(role).any(|it| it == privilege));
        if is_granted { Ok(()) } else { Err(denied) }
    }

    fn compile(&self, user: &User) -> Grants {
        let permissions = || {
            let roles = user.roles.iter().filter(|role| role.as_ref() != ROOT);
            roles.filter_map(|role| self.roles.get(role)).flat_map(|role| &role.permissions)
        };
        Grants {
            read: Spans::union(permissions().filter(|permission| permission.access.reads())),
            write: Spans::union(permissions().filter(|permission| permission.access.writes())),
        }
    }
}

/// The reason a change or a request was refused. Nothing was changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum AuthError {
    /// Authentication was to be enabled, but there is no user `root`.
    #[error("root user does not exist")]
    NoRootUser,
    /// Authentication was to be enabled, but the user `root` lacks the role `root`.
    #[error("root user does not have root role")]
    NoRootRole,
    /// A user with this name exists.
    #[error("user name already exists")]
    UserExists,
    /// A request without a user, or a new user without a name.
    #[error("user name is empty")]
    NoUserName,
    /// There is no such user.
    #[error("user name not found")]
    UnknownUser,
    /// A role with this name exists.
    #[error("role name already exists")]
    RoleExists,
    /// A new role without a name.
    #[error("role name is empty")]
    NoRoleName,
    /// There is no such role.
    #[error("role name not found")]
    UnknownRole,
    /// The user does not have the role that was to be revoked.
    #[error("role is not granted to the user")]
    RoleNotGranted,
    /// The role does not have the permission that was to be revoked.
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    /// A change that would leave nobody to manage the auth state, or a permission for a range without keys.
    #[error("invalid auth management")]
    InvalidManagement,
    /// The user may not do this.
    #[error("permission denied")]
    PermissionDenied,
    /// The auth state has changed since the request was admitted.
    #[error("revision of auth store is old")]
    OldRevision,
    /// Users, roles and permissions have reached their limit, [`AUTH_STATE_BYTES_MAX`](crate::AUTH_STATE_BYTES_MAX).
    #[error("users, roles and permissions need too much memory")]
    TooLarge,
}

fn check(is_allowed: bool) -> Result<(), AuthError> {
    if is_allowed { Ok(()) } else { Err(AuthError::PermissionDenied) }
}
