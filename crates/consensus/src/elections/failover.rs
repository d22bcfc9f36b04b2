//! Elects a new leader as soon as a quorum has lost the old one.
//!
//! A voter that has lost its leader ([`lost_leader`]) asks the other voters. If a quorum has lost the leader of the same
//! term, the one with the best log is nominated, as if that leader had transferred the leadership to it. Such a
//! candidate bypasses the voters' promise to the old leader, so one member alone must never cause it. Raft's safety does not
//! depend on any of this, and reads do not rest on the promise.
//!
//! If it fails, Raft's own timeout starts an election half an election timeout
//! later at the earliest. That timeout cannot be shortened: it is also the time after which a leader without
//! acknowledgements stops its heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use kvorum_policy::leadership::failover::{Action, Elector, decide};
use kvorum_policy::witness::WITNESS;
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use openraft::raft::TransferLeaderRequest;

use super::Elections;
use crate::environment::Environment;
use crate::health::lost_leader::{Followed, Loss};
use crate::peers::messages::codec;
use crate::raft::VotedLeader;

/// The first pause between two attempts. It doubles up to a heartbeat interval.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(2);

/// The failover attempts since the last contact with the leader.
struct Attempts {
    /// True once the leader was found to be lost.
    has_begun: bool,
    delay: Duration,
    /// The nominated voters that did not start an election.
    failed: BTreeSet<MemberId>,
}

impl Default for Attempts {
    fn default() -> Attempts {
        Attempts { has_begun: false, delay: RETRY_DELAY_MIN, failed: BTreeSet::new() }
    }
}

impl<E: Environment> Elections<E> {
    /// Runs until the member stops.
    pub(crate) async fn run_failovers(self: Arc<Self>) {
        let mut attempts = Attempts::default();
        let heartbeat = self.raft.heartbeat_interval();
        loop {
            let pause = self.check_leader(&mut attempts).await;
            let due = self.raft.now() + pause;
            // A closed connection ends the pause early, so a crashed leader is noticed without waiting for a timeout.
            drop(E::timeout(pause, Box::pin(self.health.inbound.closed.notified())).await);
            let now = self.raft.now();
            // This process was paused. Heartbeats may wait unread in its sockets.
            if now > due + heartbeat {
                self.health.inbound.excuse_idleness_until(now + 2 * heartbeat);
            }
        }
    }

    /// Replaces the leader if a quorum has lost it. Returns the time until the next check.
    async fn check_leader(&self, attempts: &mut Attempts) -> Duration {
        let heartbeat = self.raft.heartbeat_interval();
        let timeout = self.raft.election_timeout();
        let Some(followed) = self.health.followed().await else {
            *attempts = Attempts::default();
            return self.raft.interval(timeout / 2);
        };
        // The other voters may have had the last heartbeat a moment later.
        let idle_time_min = timeout + heartbeat / 2;
        if followed.idle_time < idle_time_min && self.health.inbound.has_any(followed.leader) {
            *attempts = Attempts::default();
            return idle_time_min - followed.idle_time;
        }
        if let Some(loss) = self.health.loss(&followed, idle_time_min).await {
            if !attempts.has_begun {
                attempts.has_begun = true;
                self.leader_lost.notify_one();
            }
            let leader = followed.leader;
            let term = followed.vote.leader_id.term;
            // Other voters run the same check, so this attempt is cancelled as soon as any of them succeeds.
            let replaced = self.raft.leader_is_replaced(VotedLeader { id: leader, term });
            let replacing = self.replace(&followed, loss, &mut attempts.failed);
            if let Select2::First(()) = E::select2(Box::pin(replaced), Box::pin(replacing)).await {
                *attempts = Attempts::default();
            }
        }
        let delay = attempts.delay;
        attempts.delay = heartbeat.min(2 * delay);
        delay
    }

