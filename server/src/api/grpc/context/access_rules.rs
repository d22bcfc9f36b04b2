//! The permissions that a request needs, by etcd's rules, and their check.

use bytes::Bytes;
use kvorum_auth::{AuthError, AuthState, Claim, Privilege};
use kvorum_lease::LeaseView;
use kvorum_machine::permission::{Permissions, check_alarm_change};
use kvorum_proto::admin::ChangesRequest;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{
    AlarmRequest, AuthRoleGetRequest, AuthUserGetRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use kvorum_proto::api::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use kvorum_proto::api::v3lockpb::{LockRequest, UnlockRequest};
use kvorum_types::LeaseId;

use crate::api::auth::Identity;
use crate::api::errors::CallError;
use crate::api::grpc::wire::decode::decode;

/// The access that a call needs while authentication is on, by etcd's rules.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Access {
    /// None: a client without a user may call it.
    Open,
    /// Any user.
    AnyUser,
    /// Permission for the keys that the request names.
    Keys(Keys),
    /// Any user to list alarms, the privilege `maintain` to disarm NOSPACE, and the role `root` for other changes.
    Alarm,
    /// The role `root`, or a role with this privilege.
    Privileged(Privilege),
    /// The role `root`, unless the request names the caller itself.
    RootOrSelf,
    /// The role `root`, unless the request names a role that the caller has.
    RootOrOwnRole,
    /// The role `root`.
    Root,
}

/// The keys that a request needs permission for, and what it does with them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Keys {
    /// Reads a range.
    Range,
    /// Reads the changes of a key.
    History,
    /// Puts a key.
    Put,
    /// Deletes a range.
    DeleteRange,
    /// For each comparison and each operation of a transaction what it would need alone, in both branches and in nested
    /// transactions.
    Txn,
    /// Reads the range of a watcher. Each request of the stream is checked.
    Watch,
    /// Writes the keys attached to the lease that is revoked.
    Revoked,
    /// Writes the keys attached to the lease that is renewed. Each request of the stream is checked.
    Renewed,
    /// Reads the keys attached to a lease, if the request asks for them. Any user may ask for the rest.
    LeaseIfListed,
    /// Reads the keys attached to any lease.
    AllLeases,
    /// Reads the keys below the name of a lock. The caller's own key is checked when it is written.
    Lock,
    /// Writes the key of a lock.
    Locked,
    /// Reads the keys below the name of an election. The caller's own key is checked when it is written.
    Candidates,
    /// Reads the keys below the name of an election.
    Leader,
    /// Reads and writes the key of a leader, to proclaim something.
    Proclaimed,
    /// Reads and writes the key of a leader, to resign.
    Resigned,
}

impl Access {
    /// True if some requests need the role `root` or a privilege.
    pub(crate) const fn is_administrative(self) -> bool {
        !matches!(self, Access::Open | Access::AnyUser | Access::Keys(_))
    }

    /// True if the check's result can change under the same auth state, because it depends on the keys attached to leases.
    pub(super) fn depends_on_leases(self) -> bool {
        matches!(
            self,
            Access::Keys(
                Keys::Put
                    | Keys::Txn
                    | Keys::Revoked
                    | Keys::Renewed
                    | Keys::LeaseIfListed
                    | Keys::AllLeases
            )
        )
    }

