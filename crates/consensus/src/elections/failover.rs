//! Elects a new leader as soon as a quorum has lost the old one.
//!
//! A voter that has lost its leader ([`lost_leader`]) asks the other voters. If a quorum has lost the leader of the same
//! term, the one with the best log is told to stand, as if that leader had transferred the leadership to it. Such a
//! candidate passes the voters' promise to the old leader, so one member alone must never cause it. Raft's safety does not
//! depend on any of this, and reads do not rest on the promise.
//!
//! If it fails, or with voters of older versions, the engine's own timeout starts an election half an election timeout
//! later at the earliest. That timeout cannot be shortened: it is also the time after which a leader without
//! acknowledgements stops its heartbeats.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{MemberId, Position};
use openraft::async_runtime::Select2;
use openraft::raft::TransferLeaderRequest;

use crate::environment::Environment;
use crate::health::lost_leader::{self, Followed, Loss};
use crate::health::{HealthContext, candidacies, member_probe};
use crate::peers::messages::codec;
use crate::raft::VotedLeader;

/// The first pause between two attempts. It doubles up to a heartbeat interval.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);

/// A voter that has lost the leader. The greatest one stands.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Witness {
    last: Option<Position>,
    rank: (bool, u32),
    id: Reverse<MemberId>,
}

/// The attempts since the leader was last in touch.
struct Attempts {
    delay: Duration,
    /// The voters that were told to stand, and did not.
    failed: BTreeSet<MemberId>,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts { delay: RETRY_DELAY_MIN, failed: BTreeSet::new() }
    }
}

/// Runs until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<HealthContext<E>>) {
    let watching = async {
        let (mut attempts, heartbeat) = (Attempts::default(), shared.settings.heartbeat_interval);
        loop {
            let pause = look(&shared, &mut attempts).await;
            let due = shared.leadership.now() + pause;
            drop(E::timeout(pause, Box::pin(shared.inbound.closed.notified())).await);
            let now = shared.leadership.now();
            if now > due + heartbeat {
                shared.inbound.excuse_silence_until(now + 2 * heartbeat);
            }
        }
    };
    E::select2(Box::pin(shared.stop.stopped()), Box::pin(watching)).await;
}

/// Replaces the leader if a quorum has lost it. Returns the time until the next look.
async fn look<E: Environment>(shared: &HealthContext<E>, attempts: &mut Attempts) -> Duration {
    let (heartbeat, timeout) =
        (shared.settings.heartbeat_interval, shared.settings.election_timeout);
    let Some(followed) = lost_leader::followed(shared).await else {
        *attempts = Attempts::default();
        return shared.interval(timeout / 2);
    };
    // The other voters may have had the last heartbeat a moment later.
    let silence_min = timeout + heartbeat / 2;
    if followed.silence < silence_min && shared.inbound.has_any(followed.leader) {
        *attempts = Attempts::default();
        return silence_min - followed.silence;
    }
    if let Some(loss) = lost_leader::loss(shared, &followed, silence_min).await {
        let (leader, term) = (followed.leader, followed.vote.leader_id.term);
        let replaced = shared.view.leader_is_replaced(VotedLeader { id: leader, term });
        let replacing = replace(shared, &followed, loss, &mut attempts.failed);
        if let Select2::First(()) = E::select2(Box::pin(replaced), Box::pin(replacing)).await {
            *attempts = Attempts::default();
        }
    }
    let delay = attempts.delay;
    attempts.delay = heartbeat.min(2 * delay);
    delay
}

/// Tells the best voter to stand if a quorum has lost the leader. Returns if no election has begun in time.
async fn replace<E: Environment>(
    shared: &HealthContext<E>,
    followed: &Followed,
    loss: Loss,
    failed: &mut BTreeSet<MemberId>,
) {
    let Some(witnesses) = quorum(shared, followed).await else { return };
    if is_back(shared, followed, loss).await {
        return;
    }
    let untried = witnesses.iter().filter(|it| !failed.contains(&it.id.0));
    let Some(Reverse(candidate)) = untried.max().map(|it| it.id) else { return failed.clear() };
    tracing::info!(lost = %followed.leader, ?loss, %candidate, "a quorum has lost the leader: electing another");
    let electing = async {
        nominate(shared, followed, candidate).await;
        std::future::pending::<()>().await;
    };
    // The request takes a round trip, and the candidate syncs its vote before it asks for others.
    drop(E::timeout(shared.settings.election_timeout / 4, Box::pin(electing)).await);
    failed.insert(candidate);
}

/// The voters that have lost the leader, if they are a quorum.
async fn quorum<E: Environment>(
    shared: &HealthContext<E>,
    followed: &Followed,
) -> Option<Vec<Witness>> {
    let (me, voter_sets) = (shared.settings.id, shared.view.voter_sets());
    let is_quorum = |witnesses: &[Witness]| {
        let count =
            |voters: &BTreeSet<_>| witnesses.iter().filter(|it| voters.contains(&it.id.0)).count();
        voter_sets.iter().all(|voters| count(voters) > voters.len() / 2)
    };
    let others = shared.view.voters().into_iter().filter(|id| ![me, followed.leader].contains(id));
    let mut answers: FuturesUnordered<_> = others.map(|id| ask(shared, id, followed)).collect();
    let last = shared.log.last().or(shared.log.purged());
    let mut witnesses =
        vec![Witness { last, rank: candidacies::own(shared).rank(), id: Reverse(me) }];
    while !is_quorum(&witnesses) {
        witnesses.extend(answers.next().await?);
    }
    // Voters that count different quorums could choose different candidates, which would split the vote.
    let rest = async {
        while let Some(answer) = answers.next().await {
            witnesses.extend(answer);
        }
    };
    drop(E::timeout(shared.settings.heartbeat_interval / 2, Box::pin(rest)).await);
    Some(witnesses)
}

/// True if the leader has been in touch again while the others were asked.
async fn is_back<E: Environment>(
    shared: &HealthContext<E>,
    followed: &Followed,
    loss: Loss,
) -> bool {
    match loss {
        Loss::Dead => shared.inbound.has_any(followed.leader),
        Loss::Silent => {
            lost_leader::followed(shared).await.is_none_or(|now| now.silence < followed.silence)
        }
    }
}

async fn ask<E: Environment>(
    shared: &HealthContext<E>,
    id: MemberId,
    followed: &Followed,
) -> Option<Witness> {
    let (member_id, lost_leader) =
        (shared.settings.id.0, Some(codec::vote_to_wire(&followed.vote)));
    let request = peer::ProbeRequest { member_id, lost_leader, ..Default::default() };
    let reply = member_probe::send(shared, id, request).await.filter(|it| it.has_lost_leader)?;
    let last = reply.last.map(codec::position_from_wire);
    Some(Witness { last, rank: shared.candidacies.of(id).rank(), id: Reverse(id) })
}

/// Lets a voter stand at once. It does so only while it still follows the lost leader.
async fn nominate<E: Environment>(shared: &HealthContext<E>, followed: &Followed, id: MemberId) {
    if shared.is_me(id) {
        let request = TransferLeaderRequest::new(followed.vote, id.0, None);
        drop(shared.engine.handle_transfer_leader(request).await);
    } else {
        let from_leader = Some(codec::vote_to_wire(&followed.vote));
        let request =
            Body::TransferRequest(peer::TransferRequest { from_leader, to: id.0, last: None });
        drop(shared.peers.get(id).control.call::<E::Runtime>(request).await);
    }
}