    /// Nominates the best voter if a quorum has lost the leader. Returns if no election has begun in time.
    async fn replace(&self, followed: &Followed, loss: Loss, failed: &mut BTreeSet<MemberId>) {
        let action = self.poll_voters(followed, failed).await;
        if action == Action::AwaitQuorum || self.is_back(followed, loss).await {
            return;
        }
        // Every possible candidate has failed once: the next attempt starts over with all of them.
        let Action::Nominate(candidate) = action else { return failed.clear() };
        tracing::info!(lost = %followed.leader, ?loss, %candidate, "a quorum has lost the leader: electing another");
        let electing = async {
            self.nominate(followed, candidate).await;
            // On success the caller cancels this future, so reaching the timeout means that the candidate has failed.
            std::future::pending::<()>().await;
        };
        // The request takes a round trip, and the candidate syncs its vote before it asks for others.
        let time_limit = self.raft.election_timeout() / 4 + self.raft.round_trips.to(candidate);
        drop(E::timeout(time_limit, Box::pin(electing)).await);
        failed.insert(candidate);
    }

    /// Asks the other voters whether they have lost the leader too, and decides by their answers.
    async fn poll_voters(&self, followed: &Followed, failed: &BTreeSet<MemberId>) -> Action {
        let me = self.raft.id;
        let voter_sets = self.raft.voter_sets();
        let voters = self.raft.voters().into_iter().chain(self.raft.witness_id().map(|_| WITNESS));
        let others = voters.filter(|id| ![me, followed.leader].contains(id));
        let mut answers: FuturesUnordered<_> =
            others.map(|id| self.ask_elector(id, followed)).collect();
        let last = self.raft.log_end();
        let mut electors = vec![Elector { last, rank: self.health.own_candidacy().rank(), id: me }];
        while decide(&voter_sets, &electors, failed) == Action::AwaitQuorum {
            let Some(answer) = answers.next().await else { return Action::AwaitQuorum };
            electors.extend(answer);
        }
        // Voters that count different quorums could choose different candidates, which would split the vote.
        let rest = async {
            while let Some(answer) = answers.next().await {
                electors.extend(answer);
            }
        };
        drop(E::timeout(self.raft.heartbeat_interval() / 2, Box::pin(rest)).await);
        decide(&voter_sets, &electors, failed)
    }

    /// True if contact with the leader has resumed while the other voters were polled.
    async fn is_back(&self, followed: &Followed, loss: Loss) -> bool {
        match loss {
            Loss::Dead => self.health.inbound.has_any(followed.leader),
            Loss::Unresponsive => {
                self.health.followed().await.is_none_or(|now| now.idle_time < followed.idle_time)
            }
        }
    }

    async fn ask_elector(&self, id: MemberId, followed: &Followed) -> Option<Elector> {
        if id == WITNESS {
            let term = followed.vote.leader_id.term + 1;
            let (witness, last) = self.raft.witness_id().zip(self.raft.log_end())?;
            self.raft.witness.pre_vote::<E::Runtime>(witness, term, last).await.ok()?;
            return Some(Elector { id, last: None, rank: self.health.own_candidacy().rank() });
        }
        let member_id = self.raft.id.0;
        let lost_leader = Some(codec::vote_to_wire(&followed.vote));
        let request = peer::ProbeRequest { member_id, lost_leader, ..Default::default() };
        let reply = self.health.send_probe(id, request).await.filter(|it| it.has_lost_leader)?;
        let last = reply.last.map(codec::position_from_wire);
        Some(Elector { last, rank: self.health.candidacies.of(id).rank(), id })
    }

    /// Lets a voter stand at once. It does so only while it still follows the lost leader.
    async fn nominate(&self, followed: &Followed, id: MemberId) {
        if self.raft.is_me(id) {
            let request = TransferLeaderRequest::new(followed.vote, id.0, None);
            drop(self.raft.openraft.handle_transfer_leader(request).await);
        } else {
            let from_leader = Some(codec::vote_to_wire(&followed.vote));
            let request =
                Body::TransferRequest(peer::TransferRequest { from_leader, to: id.0, last: None });
            drop(self.raft.peers.get(id).control.call::<E::Runtime>(request).await);
        }
    }
}
