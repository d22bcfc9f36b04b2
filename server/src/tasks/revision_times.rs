//! The times of the member's revisions: the revision that was current at a time, and the catalog that indexes that.
//!
//! The time marks in the store are the source of truth. A member without a real data directory has no catalog, and scans them.

use std::sync::Arc;
use std::time::Duration;

use kvorum_catalog::{Catalog, LeftBehind, TimeError, Unavailable};
use kvorum_consensus::{Clock, WallClock};
use kvorum_metrics::Gauge;
use kvorum_mvcc::{StoreReader, View};
use kvorum_peer::CoreMember;
use kvorum_policy::compaction::periodic;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::config::{AutoCompaction, MemberConfig};

/// Interval at which new marks are indexed. A lookup scans those that are not indexed yet.
const INDEX_INTERVAL: Duration = Duration::from_secs(10);

/// The revision of a store that was never written to.
const EMPTY_REVISION: i64 = 1;

/// Lookups by time in one member's history. Methods that are not `async` may block for a second.
pub(crate) struct RevisionTimes {
    catalog: Option<Catalog>,
    store: StoreReader,
    clock: Clock,
    wall_clock: WallClock,
    /// The time for which periodic auto-compaction keeps history. `None`: no uptime is recorded.
    retention: Option<Duration>,
    /// The time on `clock` up to which the uptime is recorded.
    recorded_at: Mutex<Duration>,
}

impl RevisionTimes {
    /// The revision times of `member`, which marks its entries by `wall_clock` from now on.
    pub(crate) fn of(
        member: &CoreMember,
        catalog: Option<Catalog>,
        clock: Clock,
        wall_clock: WallClock,
        config: &MemberConfig,
    ) -> Arc<RevisionTimes> {
        member.set_wall_clock(wall_clock.clone());
        let retention = match config.maintenance.auto_compaction {
            AutoCompaction::Periodic(retention) => Some(retention),
            AutoCompaction::Off | AutoCompaction::Revisions(_) => None,
        };
        let store = member.reader().store().clone();
        let recorded_at = Mutex::new(clock.now());
        Arc::new(RevisionTimes { catalog, store, clock, wall_clock, retention, recorded_at })
    }

    /// The revision of `view` that was current at the end of a second since the Unix epoch.
    pub(crate) fn revision_at(&self, view: &View, second: u64) -> Result<i64, TimeError> {
        let now = self.wall_clock.unix_seconds();
        match &self.catalog {
            Some(catalog) => catalog.revision_at(view, second, now),
            None => kvorum_catalog::revision_at(view, second, now),
        }
    }

    /// Records the uptime, and finds the newest revisions that are older than the retention.
    pub(crate) fn expired_revisions(&self) -> Option<periodic::RevisionTimes> {
        let by_uptime = self.record_uptime()?;
        // A mark stands for a whole second, and all of it must be old enough.
        let age = self.retention?.as_millis().div_ceil(1000) + 1;
        let second = self.wall_clock.unix_seconds().checked_sub(u64::try_from(age).ok()?)?;
        let by_marks = self.revision_at(&self.store.view(), second).ok()?;
        Some(periodic::RevisionTimes {
            by_marks,
            by_uptime,
            oldest_revision: self.oldest_revision(),
        })
    }

    /// Keeps the catalog's index up to date until the member stops. While nothing changes, the catalog is not touched.
    pub(crate) async fn run(self: Arc<RevisionTimes>, member: CoreMember, indexed_revision: Gauge) {
        let Some(catalog) = &self.catalog else { return };
        // Until then the store may be behind the index.
        while member.caught_up().await.is_err() {
            sleep(INDEX_INTERVAL).await;
        }
        let mut indexed = None;
        loop {
            let revisions = (self.store.revision(), self.store.compact_revision());
            if revisions.0 > EMPTY_REVISION && indexed != Some(revisions) {
                let catalog = catalog.clone();
                let view = self.store.view();
                let updated = spawn_blocking(move || catalog.update(&view)).await;
                // A catalog that was discarded has been logged.
                if let Ok(progress) = updated.unwrap_or(Err(Unavailable)) {
                    indexed_revision.set(progress.revision);
                    if !progress.is_complete {
                        continue;
                    }
                    indexed = Some(revisions);
                }
            }
            sleep(INDEX_INTERVAL).await;
        }
    }

    /// Records the rest of this run's uptime, and closes the catalog, which may take up to `time_max`.
    pub(crate) fn close(&self, time_max: Duration) -> Result<(), LeftBehind> {
        self.record_uptime();
        self.catalog.as_ref().map_or(Ok(()), |catalog| catalog.close(time_max))
    }

    /// Returns the newest revision that is older than the retention by the uptime.
    fn record_uptime(&self) -> Option<i64> {
        let catalog = self.catalog.as_ref()?;
        let retention = self.retention?;
        // The revision is read first, so that it has existed by the time that is recorded with it.
        let revision = self.store.revision();
        let elapsed = {
            let mut recorded_at = self.recorded_at.lock();
            let now = self.clock.now();
            now.saturating_sub(std::mem::replace(&mut *recorded_at, now))
        };
        // With no history left to expire, an idle member writes nothing.
        if revision <= self.oldest_revision() {
            return None;
        }
        catalog.record_uptime(elapsed, revision, retention).ok()?
    }

    fn oldest_revision(&self) -> i64 {
        self.store.compact_revision().max(EMPTY_REVISION)
    }
}
