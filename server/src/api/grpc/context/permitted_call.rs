//! A context together with a permit, for handlers that do several things for one request.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::{AuthError, KeyAccess};
use kvorum_machine::{PartialReply, Reply};
use kvorum_mvcc::View;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;

use super::permit::Permit;
use super::state::Context;
use super::upstream_requests::ROUTINGS_MAX;
use crate::api::errors::CallError;
use crate::limits::memory::Account;

/// The context of one permitted request.
#[derive(Clone)]
pub(crate) struct PermittedCall {
    pub(crate) context: Arc<Context>,
    pub(crate) permit: Permit,
    /// The account of the request's connection.
    pub(crate) account: Account,
}

impl PermittedCall {
    /// A view of the newest keys applied here.
    pub(crate) fn view(&self) -> Result<View, CallError> {
        self.context.view(&self.permit)
    }

    /// Returns an error if the request would not be permitted any more.
    pub(crate) fn confirm(&self) -> Result<(), CallError> {
        self.permit.confirm(&self.context)
    }

    /// Waits until the request is not permitted any more, and returns the reason. `check` covers keys that the request does not name.
    ///
    /// The user of a request that an etcd has permitted is not known here. So after the take-over, any change of users ends it.
    pub(crate) async fn revoked(
        &self,
        check: impl Fn(KeyAccess<'_>) -> Result<(), AuthError>,
    ) -> CallError {
        let PermittedCall { context, permit, .. } = self;
        let mut changes = context.auth_state_changed.clone();
        let mut replayed_version = context.reader().auth().state().version();
        loop {
            changes.mark_unchanged();
            if let Err(denied) = self.confirm().and_then(|()| permit.check_keys(context, &check)) {
                return denied;
            }
            let auth_state = context.reader().auth().state();
            if !permit.is_relayed() || context.phase().is_replaying {
                replayed_version = auth_state.version();
            } else if auth_state.is_enabled() && auth_state.version() != replayed_version {
                return CallError::AuthStateChanged;
            }
            if changes.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    /// Makes a write for a lock or an election, when it is its client's turn: a transaction, a delete, or the grant or
    /// revoke of a lease.
    ///
    /// Locks and elections are clients of the other services. A call of theirs may wait across a take-over, so a live
    /// migration routes each of its writes, by the rules of `dispatch/migration.rs`, and not the call.
    pub(crate) async fn write(
        &self,
        kind: CommandKind,
        request: Bytes,
    ) -> Result<Reply, CallError> {
        let PermittedCall { context, permit, account } = self;
        let _turn = context.turns.write(account.client(), request.len()).await?;
        for _ in 0..ROUTINGS_MAX {
            if context.relay.is_armed()
                && let Some(reply) = Box::pin(context.relay_command(permit, kind, &request)).await?
            {
                return Ok(reply);
            }
            match context.propose(permit, None, kind, request.clone()).await {
                Ok(reply) => return self.complete(reply).await,
                Err(error) if context.is_refused_by_migration(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Err(EtcdError::Corrupt.into())
    }

    /// Reads the values of a reply that has few.
    async fn complete(&self, reply: PartialReply) -> Result<Reply, CallError> {
        let PartialReply { reply, reads } = reply;
        let Some(reads) = reads else { return Ok(reply) };
        let view = reads.view().clone();
        let complete = move |view: &View| reads.complete(view, reply.clone());
        self.context.read(view, false, complete).await.map_err(CallError::after_write)
    }

    /// Returns the context for the member's own part in the request: to clean up after it, also when its user may do nothing
    /// any more, or to prepare what it needs.
    pub(crate) fn as_member(&self) -> PermittedCall {
        PermittedCall { permit: self.permit.of_member(), ..self.clone() }
    }
}
