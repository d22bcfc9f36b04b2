//! The check of requests against the auth state that this member has applied.

use bytes::Bytes;
use kvorum_auth::{AuthError, KeyAccess};

use super::permit::{Checker, Permit, Requester};
use super::state::Context;
use crate::api::auth::{Identity, Password};
use crate::api::errors::CallError;

impl Context {
    pub(super) fn checker(&self) -> Checker<'_> {
        Checker { reader: self.member.0.reader(), authenticator: &self.authenticator }
    }
}

impl Requester {
    /// Checks one request of the call, and logs the reason if its external identity is refused.
    pub(crate) async fn check(
        &self,
        context: &Context,
        request: &Bytes,
    ) -> Result<Permit, CallError> {
        let checked = self.decide(context, request).await;
        if let Err(CallError::Unidentified(refusal)) = &checked {
            context.authenticator.log_refusal(self.address(), refusal);
        }
        checked
    }

    async fn decide(&self, context: &Context, request: &Bytes) -> Result<Permit, CallError> {
        if context.phase().is_replaying
            && let Some(permit) = Box::pin(context.authorize(self, request)).await?
        {
            return Ok(permit);
        }
        let denied = match self.check_here(context, request) {
            Ok(permit) => return Ok(permit),
            Err(denied) => denied,
        };
        // This member may not have applied yet what makes the request valid: a new user, token or permission.
        if context.leader().is_none() || context.read_barrier().await.is_err() {
            return Err(denied);
        }
        self.check_here(context, request)
    }

    /// Checks a request that carries a password.
    pub(crate) async fn check_password(
        &self,
        context: &Context,
        password: &Password,
        request: &Bytes,
    ) -> Result<Permit, CallError> {
        context.checker().check_password(self, password, request).await
    }

    /// The permit for a request, if it can be given without waiting.
    pub(crate) fn permit_now(&self, context: &Context, request: &Bytes) -> Option<Permit> {
        if context.phase().is_replaying { None } else { self.check_here(context, request).ok() }
    }

    /// Checks a request under the newest auth state that is applied here.
    fn check_here(&self, context: &Context, request: &Bytes) -> Result<Permit, CallError> {
        match context.checker().permit_while_open() {
            Some(permit) => Ok(permit),
            None => context.checker().check(self, request),
        }
    }

    /// Checks a running request again. `user` is the one that it was permitted for.
    pub(crate) fn check_again(
        &self,
        context: &Context,
        user: &Identity,
        request: &Bytes,
    ) -> Result<(), CallError> {
        context.checker().check_again(self, Some(user), request)
    }
}

impl Permit {
    /// The permit for any request while authentication is off, and no etcd is followed.
    pub(crate) fn while_open(context: &Context) -> Option<Permit> {
        context.checker().permit_while_open().filter(|_| !context.phase().is_replaying)
    }

    /// The permit for changes on this member. One that an etcd gave before a take-over is checked anew.
    pub(crate) fn for_changes(&self, context: &Context) -> Result<Permit, CallError> {
        match self.is_relayed() && !context.phase().is_replaying {
            true => context.checker().renew(self),
            false => Ok(self.clone()),
        }
    }

    /// Returns an error if the request would not be permitted any more. Call it after taking a view of the keys: the auth state
    /// is then not older than the view.
    pub(crate) fn confirm(&self, context: &Context) -> Result<(), CallError> {
        context.checker().confirm(self)
    }

    /// Checks keys that the request does not name, under the newest auth state that is applied here.
    pub(crate) fn check_keys(
        &self,
        context: &Context,
        check: impl FnOnce(KeyAccess<'_>) -> Result<(), AuthError>,
    ) -> Result<(), CallError> {
        let Some((user, ..)) = self.admitted() else { return Ok(()) };
        let auth_state = context.reader().auth().state();
        Ok(check(auth_state.key_access(user.claim(&auth_state))?)?)
    }
}
