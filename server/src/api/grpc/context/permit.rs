//! Permits: the proof that a request was checked.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use kvorum_auth::AuthState;
use kvorum_consensus::Sender;
use kvorum_machine::MachineReader;
use kvorum_proto::errors::EtcdError;

use super::access_rules::Access;
use crate::api::audit::{AuditLog, Audited};
use crate::api::auth::{Authenticator, Credentials, Identity, Name, Password};
use crate::api::errors::CallError;
use crate::net::caller::Caller;

/// The proof that a request was checked. The fields are private to this file, where the check is.
#[derive(Clone)]
pub(crate) struct Permit(State);

#[derive(Clone)]
enum State {
    /// Authentication was off when the request arrived.
    Open,
    /// An internal step that the member takes for a permitted request.
    Member,
    Checked(Arc<Checked>),
    /// The etcd that this cluster follows lets the client see what this request reads here. It checks the writes itself.
    Relayed(Arc<(Requester, Bytes)>),
}

/// The sender of a request that is passed on to an etcd.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// This member, for its own part in a permitted request.
    Member,
    /// A client without a user.
    Nobody,
    Client(&'a Credentials),
}

impl<'a> Origin<'a> {
    pub(super) fn token(self) -> Option<&'a [u8]> {
        if let Origin::Client(credentials) = self { credentials.token() } else { None }
    }
}

/// A request that was permitted.
struct Checked {
    requester: Requester,
    request: Bytes,
    user: Option<Identity>,
    /// The auth state that it was checked against last.
    auth_state: Arc<AuthState>,
}

/// A client with one call, whose requests are checked.
#[derive(Clone)]
pub(crate) struct Requester {
    method: &'static str,
    access: Access,
    credentials: Credentials,
    address: Option<IpAddr>,
    /// True once a request of this stream was permitted for a user.
    is_admitted: bool,
}

impl Requester {
    /// The client of a call of `method`, which needs `access`.
    pub(crate) fn new(
        method: &'static str,
        access: Access,
        headers: &HeaderMap,
        caller: &Caller,
    ) -> Requester {
        let credentials = Credentials::of(headers, caller);
        Requester { method, access, credentials, address: caller.address, is_admitted: false }
    }

    /// Records that a request of this stream has got `permit`. The stream then outlives changes that take nothing from its user.
    pub(crate) fn record_permit(&mut self, permit: &Permit) {
        self.is_admitted |= matches!(permit.0, State::Checked(_));
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        Origin::Client(&self.credentials)
    }

    pub(super) fn access(&self) -> Access {
        self.access
    }

    pub(super) fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// Begins the line in the audit log for one request of a stream. Other calls get theirs from the service.
    pub(crate) fn audit(
        &self,
        log: Option<&Arc<AuditLog>>,
        message: impl FnOnce() -> Bytes,
    ) -> Audited {
        let client = || (self.credentials.clone(), self.address);
        let audited = Audited::begin(log, self.method, client);
        audited.received(message);
        audited
    }
}

/// Checks the permissions of requests against the applied state.
#[derive(Clone, Copy)]
pub(super) struct Checker<'a> {
    pub(super) reader: &'a MachineReader,
    pub(super) authenticator: &'a Authenticator,
}

