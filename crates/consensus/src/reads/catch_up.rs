//! A restarted member catches up with the cluster before it answers reads from its own state.
//!
//! Its log may hold writes that it acknowledged but does not know to be committed, and the others may have committed
//! more without it. So it asks a leader for the newest committed entry, and answers no read, not even a serializable
//! one, before it has applied that entry. Without a majority there is no leader to ask, and the member keeps waiting. A
//! member that was not restarted continues to answer serializable reads when the majority is lost.
//!
//! With autopilot, a listed voter has caught up only once its vote counts. Whoever sees a replacement serve may take the
//! next member down.

use std::sync::Arc;
use std::time::Duration;

use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use tokio::sync::watch;

use super::{ReadContext, rounds};
use crate::environment::{Environment, ReadBarrierError};

/// Retry interval while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// True once this member has caught up since its start. Never goes back to false.
pub(crate) struct CatchUp {
    is_done: watch::Sender<bool>,
}

impl Default for CatchUp {
    fn default() -> CatchUp {
        CatchUp { is_done: watch::Sender::new(false) }
    }
}

/// True if this member has caught up, and has not [deleted its state](crate::snapshots::replace) since.
pub(crate) fn is_done<E: Environment>(shared: &ReadContext<E>) -> bool {
    *shared.catch_up.is_done.borrow() && !shared.budget.awaits_snapshot()
}

/// Waits until this member has caught up, at most for the request timeout.
pub(crate) async fn wait<E: Environment>(shared: &ReadContext<E>) -> Result<(), ReadBarrierError> {
    if is_done(shared) {
        return Ok(());
    }
    let mut followed = shared.catch_up.is_done.subscribe();
    let done = Box::pin(async {
        let is_done = followed.wait_for(|is_done| *is_done).await.is_ok();
        while shared.budget.awaits_snapshot() {
            E::sleep(RETRY_DELAY).await;
        }
        is_done
    });
    let waiting = E::timeout(shared.settings.request_timeout(), done);
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(waiting)).await {
        Select2::First(()) => Err(ReadBarrierError::Stopped),
        Select2::Second(Ok(true)) => Ok(()),
        Select2::Second(Ok(false) | Err(_)) => Err(ReadBarrierError::Timeout),
    }
}

fn awaits_vote<E: Environment>(shared: &ReadContext<E>) -> bool {
    let id = shared.settings.id;
    shared.settings.autopilot.is_some()
        && shared.reader.members().iter().any(|member| member.id == id && !member.is_learner)
        && !shared.view.has_vote(id)
}

/// Catches up with the cluster. Returns when that is done, or when the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<ReadContext<E>>) {
    let catching_up = async {
        let mut has_warned = false;
        let begun = shared.leadership.now();
        let committed = loop {
            if let Some(position) = rounds::newest_committed(&shared).await {
                break position;
            }
            let waited = shared.leadership.now().saturating_sub(begun);
            if !has_warned && waited >= 3 * shared.settings.election_timeout {
                has_warned = true;
                let reachable = shared.peer_health.reachable();
                let reachable: Vec<String> = reachable.iter().map(MemberId::to_string).collect();
                tracing::warn!(
                    member = %shared.settings.id,
                    ?waited,
                    reachable_peers = reachable.join(", "),
                    "no leader since this member started: it answers only Status, health checks and snapshots; start \
                     the other members, or check that this one can reach them"
                );
            }
            E::sleep(RETRY_DELAY).await;
        };
        while shared.reads.applied_up_to(committed.index).await.is_err() {
            E::sleep(RETRY_DELAY).await;
        }
        debug_assert!(
            shared.reader.applied().is_some_and(|applied| applied.index >= committed.index),
            "caught up with {committed} at {:?}",
            shared.reader.applied()
        );
        while awaits_vote(&shared) {
            E::sleep(RETRY_DELAY).await;
        }
        // The leader's id is published shortly after the leader answers. Many clients ask for it first, so wait for it
        // too.
        let _ = shared.leadership.watch().wait_for(|known| known.leader.is_some()).await;
        let waited = shared.leadership.now().saturating_sub(begun);
        tracing::info!(
            index = committed.index,
            ?waited,
            "caught up with the cluster: serving reads"
        );
        shared.catch_up.is_done.send_replace(true);
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(catching_up)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}
