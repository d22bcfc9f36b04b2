//! Health of the other members: which of them respond, and since when.
//!
//! etcd allows membership changes only if the voters have been connected for a while, and there every member is
//! connected to all others, whoever leads. So here every member sends a small probe to every other one from time to
//! time, and a new leader knows as much about the others as an old one.
//!
//! A member counts as in touch from its first answer on the current connection. An answer that does not come in
//! time ends that, and so does a broken connection: after any gap, however short, the time starts again at
//! zero.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_types::MemberId;
use parking_lot::Mutex;

use super::Health;
use super::unresponsive::Downtimes;
use crate::environment::{Environment, Observation};

/// The time since which each other member has been in touch, and the time of its last answer.
#[derive(Default)]
pub(crate) struct PeerHealth {
    since: Mutex<BTreeMap<MemberId, ContactPeriod>>,
    pub(crate) downtimes: Downtimes,
    /// Members whose link is being checked for a block in one direction.
    checked: Mutex<BTreeSet<MemberId>>,
}

/// The start of a period without gaps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct ContactPeriod {
    /// Number of the connection to the member, counted from 1.
    connection: u64,
    /// Time by the clock of [`LeadershipTracker`](crate::raft::LeadershipTracker).
    at: Duration,
}

impl PeerHealth {
    /// Records an answer on the member's nth connection. Returns how long the member has been in touch.
    fn record_answer(&self, id: MemberId, connection: u64, now: Duration) -> Duration {
        self.downtimes.record_answer(id, now);
        let mut since = self.since.lock();
        let fresh = ContactPeriod { connection, at: now };
        let known = since.entry(id).or_insert(fresh);
        if known.connection != connection {
            *known = fresh;
        }
        now.saturating_sub(known.at)
    }

    /// Records that a member did not answer in time. True if it was in touch until then.
    fn record_miss(&self, id: MemberId) -> bool {
        self.since.lock().remove(&id).is_some()
    }

    pub(super) fn is_reachable(&self, id: MemberId) -> bool {
        self.since.lock().contains_key(&id)
    }

    /// The number of the connection on which a member is in touch.
    fn connection_to(&self, id: MemberId) -> Option<u64> {
        self.since.lock().get(&id).map(|period| period.connection)
    }

    /// The time for which a member has been in touch without a gap. None if it is not.
    pub(crate) fn time_in_touch(&self, id: MemberId, now: Duration) -> Option<Duration> {
        self.since.lock().get(&id).map(|period| now.saturating_sub(period.at))
    }

    /// The time of a member's last answer. None if it has never answered.
    pub(crate) fn heard_at(&self, id: MemberId) -> Option<Duration> {
        self.downtimes.heard_at(id)
    }

    /// The members that are in touch.
    pub(crate) fn reachable(&self) -> Vec<MemberId> {
        self.since.lock().keys().copied().collect()
    }

    /// Forgets all members except `ids`.
    fn retain(&self, ids: &[MemberId]) {
        self.since.lock().retain(|id, _| ids.contains(id));
    }
}

impl<E: Environment> Health<E> {
    /// Sends probes until the member stops.
    pub(crate) async fn run_probes(self: Arc<Self>) {
        loop {
            if self.raft.leads() {
                self.cluster_clock.lead();
            }
            let others = self.others();
            self.update_downtimes(&others);
            self.peer_health.retain(&others);
            self.clocks.retain(&others);
            self.standings.retain(&others);
            self.candidacies.retain(&others);
            self.deployments.retain(&others);
            self.one_way.retain(&others);
            self.peers.dialer.retain(&others);
            self.raft.round_trips.retain(&others);
            // Each probe has a task of its own and waits for no earlier one. So the time between two answers does not depend on
            // the distance. The time limits of a probe bound the number of these tasks.
            for id in others {
                self.raft.spawn(self.clone().probe_link(id));
            }
            self.raft.pause(self.raft.election_timeout() / 4).await;
        }
    }