    /// Checks a request of `user` under this auth state.
    pub(super) fn check(
        self,
        user: Option<&Identity>,
        auth_state: &AuthState,
        request: &Bytes,
        leases: impl Fn() -> LeaseView,
    ) -> Result<(), CallError> {
        let name = user.map_or("", |user| user.name().as_ref());
        let known = || user.map(|_| ()).ok_or(AuthError::NoUserName);
        match self {
            Access::Open => {}
            Access::AnyUser => known()?,
            Access::Keys(Keys::LeaseIfListed)
                if !decode::<LeaseTimeToLiveRequest>(request)?.keys =>
            {
                known()?;
            }
            Access::Keys(keys) => {
                let claim = user.map_or(Claim::NOBODY, |user| user.claim(auth_state));
                let permissions = Permissions { key_access: auth_state.key_access(claim)?, leases };
                keys.check(&permissions, request)?;
            }
            Access::Alarm => {
                let request: AlarmRequest = decode(request)?;
                match AlarmAction::try_from(request.action) {
                    Ok(AlarmAction::Get) => known()?,
                    _ => check_alarm_change(auth_state, name, &request)?,
                }
            }
            Access::Privileged(privilege) => auth_state.check_privilege(name, privilege)?,
            Access::RootOrSelf => match auth_state.check_root(name) {
                Err(_) if decode::<AuthUserGetRequest>(request)?.name == name => {}
                checked => checked?,
            },
            Access::RootOrOwnRole => {
                if let Err(error) = auth_state.check_root(name) {
                    let role = decode::<AuthRoleGetRequest>(request)?.role;
                    let is_own = auth_state.user(name).is_some_and(|user| user.has_role(&role));
                    if !is_own {
                        return Err(error.into());
                    }
                }
            }
            Access::Root => auth_state.check_root(name)?,
        }
        Ok(())
    }
}

impl Keys {
    fn check<L: Fn() -> LeaseView>(
        self,
        user: &Permissions<'_, L>,
        request: &Bytes,
    ) -> Result<(), CallError> {
        match self {
            // For a watcher, the caller passes only its range, encoded as a range request.
            Keys::Range | Keys::Watch => user.check_range(&decode(request)?)?,
            Keys::History => {
                user.key_access.check_read(&decode::<ChangesRequest>(request)?.key, &[])?
            }
            Keys::Put => user.check_put(&decode(request)?)?,
            Keys::DeleteRange => user.check_delete_range(&decode(request)?)?,
            Keys::Txn => user.check_txn(&decode(request)?)?,
            Keys::Revoked => {
                user.check_lease_write(LeaseId(decode::<LeaseRevokeRequest>(request)?.id))?;
            }
            Keys::Renewed => {
                user.check_lease_write(LeaseId(decode::<LeaseKeepAliveRequest>(request)?.id))?;
            }
            Keys::LeaseIfListed => {
                user.check_lease_read(LeaseId(decode::<LeaseTimeToLiveRequest>(request)?.id))?;
            }
            Keys::AllLeases => {
                if !user.key_access.is_all() {
                    let leases = (user.leases)();
                    leases.iter().try_for_each(|(id, _)| user.check_lease_read(id))?;
                }
            }
            Keys::Lock => check_below(user, &decode::<LockRequest>(request)?.name)?,
            Keys::Locked => {
                user.key_access.check_write(&decode::<UnlockRequest>(request)?.key, &[])?
            }
            Keys::Candidates => check_below(user, &decode::<CampaignRequest>(request)?.name)?,
            Keys::Leader => check_below(user, &decode::<LeaderRequest>(request)?.name)?,
            Keys::Proclaimed => check_leader(user, decode::<ProclaimRequest>(request)?.leader)?,
            Keys::Resigned => check_leader(user, decode::<ResignRequest>(request)?.leader)?,
        }
        Ok(())
    }
}

/// Checks a read of all keys below the name of a lock or an election.
fn check_below<L>(user: &Permissions<'_, L>, name: &[u8]) -> Result<(), AuthError> {
    let below = |last: u8| [name, &[last]].concat();
    user.key_access.check_read(&below(b'/'), &below(b'/' + 1))
}

/// Checks a read and a write of a leader's key. Without one, the handler refuses the request.
fn check_leader<L>(user: &Permissions<'_, L>, leader: Option<LeaderKey>) -> Result<(), AuthError> {
    let Some(LeaderKey { key, .. }) = leader else { return Ok(()) };
    user.key_access.check_read(&key, &[])?;
    user.key_access.check_write(&key, &[])
}
