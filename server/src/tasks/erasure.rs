//! Erases what compactions have removed from all files of the member: on request, and otherwise once a week.
//!
//! | in | by |
//! |---|---|
//! | segments and their dictionaries | a defragmentation of the store |
//! | the log and older manifests | [`kvorum_consensus::Member::erase_old_files`] |
//! | the catalog's samples of the usage | [`UsageLog::erase_deleted_folders`] |

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use kvorum_catalog::Catalog;
use kvorum_consensus::{Clock, EraseError, WallClock};
use kvorum_mvcc::DefragmentationStatus;
use kvorum_peer::CoreMember;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::usage::UsageLog;

/// The interval at which a defragmentation is checked for its end.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The longest wait for the replaced segments to be deleted. Old views, and rewrites for later compactions, can put it off.
const FREE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time from the end of one erasure to the next. It leaves a day of the week for the work.
const REST: Duration = Duration::from_secs(6 * 24 * 3600);

/// The interval at which the member checks whether an erasure is due, and at which it looks at its clock, which may jump.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The erasures of one member.
pub(crate) struct Eraser {
    member: CoreMember,
    catalog: Option<Catalog>,
    usage_log: Arc<UsageLog>,
    clock: Clock,
    wall_clock: WallClock,
    /// The compaction revision of the last erasure in this run; 0 before the first.
    erased_revision: AtomicI64,
}

/// The reason why an erasure is incomplete.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ErasureError {
    #[error(
        "the next segment needs {needed_bytes} bytes of free space, the disk has {available_bytes}"
    )]
    NoSpace { needed_bytes: u64, available_bytes: u64 },
    #[error(transparent)]
    Log(#[from] EraseError),
}

impl Eraser {
    pub(crate) fn new(
        member: &CoreMember,
        catalog: Option<Catalog>,
        usage_log: Arc<UsageLog>,
        (clock, wall_clock): (Clock, WallClock),
    ) -> Arc<Eraser> {
        let (member, erased_revision) = (member.clone(), AtomicI64::new(0));
        Arc::new(Eraser { member, catalog, usage_log, clock, wall_clock, erased_revision })
    }

    /// Defragments the store, and returns when the files with compacted data are gone.
    pub(crate) async fn erase(&self) -> Result<(), ErasureError> {
        let store = self.member.reader().store();
        let (revision, bytes_before) = (store.compact_revision(), store.sizes().disk_bytes);
        self.defragment().await?;
        let _unpaused = store.unpause();
        if revision > self.erased_revision.load(Ordering::Relaxed) {
            self.member.erase_old_files().await?;
            let usage_log = self.usage_log.clone();
            // A catalog that fails is deleted.
            let _ = spawn_blocking(move || usage_log.erase_deleted_folders()).await;
            self.erased_revision.fetch_max(revision, Ordering::Relaxed);
            self.record_end().await;
        }
        let since = Instant::now();
        while store.retired_bytes() > 0
            && since.elapsed() < FREE_TIMEOUT
            && !self.member.is_stopped()
        {
            sleep(POLL_INTERVAL).await;
        }
        info!(bytes_before, bytes_after = store.sizes().disk_bytes, "defragmentation done");
        Ok(())
    }

    /// Erases whenever it is due, until the member stops.
    pub(crate) async fn run(self: Arc<Eraser>) {
        let mut ended_at = None;
        loop {
            let checks_at = self.clock.now() + CHECK_INTERVAL;
            while self.clock.now() < checks_at {
                sleep(LOOK_INTERVAL).await;
            }
            let revision = self.member.reader().store().compact_revision();
            if revision <= self.erased_revision.load(Ordering::Relaxed) {
                continue;
            }
            let now = self.wall_clock.unix_seconds();
            if !is_due(self.recorded_end().await.or(ended_at), now) {
                continue;
            }
            match self.erase().await {
                Ok(()) => ended_at = Some(self.wall_clock.unix_seconds()),
                Err(error) => {
                    warn!(%error, "cannot erase deleted data from the disk: retrying in an hour")
                }
            }
        }
    }

    async fn defragment(&self) -> Result<(), ErasureError> {
        let store = self.member.reader().store();
        let defragmentation = store.defragment();
        let mut stalled_since = None;
        loop {
            match defragmentation.status() {
                DefragmentationStatus::Done => return Ok(()),
                DefragmentationStatus::NoSpace { needed_bytes, available_bytes } => {
                    return Err(ErasureError::NoSpace { needed_bytes, available_bytes });
                }
                DefragmentationStatus::Running { .. } if self.member.is_stopped() => {
                    return Err(EraseError::Stopped.into());
                }
                DefragmentationStatus::Running { .. } => sleep(POLL_INTERVAL).await,
            }
            let is_stalled = store.lacks_room() || store.is_discarded();
            stalled_since = is_stalled.then(|| stalled_since.unwrap_or_else(Instant::now));
            if stalled_since.is_some_and(|since| since.elapsed() >= FREE_TIMEOUT) {
                return Err(EraseError::NoSpace.into());
            }
        }
    }

    async fn recorded_end(&self) -> Option<u64> {
        let catalog = self.catalog.clone()?;
        spawn_blocking(move || catalog.last_erasure()).await.ok()?.ok()?
    }

    async fn record_end(&self) {
        let Some(catalog) = self.catalog.clone() else { return };
        let now = self.wall_clock.unix_seconds();
        // Without the record, the next erasure comes earlier.
        let _ = spawn_blocking(move || catalog.set_last_erasure(now)).await;
    }
}

/// True if the last erasure is unknown, or long ago. Times are seconds since the Unix epoch; one in the future is not believed.
fn is_due(ended_at: Option<u64>, now: u64) -> bool {
    ended_at.and_then(|at| now.checked_sub(at)).is_none_or(|rested| rested >= REST.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erasure_is_due_after_six_days_or_at_any_doubt() {
        let now = 1_800_000_000;
        assert!(!is_due(Some(now), now) && !is_due(Some(now - REST.as_secs() + 1), now));
        for ended_at in [None, Some(now - REST.as_secs()), Some(now + 1)] {
            assert!(is_due(ended_at, now), "ended at {ended_at:?}");
        }
    }
}
