//! Follows Raft: publishes the current leader, and tells the other components of the member when it changes.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::leadership_log::LeadershipLog;
use crate::environment::{Environment, FatalError};
use crate::health::Health;
use crate::leases::LeaseDeadlines;
use crate::peers::messages::position;
use crate::raft::adapters::Report;
use crate::raft::{Leadership, RaftMember, VotedLeader};
use crate::reads::ReadIndex;
use crate::writes::Proposals;

/// Interval at which a new leader is checked until a majority has confirmed it.
const SETTLE_INTERVAL: Duration = Duration::from_millis(10);

/// The task, with the components that depend on the leader.
pub(crate) struct LeaderPublisher<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) read_index: Arc<ReadIndex<E>>,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) lease_deadlines: Arc<LeaseDeadlines>,
}

impl<E: Environment> LeaderPublisher<E> {
    /// Follows openraft's state and publishes the leader. Returns when the member or openraft stops.
    pub(crate) async fn run(self) {
        // Only wakes this loop: what has changed is read from the view.
        let mut server = self.raft.openraft.server_metrics();
        let mut heartbeat_at = Duration::ZERO;
        let mut log = LeadershipLog::default();
        loop {
            let voted = self.raft.voted_leader();
            let leading_term = voted.filter(|it| self.raft.is_me(it.id)).map(|it| it.term);
            let now = self.raft.now();
            let is_alone = self.raft.is_alone();

            // A leader triggers its heartbeats here. openraft's own are rarer, because their interval is also their time limit.
            let is_heartbeat_due = leading_term.is_some() && !is_alone && now >= heartbeat_at;
            if is_heartbeat_due {
                heartbeat_at = now + self.raft.heartbeat_interval();
                // If openraft has stopped, that is handled below.
                let _ = self.raft.openraft.trigger().heartbeat().await;
            }

            // Publish the leader, but only while it is in touch: clients must not wait for a leader that is cut off.
            let has_changed = self.raft.leadership.set_voted_leader(voted);
            let contact_age = voted.and_then(|leader| self.time_since_contact(leader));
            let is_confirmed = contact_age.is_some_and(|age| age < self.raft.election_timeout());
            let leader = voted.filter(|_| is_confirmed).map(|leader| leader.id);
            let leadership = Leadership { leader, term: self.raft.term() };
            self.raft.leadership.publish(leadership);

            // Update the components that depend on who leads.
            self.report_to_sole_member(leading_term);
            self.raft.record_last_index(leading_term);
            self.raft.choose_report_recipients();
            log.update(&self.raft, &self.health, self.read_index.has_caught_up(), leadership);
            if !is_alone {
                self.start_round_if_due(leading_term, is_confirmed);
            }
            self.lease_deadlines.set_leadership(leading_term, self.raft.barrier_time_max());
            if has_changed {
                self.proposals.leadership_changed();
                self.connect_to_leader(voted);
            }

            // Wait for the next change. A confirmation changes no metric, so an unconfirmed leader is polled more often.
            let is_settling = voted.is_some() && !is_confirmed;
            let usual_interval = self.raft.interval(self.raft.heartbeat_interval());
            let interval = if is_settling { SETTLE_INTERVAL } else { usual_interval };
            // Raft checks the time for elections and heartbeats only. A vote, or another member, changes the
            // metrics that this loop waits for.
            self.raft.openraft.runtime_config().tick(!self.raft.is_alone());
            let woken = E::timeout(interval, server.changed()).await;

            // openraft closes the channel of its metrics when it exits.
            let has_raft_exited = matches!(woken, Ok(Err(_)));
            if has_raft_exited || self.raft.failure().is_some() {
                self.fail_unless_stopping();
                return;
            }
        }
    }

    /// Starts a round of confirmations without a read, so that a leader notices when it has lost its quorum.
    fn start_round_if_due(&self, leading_term: Option<u64>, is_confirmed: bool) {
        if self.raft.is_round_due(leading_term, !is_confirmed) {
            let reads = self.read_index.reads.clone();
            // Only the confirmations count here, not the index.
            E::spawn(async move { _ = reads.index_for_follower().await });
        }
    }

    /// Stops the member with a fatal error after openraft has exited, unless the member itself has stopped openraft.
    fn fail_unless_stopping(&self) {
        let is_expected = self.raft.stop.is_stopped() || self.raft.attempt.is_aborting();
        if !is_expected {
            // If Raft exited without an error, it has panicked.
            let failure = self.raft.failure().unwrap_or_else(|| "it panicked".to_owned());
            self.raft.stop.fail(FatalError::Raft(failure));
        }
    }

    /// Opens a follower's connection for read barriers and keep-alives. Connecting to a distant leader takes longer than a backup
    /// waits for its read barrier.
    fn connect_to_leader(&self, leader: Option<VotedLeader>) {
        if let Some(leader) = leader.filter(|leader| !self.raft.is_me(leader.id)) {
            self.raft.peers.get(leader.id).forward.open::<E::Runtime>();
        }
    }

    /// Time since a majority last confirmed this member as the leader or, on a follower, since the leader's last message.
    fn time_since_contact(&self, leader: VotedLeader) -> Option<Duration> {
        if !self.raft.is_me(leader.id) {
            return self.raft.leadership.idle_time();
        }
        let stored = self.raft.membership();
        let now = self.raft.now();
        let membership = stored.membership();
        let confirmations = &self.raft.confirmations;
        let last = confirmations.last_by_majority(leader.term, membership, leader.id, now);
        last.map(|at| now.saturating_sub(at))
    }

    /// Reports to [`SoleMember`](crate::raft::adapters::SoleMember) whether this member leads, and with which membership.
    fn report_to_sole_member(&self, leading_term: Option<u64>) {
        if let Some(term) = leading_term
            && let Some(applied) = self.raft.reader.applied()
            && let Some(stored) = self.raft.settled_membership()
            && let Some(position) = stored.log_id().as_ref().map(position)
        {
            let membership = stored.membership();
            self.raft.sole_member.leads(&Report { term, applied, membership, position });
        } else {
            self.raft.sole_member.not_leading();
        }
    }
}
