//! Health of the other members: which of them respond, and since when.
//!
//! etcd allows membership changes only if the voters have been connected for a while, and there every member is
//! connected to all others, whoever leads. So here every member sends a small probe to every other one from time to
//! time, and a new leader knows as much about the others as an old one.
//!
//! A member counts as in touch from its first answer on the current connection. An answer that does not come within an
//! election timeout ends that, and so does a broken connection: after any gap, however short, the time starts again at
//! zero.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_types::MemberId;
use openraft::async_runtime::Select2;
use parking_lot::Mutex;

use super::clocks::Clocks;
use super::unresponsive::{self, Silences};
use super::{HealthContext, member_probe, one_way};
use crate::environment::{Environment, Observation};

/// The time since which each other member has been in touch, and the time of its last answer.
#[derive(Default)]
pub(crate) struct PeerHealth {
    since: Mutex<BTreeMap<MemberId, ContactPeriod>>,
    pub(crate) silences: Silences,
    /// The number of voters that each member with autopilot last reported to want.
    voters_wanted: Mutex<BTreeMap<MemberId, usize>>,
    /// Members with an outstanding probe.
    asked: Mutex<BTreeSet<MemberId>>,
    pub(crate) clocks: Clocks,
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
        self.silences.record_answer(id, now);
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

    /// The time for which a member has been in touch without a gap. None if it is not.
    pub(crate) fn time_in_touch(&self, id: MemberId, now: Duration) -> Option<Duration> {
        self.since.lock().get(&id).map(|period| now.saturating_sub(period.at))
    }

    /// The time of a member's last answer. None if it has never answered.
    pub(crate) fn heard_at(&self, id: MemberId) -> Option<Duration> {
        self.silences.heard_at(id)
    }

    /// Records the number of voters that a member wants; 0 if it does not tell.
    pub(super) fn record_voters_wanted(&self, id: MemberId, count: u32) {
        self.voters_wanted.lock().insert(id, count as usize);
    }

    pub(crate) fn voters_wanted_by(&self, id: MemberId) -> Option<usize> {
        self.voters_wanted.lock().get(&id).copied().filter(|count| *count > 0)
    }

    /// The members that are in touch.
    pub(crate) fn reachable(&self) -> Vec<MemberId> {
        self.since.lock().keys().copied().collect()
    }

    /// Forgets all members except `ids`.
    fn retain(&self, ids: &[MemberId]) {
        self.since.lock().retain(|id, _| ids.contains(id));
        self.voters_wanted.lock().retain(|id, _| ids.contains(id));
        self.clocks.retain(ids);
    }
}

/// Sends probes until the member stops.
pub(crate) async fn run<E: Environment>(shared: Arc<HealthContext<E>>) {
    let asking = async {
        loop {
            let others = others(&shared);
            unresponsive::update(&shared, &others);
            shared.peer_health.retain(&others);
            shared.standings.retain(&others);
            shared.candidacies.retain(&others);
            shared.one_way.retain(&others);
            shared.peers.dialer.retain(&others);
            // Each member is probed by a task of its own, so one that does not respond delays no other.
            for id in others.into_iter().filter(|id| shared.peer_health.asked.lock().insert(*id)) {
                let shared = shared.clone();
                E::spawn(async move {
                    let asked_at = shared.leadership.now();
                    match ask_one(&shared, id).await {
                        Some(_) => one_way::retry_if_failed(&shared, id).await,
                        None => one_way::close_if_blocked(&shared, id, asked_at).await,
                    }
                    shared.peer_health.asked.lock().remove(&id);
                });
            }
            shared.pause(shared.settings.election_timeout / 4).await;
        }
    };
    match E::select2(Box::pin(shared.stop.stopped()), Box::pin(asking)).await {
        Select2::First(()) | Select2::Second(()) => {}
    }
}

/// The ids of the other members. A member without state takes them from the operator's settings.
pub(crate) fn others<E: Environment>(shared: &HealthContext<E>) -> Vec<MemberId> {
    let members = shared.reader.members();
    let mut ids: Vec<MemberId> = members.iter().map(|member| member.id).collect();
    if ids.is_empty() {
        // A joining member may be removed before it has any state. It can learn that only by asking.
        ids = shared.peers.addresses.known();
    }
    // The log may hold a new voter that cannot be applied before that voter has helped to elect a leader.
    let removed = shared.reader.removed();
    ids.extend(shared.view.nodes().into_iter().filter(|id| !removed.contains(id)));
    // A removed member may still be needed for its vote, and over a link with one direction.
    ids.extend(shared.view.voters());
    ids.sort_unstable();
    ids.dedup();
    ids.retain(|id| !shared.is_me(*id));
    ids
}

/// Probes these members now. Returns those that answer within an election timeout, with the time for which each has
/// been in touch.
pub(crate) async fn ask<E: Environment>(
    shared: &HealthContext<E>,
    ids: &[MemberId],
) -> BTreeMap<MemberId, Duration> {
    let asking = ids.iter().map(|id| async move { Some((*id, ask_one(shared, *id).await?)) });
    join_all(asking).await.into_iter().flatten().collect()
}

/// Probes a member now. Returns how long it has been in touch, or None if it does not answer within an election
/// timeout.
async fn ask_one<E: Environment>(shared: &HealthContext<E>, id: MemberId) -> Option<Duration> {
    let (peer, observers) = (shared.peers.get(id), &shared.observers);
    let (asked_at, asked_on) = (shared.leadership.now(), peer.control.connection_count());
    if member_probe::ask(shared, id, shared.settings.id).await.is_none() {
        if shared.peer_health.record_miss(id) {
            observers.report(Observation::Disconnected { peer: id });
        }
        return None;
    }
    let (now, connection) = (shared.leadership.now(), peer.control.connection_count());
    if connection == asked_on {
        let took = now.saturating_sub(asked_at);
        observers.report(Observation::RoundTrip { peer: id, took });
    } else if shared.peer_health.is_reachable(id) {
        observers.report(Observation::Disconnected { peer: id });
    }
    Some(shared.peer_health.record_answer(id, connection, now))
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
