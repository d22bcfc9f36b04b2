//! The encoding of the auth state in checkpoints, a protobuf message drawn in `docs/formats/auth.md`.

use bytes::Bytes;
use prost::Message;

use crate::auth_state::AuthState;
use crate::parts::{Parts, UserPart};
use crate::permission::{Access, Permission};
use crate::user::Secret;

/// The format version written, and the only one known.
const FORMAT_VERSION: u32 = 1;

/// The reason why an encoded auth state was refused.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are no such message.
    #[error("users and roles cannot be decoded: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// A newer version wrote them.
    #[error("users and roles have unsupported format version {found}, expected {FORMAT_VERSION}")]
    UnknownFormatVersion {
        /// The version found.
        found: u32,
    },
    /// A permission allows something unknown.
    #[error("a permission has an unknown kind: {found}")]
    UnknownAccess {
        /// The number found.
        found: i32,
    },
}

#[derive(Clone, PartialEq, Message)]
struct EncodedAuthState {
    #[prost(uint32, tag = "1")]
    format_version: u32,
    #[prost(bool, tag = "2")]
    is_enabled: bool,
    #[prost(uint64, tag = "3")]
    revision: u64,
    #[prost(message, repeated, tag = "4")]
    users: Vec<EncodedUser>,
    #[prost(message, repeated, tag = "5")]
    roles: Vec<EncodedRole>,
    #[prost(bytes = "bytes", optional, tag = "6")]
    token_key: Option<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
struct EncodedUser {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", optional, tag = "2")]
    password: Option<Bytes>,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(uint64, tag = "4")]
    since: u64,
}

#[derive(Clone, PartialEq, Message)]
struct EncodedRole {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<EncodedPermission>,
}

#[derive(Clone, PartialEq, Message)]
struct EncodedPermission {
    #[prost(int32, tag = "1")]
    access: i32,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    range_end: Bytes,
}

impl AuthState {
    /// Encodes the auth state. Equal states have equal encodings.
    pub fn encode(&self) -> Bytes {
        let users = self.users().map(|(name, user)| EncodedUser {
            name: name.to_owned(),
            password: user.password.as_ref().map(|password| password.reveal().clone()),
            roles: user.roles.iter().map(|role| role.as_ref().to_owned()).collect(),
            since: user.since,
        });
        let roles = self.roles().map(|(name, permissions)| EncodedRole {
            name: name.to_owned(),
            permissions: permissions.iter().map(EncodedPermission::from).collect(),
        });
        let encoded = EncodedAuthState {
            format_version: FORMAT_VERSION,
            is_enabled: self.is_enabled,
            revision: self.revision,
            users: users.collect(),
            roles: roles.collect(),
            token_key: self.token_key.as_ref().map(|key| key.reveal().clone()),
        };
        encoded.encode_to_vec().into()
    }

    /// Decodes an auth state that came from a disk or from another member.
    pub fn decode(bytes: &[u8]) -> Result<AuthState, DecodeError> {
        let encoded = EncodedAuthState::decode(bytes)?;
        if encoded.format_version != FORMAT_VERSION {
            return Err(DecodeError::UnknownFormatVersion { found: encoded.format_version });
        }
        let mut parts = Parts {
            is_enabled: encoded.is_enabled,
            revision: encoded.revision,
            ..Parts::default()
        };
        for EncodedRole { name, permissions } in encoded.roles {
            let permissions = permissions.into_iter().map(Permission::try_from);
            parts.roles.push((name, permissions.collect::<Result<_, _>>()?));
        }
        for EncodedUser { name, password, roles, since } in encoded.users {
            let password = password.map(Secret::new);
            parts.users.push(UserPart { name, password, roles, since });
        }
        let mut auth_state = parts.join();
        auth_state.token_key = encoded.token_key.map(Secret::new);
        Ok(auth_state)
    }
}

impl From<&Permission> for EncodedPermission {
    fn from(permission: &Permission) -> EncodedPermission {
        EncodedPermission {
            access: permission.access.number(),
            key: permission.key.clone(),
            range_end: permission.range_end.clone(),
        }
    }
}

impl TryFrom<EncodedPermission> for Permission {
    type Error = DecodeError;

    fn try_from(encoded: EncodedPermission) -> Result<Permission, DecodeError> {
        let EncodedPermission { access, key, range_end } = encoded;
        let access =
            Access::from_number(access).ok_or(DecodeError::UnknownAccess { found: access })?;
        // Copied, so that a single key does not keep the whole message in memory.
        let key = Bytes::copy_from_slice(&key);
        let range_end = Bytes::copy_from_slice(&range_end);
        Ok(Permission { access, key, range_end })
    }
}
