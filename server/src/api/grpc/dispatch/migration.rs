//! The layer of the live migration, in front of the unary handlers: sends a request to the side that answers it.
//!
//! ```text
//! request --> route --+--> the etcd                      while this cluster replays it; waits during a pause
//!               ^     +--> permit --> handler --> log    otherwise
//!               |                                  |
//!               +--- refused by a migration alarm -+
//! ```
//!
//! The phase may change between the routing of a write and its entry in the log. The write cannot slip through, because
//! the routing is not the fence: the phase is an alarm in the log, and the state machine refuses every write that comes
//! after it. A refused write has changed nothing, so it is routed again, and its client sees no error.
//!
//! The [table](super::table) says which methods go to the etcd, and which are refused meanwhile. `context/upstream_requests.rs` calls the etcd.

use bytes::Bytes;
use kvorum_proto::errors::EtcdError;

use super::method::Unary;
use super::service::IncomingCall;
use crate::api::audit::Audited;
use crate::api::auth::Credentials;
use crate::api::errors::CallError;
use crate::api::grpc::context::{Access, Origin, ROUTINGS_MAX, Relayed};
use crate::api::grpc::wire::reply::{self, Answered};

impl IncomingCall<'_> {
    /// Answers a request by its handler, or by the etcd of a live migration.
    pub(super) async fn route(
        &self,
        handler: &Unary,
        encoded: &Bytes,
        audited: &Audited,
    ) -> Result<Answered, CallError> {
        let IncomingCall { context, method, .. } = *self;
        for _ in 0..ROUTINGS_MAX {
            // Boxed, to keep the tasks small where no migration runs.
            if context.relay.is_armed()
                && method.relayed != Relayed::Never
                && let Some(response) = Box::pin(self.relay(encoded, audited)).await?
            {
                return Ok(Answered::One(response));
            }
            let call = self.permit(encoded.clone(), audited).await?;
            let is_write = method.relayed == Relayed::Write;
            let is_replaying = call.permit.is_relayed();
            match method.relayed {
                // The replay has begun since the routing. The etcd's permit does not cover a write, which only the etcd
                // checks. A learner passes nothing on: its handler refuses the write.
                Relayed::Write if is_replaying && !context.refuses_as_learner() => continue,
                Relayed::RefusedRead if is_replaying => return Err(CallError::WhileMigrating),
                Relayed::RefusedWrite if context.phase().is_migrating() => {
                    return Err(CallError::WhileMigrating);
                }
                _ => {}
            }
            match handler.answer(call, method.is_listing).await {
                Err(error) if is_write && context.is_refused_by_migration(&error) => {}
                answered => return answered,
            }
        }
        Err(EtcdError::Corrupt.into())
    }

    /// Passes a request on to the etcd of a live migration, and returns its response. None: this member answers.
    async fn relay(&self, encoded: &Bytes, audited: &Audited) -> Result<Option<Bytes>, CallError> {
        let IncomingCall { context, method, headers, caller, .. } = *self;
        let credentials = Credentials::of(headers, caller);
        let from = Origin::Client(&credentials);
        let relayed =
            context.relay(method.path, method.access, method.relayed, from, encoded).await;
        let Some(response) = relayed.transpose() else { return Ok(None) };
        // The etcd checks the permission. A denial shows in the audit log as the request's error.
        audited.permitted(|| None);
        let response = response?;
        audited.relayed(&response);
        if method.access != Access::Open && credentials.token().is_some() {
            caller.account.log_in();
        }
        if method.relayed != Relayed::Write {
            caller.account.admit_response(response.len())?;
        }
        Ok(Some(caller.account.hold(reply::frame_encoded(&response)?)))
    }
}
