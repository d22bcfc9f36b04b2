//! Moves the leadership away from a member whose disk stalls.
//!
//! Such a leader could go on, since its followers' disks can commit what it proposes. But then one more slow disk would
//! stop the cluster, entries waiting for its own disk would fill its memory, and it could not vote for a leader of the
//! next term. So a leader whose log has been at one write, or one sync, for longer than an election timeout hands over
//! to the voter that has the most of its log, and to the next one if that does not take over within an election
//! timeout. If the other voters that keep up are no majority by themselves, it keeps the leadership: no other member
//! could be elected before its disk is back.
//!
//! The old leader cannot save the new leader's term before its disk comes back. Until then its engine waits for that,
//! and its clients get an error that there is no leader. After that it is a follower.

use std::sync::Arc;

use openraft::async_runtime::Select2;

use super::transfer;
use crate::environment::{Environment, LOG_WRITER};
use crate::health::{HealthContext, candidacies};

/// The number of checks in a row, a heartbeat apart, that must find the log late. When a paused process resumes, all
/// steps look late at once and need a moment to end.
const SIGHTINGS: u32 = 3;

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<HealthContext<E>>) {
    let watching = async {
        let (mut sightings, mut attempt) = (0, 0);
        loop {
            shared.pause(shared.settings.heartbeat_interval).await;
            if !leads_on_a_stalled_disk(&shared) {
                (sightings, attempt) = (0, 0);
                continue;
            }
            sightings += 1;
            if sightings >= SIGHTINGS && transfer_away(&shared, attempt).await {
                attempt += 1;
            }
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(watching)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

/// True if this member leads, and its log has been at one step for an election timeout. A leader that hears from no
/// majority does not count: another may lead already, and its engine cannot save that term.
fn leads_on_a_stalled_disk<E: Environment>(shared: &HealthContext<E>) -> bool {
    let leads = shared.leadership.current().leader == Some(shared.settings.id);
    let time = shared.watchdog.time_in_step(LOG_WRITER);
    leads && time.is_some_and(|time| time >= shared.settings.election_timeout)
}

/// Hands the leadership over, with each attempt to the next candidate. False if no other member could be elected.
async fn transfer_away<E: Environment>(shared: &HealthContext<E>, attempt: usize) -> bool {
    let candidates = transfer::candidates(shared, shared.settings.election_timeout);
    let voters = shared.view.voters().len();
    let Some(to) = candidates.get(attempt % candidates.len().max(1)) else { return false };
    if candidates.len() <= voters / 2 {
        return false;
    }
    if let Some(suppressed) = shared.peers.warnings.pass("transfer from a stalled disk") {
        tracing::warn!(
            %to,
            suppressed,
            "the log's disk does not respond on this leader: transferring the leadership; check the disk"
        );
    }
    candidacies::decline(shared);
    if transfer::start_transfer(shared, *to).await.is_ok() {
        E::sleep(shared.settings.election_timeout).await;
    }
    true
}
