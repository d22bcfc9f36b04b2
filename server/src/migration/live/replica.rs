//! Replays the revisions and leases of one cluster in another: in this one before a take-over, in an etcd on the way back.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use kvorum_proto::api::mvccpb::KeyValue;

use super::changes::{Changes, Revision};
use super::error::{MigrateError, Result};
use super::progress::ProgressTracker;
use super::remote::Remote;

/// Number of leases that are looked up at a time.
const LOOKUPS_MAX: usize = 64;

/// The TTL in seconds of a lease that the source has ended before it was looked up. The deletion of its keys follows.
const ENDED_TTL: i64 = 3600;

/// The cluster that replays the revisions of another one. Reads return None if their revision was compacted.
pub(super) trait Replica {
    /// The last revision that was replayed.
    fn revision(&self) -> i64;

    fn has_lease(&self, id: i64) -> bool;

    fn lease_ids(&self) -> BTreeSet<i64>;

    /// Applies revisions of `source`, after the grants of the leases that they name.
    async fn apply(&self, source: &Remote, grants: &[Grant], revisions: &[Revision]) -> Result<()>;

    /// Grants and ends leases, and returns true if there was nothing to do. A lease that still has keys stays: the source
    /// has deleted them in a revision that is not replayed yet.
    async fn change_leases(&self, changes: LeaseChanges) -> Result<bool>;

    /// Drops the history up to a revision, unless that has been done.
    async fn compact(&self, revision: i64) -> Result<()>;

    /// The hash of all data up to a revision, and the compaction revision at that time.
    async fn hash(&self, revision: i64) -> Result<Option<(u32, i64)>>;

    /// Some keys at a revision, from `start` on.
    async fn page(&self, revision: i64, start: Bytes) -> Result<Option<Page>>;
}

/// Some keys of a replica, in order.
#[derive(Debug, Default)]
pub(super) struct Page {
    pub(super) keys: Vec<KeyValue>,
    /// True if no key comes after them.
    pub(super) is_last: bool,
}

/// A lease to be granted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Grant {
    pub(super) id: i64,
    /// The TTL in seconds.
    pub(super) ttl: i64,
}

/// The changes that make the leases of a replica those of its source.
#[derive(Default)]
pub(super) struct LeaseChanges {
    pub(super) granted: Vec<Grant>,
    pub(super) ended: Vec<i64>,
}

impl LeaseChanges {
    pub(super) async fn find(source: &Remote, replica: &impl Replica) -> Result<LeaseChanges> {
        let known = replica.lease_ids();
        let expected = source.leases().await?;
        let granted = ttls(source, &expected - &known).await?;
        // One that has ended since it was listed needs no grant.
        let granted = granted.into_iter().filter_map(|(id, ttl)| Some(Grant { id, ttl: ttl? }));
        Ok(LeaseChanges { granted: granted.collect(), ended: Vec::from_iter(&known - &expected) })
    }
}

/// A replica with the watch that feeds it. After a call was cancelled it may lack revisions that the watch has passed.
pub(super) struct Replay<'a, R> {
    pub(super) source: &'a Remote,
    pub(super) replica: &'a R,
    pub(super) changes: Changes,
}

impl<'a, R: Replica> Replay<'a, R> {
    /// Begins after the replica's revision. At most `batch_max` revisions are applied at a time.
    pub(super) fn new(source: &'a Remote, replica: &'a R, batch_max: usize) -> Replay<'a, R> {
        Replay { source, replica, changes: Changes::after(source, replica.revision(), batch_max) }
    }

    /// Applies the next revisions of the watch.
    pub(super) async fn apply(&self, revisions: &[Revision]) -> Result<()> {
        let events = revisions.iter().flat_map(|revision| &revision.events);
        let ids = events.filter_map(|event| event.kv.as_ref()).map(|kv| kv.lease);
        let missing = ids.filter(|id| *id != 0 && !self.replica.has_lease(*id)).collect();
        let grant = |(id, ttl): (i64, Option<i64>)| Grant { id, ttl: ttl.unwrap_or(ENDED_TTL) };
        let grants: Vec<Grant> = ttls(self.source, missing).await?.into_iter().map(grant).collect();
        self.replica.apply(self.source, &grants, revisions).await
    }

    /// Makes the leases those of the source. True if they already were.
    pub(super) async fn sync_leases(&self) -> Result<bool> {
        self.replica.change_leases(LeaseChanges::find(self.source, self.replica).await?).await
    }

    /// Replays until at most `lag_max` revisions are missing.
    pub(super) async fn reduce_lag(
        &mut self,
        lag_max: i64,
        progress: &ProgressTracker,
    ) -> Result<()> {
        loop {
            let newest = self.source.revision(false).await?;
            progress.record(newest, self.replica.revision());
            if newest - self.replica.revision() <= lag_max {
                return Ok(());
            }
            self.catch_up(newest).await?;
        }
    }

    /// Replays the last revisions and leases of a source that takes no more writes. Returns its revision.
    pub(super) async fn drain(&mut self) -> Result<i64> {
        let last = self.source.revision(true).await?;
        self.catch_up(last).await?;
        while !self.sync_leases().await? {}
        Ok(last)
    }

    async fn catch_up(&mut self, revision: i64) -> Result<()> {
        while self.replica.revision() < revision {
            let revisions = self.changes.next().await?;
            self.apply(&revisions).await?;
        }
        Ok(())
    }
}

/// The TTLs with which leases were granted; None for one that has ended.
async fn ttls(source: &Remote, ids: BTreeSet<i64>) -> Result<Vec<(i64, Option<i64>)>> {
    let lookups = stream::iter(ids);
    let lookups =
        lookups.map(|id| async move { Ok::<_, MigrateError>((id, source.lease_ttl(id).await?)) });
    lookups.buffer_unordered(LOOKUPS_MAX).try_collect().await
}