    /// The ids of the other members. A member without state takes them from the operator's settings.
    pub(crate) fn others(&self) -> Vec<MemberId> {
        let members = self.raft.reader.members();
        let mut ids: Vec<MemberId> = members.iter().map(|member| member.id).collect();
        if ids.is_empty() {
            // A joining member may be removed before it has any state. It can learn that only by asking.
            ids = self.peers.addresses.known();
        }
        // The log may hold a new voter that cannot be applied before that voter has helped to elect a leader.
        let removed = self.raft.reader.removed();
        ids.extend(self.raft.nodes().into_iter().filter(|id| !removed.contains(id)));
        // A removed member may still be needed for its vote, and over a link with one direction.
        ids.extend(self.raft.voters());
        ids.sort_unstable();
        ids.dedup();
        ids.retain(|id| !self.raft.is_me(*id));
        ids
    }

    /// Probes these members now. Returns those that answer in time, with the time for which each has
    /// been in touch.
    pub(crate) async fn uptimes(&self, ids: &[MemberId]) -> BTreeMap<MemberId, Duration> {
        let asking = ids.iter().map(|id| async move { Some((*id, self.uptime(*id).await?)) });
        join_all(asking).await.into_iter().flatten().collect()
    }

    /// Probes a member now. Returns how long it has been in touch, or None if it does not answer in time.
    async fn uptime(&self, id: MemberId) -> Option<Duration> {
        let peer = self.peers.get(id);
        let asked_at = self.raft.now();
        let asked_on = peer.control.connection_count();
        if self.probe(id, self.raft.id).await.is_none() {
            if self.peer_health.record_miss(id) {
                self.observers.report(Observation::Disconnected { peer: id });
            }
            return None;
        }
        let now = self.raft.now();
        let connection = peer.control.connection_count();
        // A probe that had to reconnect is no round-trip sample, and shows that the old connection broke.
        if connection == asked_on {
            let took = now.saturating_sub(asked_at);
            self.raft.round_trips.record(id, took);
            self.observers.report(Observation::RoundTrip { peer: id, took });
        } else if self.peer_health.connection_to(id).is_some_and(|known| known != connection) {
            self.observers.report(Observation::Disconnected { peer: id });
        }
        Some(self.peer_health.record_answer(id, connection, now))
    }

    /// The other members that currently answer this one.
    pub(crate) fn reachable(&self) -> Vec<MemberId> {
        self.peer_health.reachable()
    }

    /// Probes a member, and finds out whether the link to it works in one direction only.
    async fn probe_link(self: Arc<Self>, id: MemberId) {
        let asked_at = self.raft.now();
        let asked_on = self.peers.get(id).control.connection_count();
        let has_answered = self.uptime(id).await.is_some();
        if !self.peer_health.checked.lock().insert(id) {
            return;
        }
        match has_answered {
            true => self.retry_if_failed(id).await,
            false => self.close_if_blocked(id, asked_at, asked_on).await,
        }
        self.peer_health.checked.lock().remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: MemberId = MemberId(7);

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn time_in_touch_is_counted_from_the_first_answer_after_the_last_gap() {
        let peer_health = PeerHealth::default();
        assert_eq!(peer_health.record_answer(ID, 1, seconds(10)), seconds(0));
        assert_eq!(peer_health.record_answer(ID, 1, seconds(14)), seconds(4));
        peer_health.record_miss(ID);
        assert_eq!(peer_health.reachable(), []);
        assert_eq!(peer_health.record_answer(ID, 1, seconds(20)), seconds(0));
        assert_eq!(peer_health.record_answer(ID, 1, seconds(26)), seconds(6));
        assert_eq!(peer_health.reachable(), [ID]);
    }

    /// The member was gone between two probes, and only the new connection shows it.
    #[test]
    fn another_connection_is_a_gap() {
        let peer_health = PeerHealth::default();
        peer_health.record_answer(ID, 1, seconds(10));
        assert_eq!(peer_health.record_answer(ID, 2, seconds(20)), seconds(0));
        assert_eq!(peer_health.record_answer(ID, 2, seconds(21)), seconds(1));
    }

    #[test]
    fn removed_members_are_forgotten() {
        let peer_health = PeerHealth::default();
        peer_health.record_answer(ID, 1, seconds(10));
        peer_health.retain(&[MemberId(8)]);
        assert_eq!(peer_health.record_answer(ID, 1, seconds(11)), seconds(0));
    }
}
