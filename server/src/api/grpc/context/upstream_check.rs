//! Permissions while this cluster replays an etcd, whose users, roles and tokens count then.
//!
//! | caller | checked by | is passed on as |
//! |---|---|---|
//! | with a token, or without a user | the etcd | itself |
//! | with a certificate | this member, against the etcd's users and roles | the migration's user |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_client::retry::Class;
use kvorum_client::{Client, Error};
use kvorum_proto::admin::ChangesRequest;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{AlarmRequest, RangeRequest};
use kvorum_proto::api::v3electionpb::{CampaignRequest, LeaderRequest};
use kvorum_proto::api::v3lockpb::LockRequest;
use kvorum_proto::errors::EtcdError;
use tokio::time::timeout;

use super::access_rules::{Access, Keys};
use super::permit::{Origin, Permit, Requester};
use super::state::Context;
use super::upstream_requests::{Failure, Forward};
use crate::api::auth::Identity;
use crate::api::errors::CallError;
use crate::api::grpc::wire::decode::decode;
use crate::migration::relay::{Upstream, UpstreamSlot, revision_request};

/// The time for which a call waits in a pause for the etcd's users. After it, those of this cluster apply.
const PAUSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The time for which a call waits for the etcd's newest users. After it, the last ones that were read apply.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(2);

/// A call that changes nothing, and that the etcd refuses if the caller lacks a permission.
enum Probe {
    Nothing,
    AnyUser,
    Read { key: Bytes, range_end: Bytes },
    Root,
}

impl Context {
    /// The etcd with its users and roles. None if the cluster follows none, or this member has never reached it.
    pub(super) async fn upstream_auth_state(&self) -> Option<(Arc<Upstream>, Arc<AuthState>)> {
        match self.relay.upstream() {
            _ if !self.phase().is_replaying => return None,
            UpstreamSlot::Missing => return None,
            UpstreamSlot::Pending => {}
            UpstreamSlot::Ready(upstream) => {
                if let Some(auth_state) = upstream.auth_state() {
                    return Some((upstream, auth_state));
                }
            }
        }
        // A member that is starting may not know its cluster's leader yet.
        self.leader()?;
        let read = |upstream: Arc<Upstream>| async move {
            let auth_state = refresh(&upstream).await?;
            Ok((upstream, auth_state))
        };
        // A pause lasts for good if the etcd is lost in it, and an operator must be able to end it. Both sides have the same
        // users then.
        let wait_max = if self.phase().is_paused { PAUSE_WAIT_MAX } else { Duration::MAX };
        timeout(wait_max, self.at_upstream(Class::Repeatable, read)).await.ok()?.ok().flatten()
    }

    /// Checks a locally answered request against the etcd's users and roles. None: this cluster's auth state applies.
    pub(super) async fn authorize(
        &self,
        requester: &Requester,
        request: &Bytes,
    ) -> Result<Option<Permit>, CallError> {
        let Some((upstream, auth_state)) = self.upstream_auth_state().await else {
            return Ok(None);
        };
        let origin = requester.origin();
        let access = requester.access();
        let permit = Permit::relayed(requester, request);
        if !auth_state.is_enabled() {
            return Ok(Some(permit));
        }
        if let Some(user) = self.certified_user(origin) {
            self.check_certified(&upstream, &user, access, request).await?;
            return Ok(Some(permit));
        }
        // Only the etcd can validate its tokens, so it gets a harmless call that needs the same permission.
        let probe = &Probe::of(access, request)?;
        let ask = |upstream: Arc<Upstream>| async move {
            let asked = async { probe.ask(&upstream.client.on_behalf_of(origin.token())?).await };
            asked.await.map_err(|error| Failure::of(error, Class::Repeatable))
        };
        Ok(self.at_upstream(Class::Repeatable, ask).await?.map(|()| permit))
    }

    /// The client that passes a request on, and true if its caller is known by a certificate.
    pub(super) async fn sender(
        &self,
        upstream: &Upstream,
        Forward { origin, access, request, .. }: Forward<'_>,
    ) -> Result<(Client, bool), Failure> {
        if matches!(origin, Origin::Member) {
            return Ok((upstream.client.clone(), false));
        }
        // A certificate cannot be relayed. Its user is checked here, and the request goes out as the migration's user.
        let user = self.certified_user(origin);
        if let Some(user) = &user {
            let auth_state = match upstream.auth_state() {
                Some(auth_state) => auth_state,
                None => refresh(upstream).await?,
            };
            if auth_state.is_enabled() {
                let checked = self.check_certified(upstream, user, access, request).await;
                return checked.map(|()| (upstream.client.clone(), true)).map_err(Failure::Final);
            }
        }
        let client = upstream.client.on_behalf_of(origin.token());
        Ok((client.map_err(|error| Failure::of(error, Class::Once))?, user.is_some()))
    }

