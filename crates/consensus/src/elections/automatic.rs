//! The task that gathers a leader's facts, and carries out the transfers that [`policy`] decides.

use std::sync::Arc;
use std::time::Duration;

use kvorum_types::MemberId;

use super::policy::{self, Facts, Follower, History, Reason, Transfer};
use super::transfer;
use crate::environment::{Environment, LOG_WRITER};
use crate::health::{HealthContext, candidacies, full_disks};
use crate::raft::progress;

/// The number of election timeouts for which a follower must have been unable to connect.
const BLOCKED_ELECTIONS: u32 = 5;

/// The number of election timeouts for which a follower's report of free space counts.
const REPORT_ELECTIONS: u32 = 2;

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<HealthContext<E>>) {
    let checking = async {
        let mut history = History::default();
        loop {
            let now = shared.leadership.now();
            let facts = gather(&shared, now);
            history.record_leader(shared.voted_leader().map(|it| it.id), &shared.view.voters());
            history.record_check(facts.as_ref(), now);
            match facts.and_then(|facts| policy::decide(&facts, &history, now)) {
                Some(decided) => {
                    history.record_attempt(decided.to, now);
                    carry_out(&shared, decided).await;
                }
                None => shared.pause(shared.settings.heartbeat_interval).await,
            }
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(checking)).await;
}

/// None unless this member leads, and a quorum confirms that. Otherwise another may lead already.
fn gather<E: Environment>(shared: &HealthContext<E>, now: Duration) -> Option<Facts> {
    shared.leadership.current().leader.filter(|id| shared.is_me(*id))?;
    let timeout = shared.settings.election_timeout;
    let blocked_since = now.checked_sub(BLOCKED_ELECTIONS * timeout);
    let blocked = blocked_since.map(|since| shared.one_way.blocked(since)).unwrap_or_default();
    let health = &shared.peer_health;
    let follower = |id: MemberId| Follower {
        id,
        candidacy: shared.candidacies.of(id),
        is_close: progress::keeps_up(shared, id, timeout / 4),
        has_space: !shared.full_disks.is_full(id)
            && health.silences.of(id, now).time <= REPORT_ELECTIONS * timeout,
        is_blocked: blocked.contains(&id),
        is_steady: health.time_in_touch(id, now) >= Some(shared.settings.health_interval),
    };
    Some(Facts {
        election_timeout: timeout,
        heartbeat_interval: shared.settings.heartbeat_interval,
        own: candidacies::own(shared),
        is_disk_full: full_disks::is_own_full(shared),
        log_step_time: shared.watchdog.time_in_step(LOG_WRITER).unwrap_or_default(),
        sync_count: shared.candidacies.sync_count(),
        voter_count: shared.view.voters().len(),
        followers: transfer::candidates(shared, timeout).into_iter().map(follower).collect(),
    })
}

async fn carry_out<E: Environment>(shared: &HealthContext<E>, Transfer { to, reason }: Transfer) {
    log(shared, to, reason);
    if matches!(reason, Reason::StalledDisk | Reason::Unreachable | Reason::SlowDisk) {
        candidacies::decline(shared);
    }
    if reason.is_urgent() {
        // The result is not awaited: a stalled leader learns it only once its disk has saved the new term.
        if transfer::start_transfer(shared, to).await.is_ok() {
            E::sleep(shared.settings.election_timeout).await;
        }
    } else if let Err(error) = transfer(shared, Some(to)).await {
        tracing::debug!(%to, %error, "cannot transfer the leadership, will retry");
    }
}

fn log<E: Environment>(shared: &HealthContext<E>, to: MemberId, reason: Reason) {
    let pass = || shared.peers.warnings.pass(&format!("transfer: {reason:?}"));
    let Some(suppressed) = (if reason.is_urgent() { pass() } else { Some(0) }) else { return };
    match reason {
        Reason::StalledDisk => tracing::warn!(
            %to,
            suppressed,
            "the log's disk does not respond on this leader: transferring the leadership; check the disk"
        ),
        Reason::FullDisk => tracing::warn!(
            member = %shared.settings.id,
            new_leader = %to,
            suppressed,
            "disk is full: transferring the leadership to a voter with free space; free or add disk space"
        ),
        Reason::Unreachable => tracing::warn!(
            %to,
            suppressed,
            "the followers cannot connect to this leader: transferring the leadership; check its peer port and the \
             limit on open files"
        ),
        Reason::SlowDisk => tracing::warn!(
            %to,
            sync_time = ?candidacies::own(shared).sync_time.unwrap_or_default(),
            their_sync_time = ?shared.candidacies.of(to).sync_time.unwrap_or_default(),
            "this leader's syncs are much slower than its followers': transferring the leadership; check the disk"
        ),
        Reason::Priority => {
            tracing::info!(%to, "a voter with a higher priority keeps up: it is to lead");
        }
    }
}
