//! The Auth service: users, roles and permissions, with etcd's errors in etcd's order.
//!
//! Changes go through the log; passwords are hashed before. Reads wait for a read barrier, as etcd's go through its log.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use kvorum_auth::{Access, AuthState, Permission as Granted, ROOT, Secret, User};
use kvorum_machine::Reply;
use kvorum_proto::api::authpb::Permission;
use kvorum_proto::api::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, ResponseHeader,
};
use kvorum_proto::entry::auth_change::Change;
use kvorum_proto::entry::{
    AuthAddUser, AuthChange, AuthChangePassword, AuthDisable, AuthEnable, AuthPermission,
    AuthUserRole, CommandKind,
};
use kvorum_proto::errors::EtcdError;
use prost::Message;
use tokio::task::spawn_blocking;

use crate::api::auth::{NotIssued, Password, PasswordTooLong, new_token_key};
use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::frame;

/// Number of times that a password is checked whose user changes meanwhile.
const CHECKS_MAX: usize = 8;

pub(crate) async fn status(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthStatusRequest {} = call.accept()?;
    let auth_state = newest_auth_state(&call).await?;
    let enabled = auth_state.is_enabled();
    let auth_revision = auth_state.revision();
    frame(&AuthStatusResponse { header: call.context.current_header(), enabled, auth_revision })
}

pub(crate) async fn enable(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthEnableRequest {} = call.accept()?;
    let header = change(&call, Change::Enable(AuthEnable {})).await?;
    frame(&AuthEnableResponse { header })
}

pub(crate) async fn disable(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthDisableRequest {} = call.accept()?;
    if call.context.config.auth.has_root_password() {
        return Err(EtcdError::InvalidAuthMgmt.into());
    }
    let header = if permitted_auth_state(&call)?.is_untouched() {
        // There is nothing to disable, and older members do not know the command.
        call.context.current_header()
    } else {
        change(&call, Change::Disable(AuthDisable {})).await?
    };
    frame(&AuthDisableResponse { header })
}

/// Checks a name and a password, and returns a token.
pub(crate) async fn authenticate(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthenticateRequest { name: user, password: secret } = call.accept()?;
    let password = Password { user, secret };
    let context = call.context;
    let authenticator = &context.authenticator;
    for _ in 0..CHECKS_MAX {
        let auth_state = newest_auth_state(&call).await?;
        if !auth_state.is_enabled() {
            return Err(EtcdError::AuthNotEnabled.into());
        }
        if auth_state.user(&password.user).is_some_and(|user| user.password().is_none()) {
            return Err(CallError::NoPasswordUser);
        }
        let identity = authenticator.verify(call.caller.address, &password, &auth_state).await;
        let identity = identity.ok_or(EtcdError::AuthFailed)?;
        let newest = token_auth_state(&call).await?;
        // The password may have been changed while it was checked.
        if identity.check(&newest).is_err() {
            continue;
        }
        // The signature of a JWT can take milliseconds.
        let authenticator = authenticator.clone();
        let issuing = spawn_blocking(move || authenticator.issue(identity.name(), &newest));
        let issued = issuing.await.map_err(|_| EtcdError::Stopped)?;
        let token = issued.map_err(|error| match error {
            NotIssued::VerifyOnly => CallError::VerifyOnlyKey,
            NotIssued::NoKey => EtcdError::AuthNotEnabled.into(),
        })?;
        return frame(&AuthenticateResponse { header: call.context.current_header(), token });
    }
    Err(EtcdError::AuthOldRevision.into())
}

/// The auth state, with a key for tokens if tokens need one.
async fn token_auth_state(call: &Call<'_>) -> Result<Arc<AuthState>, CallError> {
    let context = call.context;
    let auth = context.reader().auth();
    let auth_state = auth.state();
    if auth_state.token_key().is_some() || !context.authenticator.needs_token_key() {
        return Ok(auth_state);
    }
    let key = spawn_blocking(new_token_key).await.map_err(|_| EtcdError::Stopped)?;
    let key = key.ok_or(CallError::Internal)?;
    // The member's own command: the client has no token yet. If there is a key by then, that one stays.
    let request = AuthChange { change: Some(Change::TokenKey(key.into())) }.encode_to_vec();
    let permit = call.permitted().as_member().permit;
    context
        .propose(&permit, Some(call.account().client()), CommandKind::Auth, request.into())
        .await?;
    Ok(auth.state())
}

pub(crate) async fn add_user(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthUserAddRequest { name, password, options, .. } = call.accept()?;
    let has_password = !options.is_some_and(|options| options.no_password);
    let password_hash = match has_password {
        true => Some(hash(&call, password, None).await?),
        false => None,
    };
    let header = change(&call, Change::AddUser(AuthAddUser { name, password_hash })).await?;
    frame(&AuthUserAddResponse { header })
}

pub(crate) async fn get_user(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthUserGetRequest { name } = call.accept()?;
    let auth_state = permitted_auth_state(&call)?;
    let user = auth_state.user(&name).ok_or(EtcdError::UserNotFound)?;
    let roles = user.roles().iter().map(|role| role.as_ref().to_owned()).collect();
    frame(&AuthUserGetResponse { header: call.context.current_header(), roles })
}

pub(crate) async fn list_users(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthUserListRequest {} = call.accept()?;
    let auth_state = permitted_auth_state(&call)?;
    let users = auth_state.users().map(|(name, _)| name.to_owned()).collect();
    frame(&AuthUserListResponse { header: call.context.current_header(), users })
}

pub(crate) async fn delete_user(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthUserDeleteRequest { name } = call.accept()?;
    let header = change(&call, Change::DeleteUser(name)).await?;
    frame(&AuthUserDeleteResponse { header })
}

