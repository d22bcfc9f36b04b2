//! Questions about this member that all components ask, and the pauses and the end of their tasks.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use kvorum_machine::Member;
use kvorum_policy::membership as policy;
use kvorum_policy::witness::WITNESS;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::session_handshake::Refusal;
use kvorum_types::{MemberId, Position};
use openraft::async_runtime::Select2;

use super::{RaftMember, VotedLeader};
use crate::environment::Environment;

/// The interval at which a member without others runs the checks that concern other members.
const ALONE_INTERVAL: Duration = Duration::from_secs(1);

/// The time from `now` to the next multiple of [`ALONE_INTERVAL`] that is at least `least` away. Tasks that wake at the
/// same time cost the processor less than one after the other.
fn to_next_wake(now: Duration, least: Duration) -> Duration {
    let interval = ALONE_INTERVAL.as_micros();
    let left = Duration::from_micros((interval - now.as_micros() % interval) as u64);
    if left < least { left + ALONE_INTERVAL } else { left }
}

impl<E: Environment> RaftMember<E> {
    /// The time on the member's monotonic clock.
    pub(crate) fn now(&self) -> Duration {
        self.leadership.now()
    }

    pub(crate) fn election_timeout(&self) -> Duration {
        self.settings.election_timeout
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.settings.heartbeat_interval
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.settings.request_timeout()
    }

    /// The leader that is reported to clients: one that has been in touch within an election timeout.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.leadership.current().leader
    }

    /// True if this member leads, and a quorum has confirmed that lately.
    pub(crate) fn leads(&self) -> bool {
        self.leader() == Some(self.id)
    }

    /// The last entry that the log holds, or has purged.
    pub(crate) fn log_end(&self) -> Option<Position> {
        self.log.last().or(self.log.purged())
    }

    /// Counts a repeated warning. If it is to be logged, returns the number of equal ones that were left out.
    pub(crate) fn may_warn(&self, cause: &str) -> Option<u64> {
        self.peers.warnings.pass(cause)
    }

    pub(crate) fn is_me(&self, id: MemberId) -> bool {
        id == self.id
    }

    /// The members, as facts for a decision.
    pub(crate) fn member_facts(&self) -> Vec<policy::Member> {
        let facts = |member: &Member| policy::Member {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            has_started: !member.client_urls.is_empty(),
            is_learner: member.is_learner,
            is_observer: member.is_observer,
        };
        self.reader.members().iter().map(facts).collect()
    }

    /// True if the voters for which `counts` holds are a majority, in both halves of a joint configuration. The witness counts
    /// with its holder.
    pub(crate) fn is_quorum(&self, counts: impl Fn(MemberId) -> bool) -> bool {
        let counts = |voter| self.member_for(voter).is_some_and(&counts);
        self.voter_sets().iter().all(|voters| policy::is_quorum(voters, counts))
    }

    /// Like [`Self::is_quorum`], without the witness's vote.
    pub(crate) fn is_quorum_of_members(&self, counts: impl Fn(MemberId) -> bool) -> bool {
        let counts = |voter| voter != WITNESS && counts(voter);
        self.voter_sets().iter().all(|voters| policy::is_quorum(voters, counts))
    }

    /// The member that takes a voter's entries: itself, or the witness's holder.
    pub(crate) fn member_for(&self, voter: MemberId) -> Option<MemberId> {
        if voter == WITNESS { self.witness.stand_in() } else { Some(voter) }
    }

    /// Starts a task that is dropped when the member stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        E::spawn(async move { stop.or_stopped::<E::Runtime, _>(task).await.unwrap_or(()) });
    }

    /// Runs `work`, and drops it if the member stops first.
    pub(crate) fn or_stopped<A>(
        &self,
        work: impl Future<Output = A> + Send,
    ) -> impl Future<Output = Option<A>> + Send {
        self.stop.or_stopped::<E::Runtime, A>(work)
    }

    pub(crate) fn is_observer(&self, id: MemberId) -> bool {
        self.reader.members().iter().any(|member| member.id == id && member.is_observer)
    }

    /// True while there is no other member that would have to be asked, watched or notified.
    pub(crate) fn is_alone(&self) -> bool {
        self.sole_member.decides_alone() && self.reader.members().len() == 1
    }

    /// The time after which a task checks the other members again: `interval`, or longer while there are none, so
    /// that an idle member of its own cluster rests.
    pub(crate) fn interval(&self, interval: Duration) -> Duration {
        if !self.is_alone() || interval >= ALONE_INTERVAL {
            return interval;
        }
        to_next_wake(self.leadership.now(), interval)
    }

    /// Pauses for [`RaftMember::interval`]. The first other member ends a longer pause.
    pub(crate) async fn pause(&self, interval: Duration) {
        let revoked = self.sole_member.revoked();
        let time = self.interval(interval);
        if time > interval {
            E::select2(Box::pin(revoked), Box::pin(E::sleep(time))).await;
        } else {
            E::sleep(time).await;
        }
    }

    /// True if this member's log holds entries, or has held some.
    pub(crate) fn has_log(&self) -> bool {
        self.log_end().is_some()
    }

    /// True if this member may vote and accept entries: see [`RaftMember::admitted`].
    pub(crate) fn is_admitted(&self) -> bool {
        *self.admitted.borrow()
    }

    /// Lets this member vote and accept entries from now on.
    pub(crate) fn set_admitted(&self) {
        self.openraft.runtime_config().elect(true);
        self.admitted.send_replace(true);
    }

    /// Waits until this member may vote and accept entries, for as long as a request between members may take. False if
    /// it still may not.
    pub(crate) async fn wait_until_admitted(&self) -> bool {
        if self.is_admitted() {
            return true;
        }
        let mut followed = self.admitted.subscribe();
        let admitted =
            Box::pin(async { followed.wait_for(|is_admitted| *is_admitted).await.is_ok() });
        E::timeout(self.election_timeout(), admitted).await.unwrap_or(false)
    }

    /// Sends a request that may be repeated to the leader. None if it does not answer in time, or before it is replaced.
    pub(crate) async fn ask_leader(&self, leader: VotedLeader, request: Body) -> Option<Body> {
        let peer = self.peers.get(leader.id);
        // The leader may have to pass a read barrier first.
        let time_limit = self.round_trips.to(leader.id) + self.barrier_time_max();
        peer.forward.retire_if_unresponsive(time_limit);
        let asking = E::timeout(time_limit, peer.forward.call::<E::Runtime>(request));
        match E::select2(pin!(asking), pin!(self.leader_is_replaced(leader))).await {
            Select2::First(reply) => reply.ok()?.ok(),
            Select2::Second(()) => None,
        }
    }

    /// The refusal that tells a removed member how it was removed.
    pub(crate) fn removal_of(&self, id: MemberId) -> Refusal {
        if self.reader.was_removed_by_force(id) {
            Refusal::RemovedByForce
        } else {
            Refusal::Removed
        }
    }

    /// True if `id` was removed, and its vote counts for no majority any more.
    pub(crate) fn has_removed(&self, id: MemberId) -> bool {
        self.reader.removed().contains(&id) && !self.has_member(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_of_a_member_without_others_wake_together() {
        let millis = Duration::from_millis;
        let wakes_at = |now, least| millis(now) + to_next_wake(millis(now), millis(least));
        assert_eq!(wakes_at(7_000, 100), millis(8_000));
        assert_eq!(wakes_at(7_300, 100), millis(8_000));
        assert_eq!(wakes_at(7_900, 100), millis(8_000));
        assert_eq!(wakes_at(7_901, 100), millis(9_000));
    }
}