impl Checker<'_> {
    /// The permit for any request while authentication is off.
    pub(super) fn permit_while_open(self) -> Option<Permit> {
        (!self.reader.auth().is_enabled()).then_some(Permit(State::Open))
    }

    /// Checks a request under the newest auth state that is applied here.
    pub(super) fn check(self, requester: &Requester, request: &Bytes) -> Result<Permit, CallError> {
        let auth_state = self.reader.auth().state();
        if !auth_state.is_enabled() {
            return Ok(Permit(State::Open));
        }
        let user = match requester.access {
            // etcd does not even look at the token.
            Access::Open => None,
            _ if requester.is_admitted => {
                self.authenticator.identify_again(&requester.credentials, &auth_state)?
            }
            _ => self.authenticator.identify(&requester.credentials, &auth_state)?,
        };
        self.check_user(requester, user, request, auth_state)
    }

    /// Checks that a user, whose proof is valid under `auth_state`, may send a request.
    fn check_user(
        self,
        requester: &Requester,
        user: Option<Identity>,
        request: &Bytes,
        auth_state: Arc<AuthState>,
    ) -> Result<Permit, CallError> {
        requester.access.check(user.as_ref(), &auth_state, request, || self.reader.leases())?;
        let requester = requester.clone();
        let request = request.clone();
        Ok(Permit(State::Checked(Arc::new(Checked { requester, request, user, auth_state }))))
    }

    /// Checks a password, and that its user may send the request, under the newest auth state that is applied here.
    pub(super) async fn check_password(
        self,
        requester: &Requester,
        password: &Password,
        request: &Bytes,
    ) -> Result<Permit, CallError> {
        let auth_state = self.reader.auth().state();
        if !auth_state.is_enabled() || !self.authenticator.takes_passwords() {
            return self.check(requester, request);
        }
        let user = self.authenticator.verify(requester.address, password, &auth_state).await;
        let user = user.ok_or(EtcdError::AuthFailed)?;
        self.check_user(requester, Some(user), request, auth_state)
    }

    /// Rechecks a request of `user` that was permitted and is still running, such as a stream. The expiry of the user's
    /// token is ignored.
    pub(super) fn check_again(
        self,
        requester: &Requester,
        user: Option<&Identity>,
        request: &Bytes,
    ) -> Result<(), CallError> {
        let auth_state = self.reader.auth().state();
        if !auth_state.is_enabled() {
            return Ok(());
        }
        if let Some(user) = user {
            user.check(&auth_state)?;
        }
        requester.access.check(user, &auth_state, request, || self.reader.leases())
    }

    /// Returns an error if the request of a permit would not be permitted any more.
    pub(super) fn confirm(self, permit: &Permit) -> Result<(), CallError> {
        let auth = self.reader.auth();
        if !auth.is_enabled() {
            return Ok(());
        }
        match &permit.0 {
            State::Open => Err(EtcdError::UserEmpty.into()),
            State::Member | State::Relayed(_) => Ok(()),
            State::Checked(checked) => {
                let is_same = Arc::ptr_eq(&checked.auth_state, &auth.state());
                if is_same && !checked.requester.access.depends_on_leases() {
                    return Ok(());
                }
                self.check_again(&checked.requester, checked.user.as_ref(), &checked.request)
            }
        }
    }

    /// Checks the request of a permit again after the auth state has changed, and returns a permit under the new one.
    pub(super) fn renew(self, permit: &Permit) -> Result<Permit, CallError> {
        match &permit.0 {
            State::Checked(checked) => {
                let Checked { requester, request, user, .. } = &**checked;
                // Read first: if the auth state changes during the check, the command is refused as old once more.
                let auth_state = self.reader.auth().state();
                self.check_again(requester, user.as_ref(), request)?;
                let requester = requester.clone();
                let request = request.clone();
                let renewed = Checked { requester, request, user: user.clone(), auth_state };
                Ok(Permit(State::Checked(Arc::new(renewed))))
            }
            State::Relayed(relayed) => self.check(&relayed.0, &relayed.1),
            State::Open | State::Member => Ok(permit.clone()),
        }
    }
}

impl Permit {
    /// The permit of the member itself, for its own part in a request that was permitted.
    pub(super) fn of_member(&self) -> Permit {
        Permit(State::Member)
    }

    /// The permit for a request that the etcd has authorized.
    pub(super) fn relayed(requester: &Requester, request: &Bytes) -> Permit {
        Permit(State::Relayed(Arc::new((requester.clone(), request.clone()))))
    }

    /// True if the etcd that the cluster replayed has authorized the request.
    pub(crate) fn is_relayed(&self) -> bool {
        matches!(self.0, State::Relayed(_))
    }

    /// The sender of the requests that this one leads to at an etcd.
    pub(super) fn origin(&self) -> Origin<'_> {
        match &self.0 {
            State::Open => Origin::Nobody,
            State::Member => Origin::Member,
            State::Checked(checked) => checked.requester.origin(),
            State::Relayed(relayed) => relayed.0.origin(),
        }
    }

    /// True if authentication was off when the request arrived.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.0, State::Open)
    }

    /// The user that sent the request, and the auth state that allows it. `None` if no user was required.
    pub(crate) fn user(&self) -> Option<(Name, Arc<AuthState>)> {
        let State::Checked(checked) = &self.0 else { return None };
        checked.user.as_ref().map(|user| (user.name().clone(), checked.auth_state.clone()))
    }

    /// The user as it was admitted, its request, and the auth state that allows it. `None` if no user was required.
    pub(crate) fn admitted(&self) -> Option<(Identity, Bytes, Arc<AuthState>)> {
        let State::Checked(checked) = &self.0 else { return None };
        Some((checked.user.clone()?, checked.request.clone(), checked.auth_state.clone()))
    }

    /// The sender of the commands that the request leads to.
    pub(super) fn sender(&self) -> Sender {
        match &self.0 {
            State::Open => Sender::Nobody,
            // While the cluster follows, it refuses all commands that change keys or leases.
            State::Member | State::Relayed(_) => Sender::Member,
            State::Checked(checked) => match &checked.user {
                None => Sender::Nobody,
                Some(user) => Sender::User {
                    name: user.name().clone(),
                    auth_revision: checked.auth_state.revision(),
                },
            },
        }
    }
}