    fn certified_user(&self, origin: Origin<'_>) -> Option<Identity> {
        let Origin::Client(credentials) = origin else { return None };
        // A certificate without a usable URI names nobody, so the etcd refuses the request.
        self.authenticator.certified_user(credentials).ok().flatten()
    }

    /// Checks a caller that is known by its certificate. A denial, and any administrative request, is checked with a fresh auth state.
    async fn check_certified(
        &self,
        upstream: &Upstream,
        user: &Identity,
        access: Access,
        request: &Bytes,
    ) -> Result<(), CallError> {
        let check = |auth_state: &AuthState| match auth_state.is_enabled() {
            true => {
                user.check(auth_state)?;
                access.check(Some(user), auth_state, request, || self.member.0.reader().leases())
            }
            false => Ok(()),
        };
        let auth_state = upstream.auth_state().expect("the caller has read it");
        let checked = check(&auth_state);
        if self.phase().is_paused || (checked.is_ok() && !access.is_administrative()) {
            return checked;
        }
        // An operator must be able to examine the cluster, and to take over, while the etcd is down.
        let refreshed = timeout(REFRESH_WAIT_MAX, upstream.refresh_auth_state()).await;
        refreshed.ok().and_then(Result::ok).map_or(checked, |auth_state| check(&auth_state))
    }
}

async fn refresh(upstream: &Upstream) -> Result<Arc<AuthState>, Failure> {
    upstream.refresh_auth_state().await.map_err(|error| Failure::of(error, Class::Repeatable))
}

impl Probe {
    /// The probe for what a request reads or does on this member. The etcd checks its writes when they are passed on.
    fn of(access: Access, request: &Bytes) -> Result<Probe, CallError> {
        let below = |name: Bytes| {
            let [key, range_end] =
                [b'/', b'/' + 1].map(|last| [&name[..], &[last]].concat().into());
            Probe::Read { key, range_end }
        };
        Ok(match access {
            Access::Open => Probe::Nothing,
            Access::Keys(Keys::Range | Keys::Watch) => {
                let RangeRequest { key, range_end, .. } = decode(request)?;
                Probe::Read { key, range_end }
            }
            Access::Keys(Keys::History) => {
                Probe::Read { key: decode::<ChangesRequest>(request)?.key, range_end: Bytes::new() }
            }
            Access::Keys(Keys::Lock) => below(decode::<LockRequest>(request)?.name),
            Access::Keys(Keys::Candidates) => below(decode::<CampaignRequest>(request)?.name),
            Access::Keys(Keys::Leader) => below(decode::<LeaderRequest>(request)?.name),
            Access::Alarm if decode::<AlarmRequest>(request)?.action == AlarmAction::Get as i32 => {
                Probe::AnyUser
            }
            Access::AnyUser
            | Access::Keys(
                Keys::Put
                | Keys::DeleteRange
                | Keys::Revoked
                | Keys::Renewed
                | Keys::Locked
                | Keys::Proclaimed
                | Keys::Resigned,
            ) => Probe::AnyUser,
            // The requests among these that need less are passed on before they get here.
            Access::Keys(Keys::Txn | Keys::LeaseIfListed | Keys::AllLeases)
            | Access::Alarm
            | Access::Privileged(_)
            | Access::RootOrSelf
            | Access::RootOrOwnRole
            | Access::Root => Probe::Root,
        })
    }

    async fn ask(&self, caller: &Client) -> Result<(), Error> {
        let (answer, harmless) = match self {
            Probe::Nothing => return Ok(()),
            Probe::Root => return caller.role_list().await.map(drop),
            Probe::AnyUser => {
                // A denial for this key still proves that the etcd has accepted the token.
                (caller.range(revision_request(true)).await, EtcdError::PermissionDenied)
            }
            Probe::Read { key, range_end } => {
                // The etcd checks the permission first, and then reads nothing.
                let key = key.clone();
                let range_end = range_end.clone();
                let read =
                    RangeRequest { key, range_end, revision: i64::MAX, ..revision_request(true) };
                (caller.range(read).await, EtcdError::FutureRev)
            }
        };
        match answer {
            Err(error) if error.etcd() != Some(harmless) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
