//! Renewal of leases, for clients and for the member's own calls.

use kvorum_types::LeaseId;

use crate::api::errors::CallError;
use crate::api::grpc::context::{Context, Permit};

/// Keeps a lease alive. Returns its TTL in seconds, 0 if the lease does not exist.
pub(crate) async fn renew(
    context: &Context,
    permit: &Permit,
    id: LeaseId,
) -> Result<i64, CallError> {
    if context.relay.is_armed()
        && let Some(ttl) = Box::pin(context.renew_upstream(permit, id)).await?
    {
        return Ok(ttl);
    }
    let permit = permit.for_changes(context)?;
    Ok(counted(context, context.member.keep_alive(&permit, id).await?))
}

/// Keeps a lease alive if that is possible without waiting.
pub(super) fn renew_now(context: &Context, permit: &Permit, id: LeaseId) -> Option<i64> {
    context.member.keep_alive_now(permit, id).map(|ttl| counted(context, ttl))
}

/// Counts a renewed lease; a `ttl` of 0 means that the lease does not exist.
fn counted(context: &Context, ttl: i64) -> i64 {
    if ttl > 0 {
        context.telemetry.metrics.operations.renewed.increment();
    }
    ttl
}