/// Changes a password. As in etcd, a client may send a hash instead, in base64.
///
/// Provisioning tools cannot read a password, so they set it at every run. A new hash would end the user's tokens and watches, so a
/// password that the user has already changes nothing.
pub(crate) async fn change_password(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthUserChangePasswordRequest { name, password, hashed_password } = call.accept()?;
    let auth_state = permitted_auth_state(&call)?;
    let old_hash = auth_state.user(&name).and_then(User::password).map(Secret::reveal);
    let password_hash = if password.is_empty() {
        BASE64_STANDARD.decode(hashed_password).map_err(|_| CallError::NoPasswordUser)?.into()
    } else {
        hash(&call, password, old_hash).await?
    };
    let header = if old_hash == Some(&password_hash) {
        call.context.current_header()
    } else {
        change(&call, Change::ChangePassword(AuthChangePassword { name, password_hash })).await?
    };
    frame(&AuthUserChangePasswordResponse { header })
}

pub(crate) async fn grant_role(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthUserGrantRoleRequest { user, role } = call.accept()?;
    let header = change(&call, Change::GrantRole(AuthUserRole { user, role })).await?;
    frame(&AuthUserGrantRoleResponse { header })
}

pub(crate) async fn revoke_role(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthUserRevokeRoleRequest { name: user, role } = call.accept()?;
    let header = change(&call, Change::RevokeRole(AuthUserRole { user, role })).await?;
    frame(&AuthUserRevokeRoleResponse { header })
}

pub(crate) async fn add_role(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthRoleAddRequest { name } = call.accept()?;
    let header = change(&call, Change::AddRole(name)).await?;
    frame(&AuthRoleAddResponse { header })
}

/// The permissions of a role. The role `root` is listed with one for all keys.
pub(crate) async fn get_role(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthRoleGetRequest { role } = call.accept()?;
    let auth_state = permitted_auth_state(&call)?;
    let permissions = auth_state.role(&role).ok_or(EtcdError::RoleNotFound)?;
    let all = [Granted::new(Access::ReadWrite, "", &b"\0"[..])];
    let permissions = if role == ROOT { &all[..] } else { permissions };
    let perm = permissions.iter().map(to_proto).collect();
    frame(&AuthRoleGetResponse { header: call.context.current_header(), perm })
}

fn to_proto(permission: &Granted) -> Permission {
    Permission {
        perm_type: permission.access.number(),
        key: permission.key.clone(),
        range_end: permission.range_end.clone(),
    }
}

pub(crate) async fn list_roles(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthRoleListRequest {} = call.accept()?;
    let auth_state = permitted_auth_state(&call)?;
    let roles = auth_state.roles().map(|(name, _)| name.to_owned()).collect();
    frame(&AuthRoleListResponse { header: call.context.current_header(), roles })
}

pub(crate) async fn delete_role(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthRoleDeleteRequest { role } = call.accept()?;
    let header = change(&call, Change::DeleteRole(role)).await?;
    frame(&AuthRoleDeleteResponse { header })
}

pub(crate) async fn grant_permission(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthRoleGrantPermissionRequest { name: role, perm } = call.accept()?;
    let Permission { perm_type: access, key, range_end } =
        perm.ok_or(EtcdError::PermissionNotGiven)?;
    if Access::from_number(access).is_none() {
        return Err(EtcdError::InvalidAuthMgmt.into());
    }
    let permission = AuthPermission { role, access, key, range_end };
    let header = change(&call, Change::GrantPermission(permission)).await?;
    frame(&AuthRoleGrantPermissionResponse { header })
}

pub(crate) async fn revoke_permission(call: Call<'_>) -> Result<Bytes, CallError> {
    let AuthRoleRevokePermissionRequest { role, key, range_end } = call.accept()?;
    let permission = AuthPermission { role, access: 0, key, range_end };
    let header = change(&call, Change::RevokePermission(permission)).await?;
    frame(&AuthRoleRevokePermissionResponse { header })
}

/// Hashes a password, or returns `old_hash` if that is a hash of it already.
async fn hash(
    call: &Call<'_>,
    password: String,
    old_hash: Option<&Bytes>,
) -> Result<Bytes, CallError> {
    let passwords = &call.context.authenticator.passwords;
    let from = call.caller.address;
    let hashed = match old_hash {
        Some(old_hash) => passwords.rehash(from, password, old_hash).await,
        None => passwords.hash(from, password).await,
    };
    let hashed = hashed.map_err(|PasswordTooLong| CallError::PasswordTooLong)?;
    // A hash may wait for seconds behind logins, and the client's access may have ended meanwhile.
    call.context.read_barrier().await?;
    Ok(hashed.into())
}

/// The auth state, as of the newest change acknowledged anywhere before the call.
async fn newest_auth_state(call: &Call<'_>) -> Result<Arc<AuthState>, CallError> {
    call.context.read_barrier().await?;
    Ok(call.context.reader().auth().state())
}

/// Returns the auth state to a client that may still read it. The call has passed a read barrier before its check.
pub(super) fn permitted_auth_state(call: &Call<'_>) -> Result<Arc<AuthState>, CallError> {
    let auth_state = call.context.reader().auth().state();
    call.permit.confirm(call.context)?;
    Ok(auth_state)
}

/// Changes the auth state for the client. Returns the header of the response.
pub(super) async fn change(
    call: &Call<'_>,
    change: Change,
) -> Result<Option<ResponseHeader>, CallError> {
    let request = AuthChange { change: Some(change) }.encode_to_vec();
    match call.context.propose(&call.permit, None, CommandKind::Auth, request.into()).await?.reply {
        Reply::Auth => Ok(call.context.current_header()),
        _ => Err(CallError::Internal),
    }
}
