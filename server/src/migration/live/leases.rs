//! The leases of the source, and those that the cluster which replays its revisions lacks.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::changes::Revision;
use super::error::{MigrateError, Result};
use super::remote::Remote;

/// Number of leases that are looked up at a time.
const LOOKUPS_MAX: usize = 64;

/// The TTL in seconds of a lease that the source has ended before it was looked up. The deletion of its keys follows.
const ENDED_TTL: i64 = 3600;

/// A lease to be granted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Grant {
    pub(super) id: i64,
    /// The TTL in seconds.
    pub(super) ttl: i64,
}

/// The leases that these revisions attach keys to and that are not known yet.
pub(super) async fn named(
    source: &Remote,
    revisions: &[Revision],
    is_known: impl Fn(i64) -> bool,
) -> Result<Vec<Grant>> {
    let events = revisions.iter().flat_map(|revision| &revision.events);
    let ids = events.filter_map(|event| event.kv.as_ref()).map(|kv| kv.lease);
    let missing: BTreeSet<i64> = ids.filter(|id| *id != 0 && !is_known(*id)).collect();
    let granted = ttls(source, missing).await?;
    Ok(granted.into_iter().map(|(id, ttl)| Grant { id, ttl: ttl.unwrap_or(ENDED_TTL) }).collect())
}

/// The leases to be granted and those to be ended, so that the known ones become those of the source.
pub(super) async fn differences(
    source: &Remote,
    known: BTreeSet<i64>,
) -> Result<(Vec<Grant>, Vec<i64>)> {
    let wanted = source.leases().await?;
    let granted = ttls(source, wanted.difference(&known).copied().collect()).await?;
    // One that has ended since it was listed needs no grant.
    let granted = granted.into_iter().filter_map(|(id, ttl)| Some(Grant { id, ttl: ttl? }));
    Ok((granted.collect(), known.difference(&wanted).copied().collect()))
}

/// The TTLs with which leases were granted; None for one that has ended.
async fn ttls(source: &Remote, ids: BTreeSet<i64>) -> Result<Vec<(i64, Option<i64>)>> {
    let lookups = stream::iter(ids);
    let lookups =
        lookups.map(|id| async move { Ok::<_, MigrateError>((id, source.lease_ttl(id).await?)) });
    lookups.buffer_unordered(LOOKUPS_MAX).try_collect().await
}
