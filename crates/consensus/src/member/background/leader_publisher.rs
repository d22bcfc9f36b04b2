//! Follows the engine: publishes the current leader, and tells the other parts of the member when it changes.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::leadership_log::LeadershipLog;
use crate::environment::{Environment, FatalError};
use crate::leases::LeaderState;
use crate::member::components::Shared;
use crate::peers::messages::position;
use crate::raft::adapters::Report;
use crate::raft::{Leadership, VotedLeader, confirmation, progress};

/// Interval at which a new leader is checked until a majority has confirmed it.
const SETTLE_INTERVAL: Duration = Duration::from_millis(10);

/// Follows openraft's state and publishes the leader. Returns when the member or openraft stops.
pub(crate) async fn run<E: Environment>(shared: Arc<Shared<E>>) {
    // Only wakes this loop: what has changed is read from the view.
    let mut server = shared.engine.server_metrics();
    let mut heartbeat_at = Duration::ZERO;
    let mut log = LeadershipLog::default();
    loop {
        let voted = shared.voted_leader();
        let (now, is_alone) = (shared.leadership.now(), shared.is_alone());
        let leads_others = !is_alone && voted.is_some_and(|leader| shared.is_me(leader.id));
        if leads_others && now >= heartbeat_at {
            heartbeat_at = now + shared.settings.heartbeat_interval;
            // If openraft has stopped, that is handled below.
            let _ = shared.engine.trigger().heartbeat().await;
        }
        let newly = shared.leadership.set_voted_leader(voted);
        let silence = voted.and_then(|leader| time_since_contact(&shared, leader));
        let leadership = reachable_leader(&shared, voted, silence);
        shared.leadership.publish(leadership);
        report_to_voters(&shared, voted);
        progress::record_last_index(&shared, voted);
        log.update(&shared.reading, leadership);
        if !is_alone && confirmation::is_round_due(&shared, voted, leadership.leader.is_none()) {
            let reads = shared.reading.reads.clone();
            E::spawn(async move {
                // Only the confirmations count here, not the index.
                let _ = reads.index_for_follower().await;
            });
        }
        shared.leasing.lease_deadlines.set_leadership(leads(&shared, voted, leadership));
        if newly {
            shared.writing.proposals.leadership_changed();
        }
        let settling = voted.is_some() && leadership.leader.is_none();
        let interval = shared.interval(shared.settings.heartbeat_interval);
        let interval = if settling { SETTLE_INTERVAL } else { interval };
        // The engine looks at the time for elections and heartbeats only. A vote, or another member, changes the
        // metrics that this loop waits for.
        shared.engine.runtime_config().tick(!shared.is_alone());
        let waiting = E::timeout(interval, server.changed());
        let stopped = shared.stop.stopped();
        let is_gone = match E::select2(Box::pin(stopped), Box::pin(waiting)).await {
            openraft::async_runtime::Select2::First(()) => return,
            openraft::async_runtime::Select2::Second(changed) => matches!(changed, Ok(Err(_))),
        };
        if is_gone || shared.view.failure().is_some() {
            // Not a failure if the member is being stopped.
            if !shared.stop.is_stopped() {
                // An engine that ended without an error has panicked.
                let failure = shared.view.failure().unwrap_or_else(|| "it panicked".to_owned());
                shared.stop.fail(FatalError::Engine(failure));
            }
            return;
        }
    }
}

fn reachable_leader<E: Environment>(
    shared: &Shared<E>,
    voted: Option<VotedLeader>,
    silence: Option<Duration>,
) -> Leadership {
    let term = shared.view.term();
    let is_confirmed = silence.is_some_and(|silence| silence < shared.settings.election_timeout);
    Leadership { leader: voted.filter(|_| is_confirmed).map(|leader| leader.id), term }
}

/// Time since a majority last confirmed this member as the leader or, on a follower, since the leader's last message.
fn time_since_contact<E: Environment>(shared: &Shared<E>, leader: VotedLeader) -> Option<Duration> {
    if !shared.is_me(leader.id) {
        return shared.leadership.silence();
    }
    let (stored, now) = (shared.view.membership(), shared.leadership.now());
    let membership = stored.membership();
    let confirmations = &shared.confirmations;
    let last = confirmations.last_by_majority(leader.term, membership, (leader.id, now));
    last.map(|at| now.saturating_sub(at))
}

/// The term in which this member leads, for lease expiry. None if it does not lead.
fn leads<E: Environment>(
    shared: &Shared<E>,
    voted: Option<VotedLeader>,
    leadership: Leadership,
) -> Option<LeaderState> {
    let me = voted.filter(|leader| shared.is_me(leader.id))?;
    Some(LeaderState { term: me.term, is_confirmed: leadership.leader == Some(me.id) })
}

/// Reports to [`Voters`](crate::raft::adapters::Voters) whether this member leads, and with which membership.
fn report_to_voters<E: Environment>(shared: &Shared<E>, voted: Option<VotedLeader>) {
    let leads = voted.filter(|leader| shared.is_me(leader.id));
    let (Some(VotedLeader { term, .. }), Some(applied)) = (leads, shared.reader.applied()) else {
        shared.voters.not_leading();
        return;
    };
    let stored = shared.view.settled_membership();
    match stored.as_ref().and_then(|stored| Some((stored, stored.log_id().as_ref()?))) {
        Some((stored, at)) => {
            let (membership, position) = (stored.membership(), position(at));
            shared.voters.leads(&Report { term, applied, membership, position });
        }
        None => shared.voters.not_leading(),
    }
}
