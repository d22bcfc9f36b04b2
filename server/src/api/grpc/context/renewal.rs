//! Renewal of leases, for clients and for the member's own calls.

use kvorum_types::LeaseId;

use super::permit::Permit;
use super::shared::Context;
use crate::api::errors::CallError;

impl Context {
    /// Keeps a lease alive, on the side of a live migration that has its deadline. Returns its TTL in seconds, 0 if the
    /// lease does not exist.
    pub(crate) async fn renew(&self, permit: &Permit, id: LeaseId) -> Result<i64, CallError> {
        if self.relay.is_armed()
            && let Some(ttl) = Box::pin(self.renew_upstream(permit, id)).await?
        {
            return Ok(ttl);
        }
        let permit = permit.for_changes(self)?;
        Ok(self.count_renewal(self.member.keep_alive(&permit, id).await?))
    }

    /// Keeps a lease alive if that is possible without waiting.
    pub(crate) fn renew_now(&self, permit: &Permit, id: LeaseId) -> Option<i64> {
        self.member.keep_alive_now(permit, id).map(|ttl| self.count_renewal(ttl))
    }

    /// Counts a renewed lease; a `ttl` of 0 means that the lease does not exist.
    fn count_renewal(&self, ttl: i64) -> i64 {
        if ttl > 0 {
            self.telemetry.metrics.operations.renewed.increment();
        }
        ttl
    }
}
