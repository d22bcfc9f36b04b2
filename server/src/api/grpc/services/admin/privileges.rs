//! The Privileges service: grants, revokes and lists the privileges of roles.

use bytes::Bytes;
use kvorum_auth::Privilege;
use kvorum_proto::admin::{
    GrantPrivilegeRequest, GrantPrivilegeResponse, ListPrivilegesRequest, ListPrivilegesResponse,
    RevokePrivilegeRequest, RevokePrivilegeResponse, RolePrivileges,
};
use kvorum_proto::entry::AuthPrivilege;
use kvorum_proto::entry::auth_change::Change;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::services::auth::{change, permitted_auth_state};
use crate::api::grpc::wire::reply::frame;

pub(crate) async fn grant(call: Call<'_>) -> Result<Bytes, CallError> {
    let GrantPrivilegeRequest { role, privilege } = call.accept()?;
    let privilege = parse(&privilege)?;
    let grant = AuthPrivilege { role, privilege: privilege.number() };
    change(&call, Change::GrantPrivilege(grant)).await?;
    frame(&GrantPrivilegeResponse {})
}

pub(crate) async fn revoke(call: Call<'_>) -> Result<Bytes, CallError> {
    let RevokePrivilegeRequest { role, privilege } = call.accept()?;
    let privilege = parse(&privilege)?;
    let revoke = AuthPrivilege { role, privilege: privilege.number() };
    change(&call, Change::RevokePrivilege(revoke)).await?;
    frame(&RevokePrivilegeResponse {})
}

/// Lists the roles that have privileges. As with `RoleGet`, only a user with the role `root` sees roles other than its own.
pub(crate) async fn list(call: Call<'_>) -> Result<Bytes, CallError> {
    let ListPrivilegesRequest {} = call.accept()?;
    let auth_state = permitted_auth_state(&call)?;
    let caller = call.permit.user().map(|(name, _)| name).unwrap_or_default();
    let sees_all = auth_state.check_root(&caller).is_ok();
    let is_visible =
        |role: &&str| sees_all || auth_state.user(&caller).is_some_and(|user| user.has_role(role));
    let roles = auth_state.privileged_roles().filter(is_visible).map(|role| RolePrivileges {
        role: role.to_owned(),
        privileges: auth_state.privileges(role).map(|it| it.name().to_owned()).collect(),
    });
    frame(&ListPrivilegesResponse { roles: roles.collect() })
}

fn parse(name: &str) -> Result<Privilege, CallError> {
    let unknown = "unknown privilege: it must be monitor, maintain or backup";
    Privilege::from_name(name).ok_or_else(|| CallError::BadSetting(unknown.to_owned()))
}
