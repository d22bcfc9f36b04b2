//! The errors of changes and checks.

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
