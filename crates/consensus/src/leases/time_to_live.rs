//! Lease queries by clients: remaining time, TTL and keys.

use std::time::Duration;

use kvorum_lease::LeaseView;
use kvorum_types::LeaseId;

use super::Leases;
use super::requests::Remaining;
use crate::environment::{Environment, LeaseError, ReadBarrierError};

/// The state of a lease.
#[derive(Clone, Debug)]
pub struct TimeToLive {
    /// Remaining time in whole seconds; 0 if the lease is being expired.
    pub ttl: i64,
    /// The granted TTL in seconds, which a keep-alive restores.
    pub granted_ttl: i64,
    id: LeaseId,
    leases: LeaseView,
}

impl TimeToLive {
    /// The keys attached to the lease, in key order.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.leases.keys(self.id)
    }
}

impl<E: Environment> Leases<E> {
    /// Queries a lease. None if it does not exist.
    pub(crate) async fn time_to_live(&self, id: LeaseId) -> Result<Option<TimeToLive>, LeaseError> {
        let Remaining { left, read } = self.requests.look_up(id).await?;
        let Some(left) = left else { return Ok(None) };
        if let Some(read) = read {
            self.reads.applied_up_to(read.index).await.map_err(|error| match error {
                ReadBarrierError::TooManyRequests => LeaseError::TooManyRequests,
                ReadBarrierError::Timeout | ReadBarrierError::TimeoutApplying => {
                    LeaseError::Timeout
                }
                ReadBarrierError::Stopped => LeaseError::Stopped,
            })?;
        }
        let leases = self.raft.reader.leases();
        let Some(lease) = leases.get(id) else { return Ok(None) };
        let ttl = i64::try_from(left.as_secs()).unwrap_or(i64::MAX);
        Ok(Some(TimeToLive { ttl, granted_ttl: lease.ttl, id, leases }))
    }

    /// The ids of all leases that are applied on this member. If it knows the remaining times, those that expire first come
    /// first.
    pub(crate) fn ids_by_remaining(&self) -> Vec<LeaseId> {
        let ids = self.raft.reader.leases().iter().map(|(id, _)| id).collect::<Vec<_>>();
        let Some(remaining) = self.deadlines.remaining(None, &ids) else { return ids };
        let unknown = Duration::MAX;
        let mut sorted = ids.into_iter().zip(remaining).collect::<Vec<_>>();
        // The sort is stable: leases that expire at the same time stay ordered by id.
        sorted.sort_by_key(|(_, remaining)| remaining.unwrap_or(unknown));
        sorted.into_iter().map(|(id, _)| id).collect()
    }
}
