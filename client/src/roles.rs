//! Roles: named sets of permissions, which are granted to users.
//!
//! All calls but [`Client::role_get`] of an own role need the role `root` while authentication is enabled.

use bytes::Bytes;
use kvorum_proto::api::authpb;
use kvorum_proto::api::etcdserverpb::auth_client::AuthClient;
use kvorum_proto::api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse,
};

use crate::client::Client;
use crate::error::Error;
use crate::range::{EVERY_KEY_AFTER, prefix_end};
use crate::retry::Class;

/// The smallest key. Servers refuse a permission whose key is empty.
const FIRST_KEY: &[u8] = b"\0";

/// The kind of requests that a [`Permission`] allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Access {
    /// Reads and watches.
    Read,
    /// Puts and deletes. Their option to return the previous value needs `Read` too.
    Write,
    /// Both.
    ReadWrite,
}

/// Access to one key or a range of keys, which a role gives to its users.
///
/// Permissions of one or several roles add up: a request for a range is allowed if they cover it together.
///
/// ```
/// use kvorum_client::{Access, Permission};
///
/// let one = Permission::key(Access::Read, "motd");
/// let orders = Permission::prefix(Access::ReadWrite, "orders/");
/// let same = Permission::range(Access::ReadWrite, "orders/", "orders0");
/// assert_eq!(orders, same);
/// let late = Permission::from_key(Access::Read, "z");
/// let all = Permission::every_key(Access::Write);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Permission {
    /// The kind of requests that are allowed.
    pub access: Access,
    /// The key, or the first key of the range.
    pub key: Bytes,
    /// Empty for a single key. [`EVERY_KEY_AFTER`] for a range without an end. Otherwise the first key behind the range.
    pub range_end: Bytes,
}

impl Permission {
    /// Allows access to one key.
    pub fn key(access: Access, key: impl Into<Bytes>) -> Permission {
        Permission { access, key: key.into(), range_end: Bytes::new() }
    }

    /// Allows access to the keys from `key` up to `range_end`, without the latter.
    pub fn range(access: Access, key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> Permission {
        Permission { access, key: key.into(), range_end: range_end.into() }
    }

    /// Allows access to all keys with this prefix; with an empty one, to every key.
    pub fn prefix(access: Access, prefix: impl Into<Bytes>) -> Permission {
        let prefix = prefix.into();
        if prefix.is_empty() {
            return Permission::every_key(access);
        }
        let range_end = prefix_end(&prefix);
        Permission { access, key: prefix, range_end }
    }

    /// Allows access to `key` and all keys after it.
    pub fn from_key(access: Access, key: impl Into<Bytes>) -> Permission {
        Permission { access, key: key.into(), range_end: Bytes::from_static(EVERY_KEY_AFTER) }
    }

    /// Allows access to every key.
    pub fn every_key(access: Access) -> Permission {
        Permission::from_key(access, FIRST_KEY)
    }
}

impl From<Permission> for authpb::Permission {
    fn from(permission: Permission) -> authpb::Permission {
        let access = match permission.access {
            Access::Read => authpb::permission::Type::Read,
            Access::Write => authpb::permission::Type::Write,
            Access::ReadWrite => authpb::permission::Type::Readwrite,
        };
        let Permission { key, range_end, .. } = permission;
        authpb::Permission { perm_type: access.into(), key, range_end }
    }
}

impl From<authpb::Permission> for Permission {
    fn from(permission: authpb::Permission) -> Permission {
        let access = match permission.perm_type() {
            authpb::permission::Type::Read => Access::Read,
            authpb::permission::Type::Write => Access::Write,
            authpb::permission::Type::Readwrite => Access::ReadWrite,
        };
        let authpb::Permission { key, range_end, .. } = permission;
        Permission { access, key, range_end }
    }
}

/// Roles, and their permissions.
impl Client {
    /// Adds a role without permissions.
    pub async fn role_add(&self, name: impl Into<String>) -> Result<AuthRoleAddResponse, Error> {
        let request = AuthRoleAddRequest { name: name.into() };
        self.unary(Class::Once, AuthClient::new, AuthClient::role_add, request).await
    }

    /// Deletes a role, and revokes it from all users.
    pub async fn role_delete(
        &self,
        role: impl Into<String>,
    ) -> Result<AuthRoleDeleteResponse, Error> {
        let request = AuthRoleDeleteRequest { role: role.into() };
        self.unary(Class::Once, AuthClient::new, AuthClient::role_delete, request).await
    }

    /// Returns the permissions of a role. Convert each with `Permission::from`.
    pub async fn role_get(&self, role: impl Into<String>) -> Result<AuthRoleGetResponse, Error> {
        let request = AuthRoleGetRequest { role: role.into() };
        self.unary(Class::Repeatable, AuthClient::new, AuthClient::role_get, request).await
    }

    /// Lists the names of all roles.
    pub async fn role_list(&self) -> Result<AuthRoleListResponse, Error> {
        self.unary(
            Class::Repeatable,
            AuthClient::new,
            AuthClient::role_list,
            AuthRoleListRequest {},
        )
        .await
    }

    /// Gives a permission to a role. It replaces a permission for exactly the same range.
    pub async fn role_grant_permission(
        &self,
        role: impl Into<String>,
        permission: Permission,
    ) -> Result<AuthRoleGrantPermissionResponse, Error> {
        let request =
            AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(permission.into()) };
        self.unary(Class::Once, AuthClient::new, AuthClient::role_grant_permission, request).await
    }

    /// Takes a permission from a role. `key` and `range_end` must be those of the permission, as [`Client::role_get`]
    /// returns them.
    pub async fn role_revoke_permission(
        &self,
        role: impl Into<String>,
        key: impl Into<Bytes>,
        range_end: impl Into<Bytes>,
    ) -> Result<AuthRoleRevokePermissionResponse, Error> {
        let role = role.into();
        let key = key.into();
        let range_end = range_end.into();
        let request = AuthRoleRevokePermissionRequest { role, key, range_end };
        self.unary(Class::Once, AuthClient::new, AuthClient::role_revoke_permission, request).await
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::api::authpb;

    use super::{Access, Permission};

    fn range(permission: &Permission) -> (&[u8], &[u8]) {
        (&permission.key, &permission.range_end)
    }

    #[test]
    fn ranges_are_those_that_servers_expect() {
        let access = Access::Read;
        assert_eq!(range(&Permission::key(access, "a")), (&b"a"[..], &b""[..]));
        assert_eq!(range(&Permission::range(access, "a", "c")), (&b"a"[..], &b"c"[..]));
        assert_eq!(range(&Permission::prefix(access, "a")), (&b"a"[..], &b"b"[..]));
        assert_eq!(range(&Permission::prefix(access, "")), (&b"\0"[..], &b"\0"[..]));
        assert_eq!(range(&Permission::prefix(access, &b"\xff"[..])), (&b"\xff"[..], &b"\0"[..]));
        assert_eq!(range(&Permission::from_key(access, "a")), (&b"a"[..], &b"\0"[..]));
    }

    #[test]
    fn a_permission_survives_the_way_to_a_server_and_back() {
        for access in [Access::Read, Access::Write, Access::ReadWrite] {
            let permission = Permission::range(access, "a", "c");
            let sent = authpb::Permission::from(permission.clone());
            assert_eq!(Permission::from(sent), permission);
        }
    }
}
