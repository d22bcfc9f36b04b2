//! Roles: named sets of permissions, which are granted to users.
//!
//! All calls but [`Client::role_get`] of an own role need the role `root` while authentication is enabled.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::auth_client::AuthClient;
use kvorum_proto::api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse,
};

use crate::client::Client;
use crate::error::Error;
use crate::permission::Permission;
use crate::retry::Class;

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
