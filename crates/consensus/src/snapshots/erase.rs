//! Removes the files of the log and the manifests that exist now, so that no deleted key or value is left in them.
//!
//! The log begins a new segment. Two checkpoints follow, since the log reaches back to the older one. Then the entries before
//! the new segment are purged, also those that were kept for lagging followers.

use std::time::Duration;

use kvorum_types::Position;

use super::{SnapshotContext, retention};
use crate::environment::{Environment, EraseError};
use crate::storage::snapshot_receive;

/// The interval at which the progress is checked.
const INTERVAL: Duration = Duration::from_millis(10);

/// The time that followers have to get the entries. After that they need a snapshot.
const FOLLOWER_TIME: Duration = Duration::from_secs(1);

/// Returns once the files are gone.
pub(crate) async fn erase<E: Environment>(shared: &SnapshotContext<E>) -> Result<(), EraseError> {
    let checkpoints = &shared.transfers.checkpoints;
    let began = shared.leadership.now();
    let applied = shared.reader.applied();
    let mut old_manifests = checkpoints.newest_first();
    old_manifests.retain(|info| Some(info.position) <= applied);
    snapshot_receive::delete_partial(&shared.incoming, &shared.transfers).await;
    shared.log.rotate();
    loop {
        let last_index = shared.log.rotated_end().map(|end| end.saturating_sub(1));
        let manifests = checkpoints.newest_first();
        let has_old =
            manifests.iter().any(|it| old_manifests.iter().any(|old| old.path == it.path));
        if last_index.is_none() && !has_old {
            return Ok(());
        }
        let waited = shared.leadership.now().saturating_sub(began);
        check_progress(shared, last_index, waited)?;
        let fallback = checkpoints.fallback().map(|info| info.position.index);
        let purgeable = last_index.min(shared.reader.applied().map(|at| at.index));
        if (has_old || fallback < purgeable) && !shared.schedule.skip_pauses() {
            shared.applier.want_checkpoint();
        }
        if let Some(index) = fallback.min(last_index) {
            let has_lagging =
                shared.view.matched_by_others().iter().any(|(_, at)| *at < Some(index));
            if !has_lagging || waited >= FOLLOWER_TIME {
                purge_up_to(shared, index).await;
            }
        }
        E::sleep(INTERVAL).await;
    }
}

/// Fails if waiting will not help.
fn check_progress<E: Environment>(
    shared: &SnapshotContext<E>,
    last_index: Option<u64>,
    waited: Duration,
) -> Result<(), EraseError> {
    if shared.stop.is_stopped() {
        return Err(EraseError::Stopped);
    }
    if waited < shared.settings.request_timeout() {
        return Ok(());
    }
    let store = shared.reader.store();
    if store.lacks_room()
        || store.is_discarded()
        || shared.log.is_full()
        || shared.schedule.lacks_room()
    {
        return Err(EraseError::NoSpace);
    }
    if shared.log.committed().max(shared.reader.applied()).map(|at| at.index) < last_index {
        return Err(EraseError::Uncommitted);
    }
    Ok(())
}

async fn purge_up_to<E: Environment>(shared: &SnapshotContext<E>, index: u64) {
    shared.retention.erase_up_to(index);
    retention::purge(shared).await;
    // The engine never asks twice for entries that the log has kept for the fallback.
    let forgotten = shared.view.purged_index().min(Some(index));
    let position =
        forgotten.and_then(|index| Some(Position::new(shared.log.term_at(index)?, index)));
    position.into_iter().for_each(|position| shared.log.purge(position));
}
