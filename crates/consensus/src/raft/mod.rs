//! This member's part in the Raft group: who leads, who confirms the leader, and how much of its log the others have.

pub(crate) mod adapters;
pub(crate) mod confirmation;
mod leadership;
pub(crate) mod progress;
mod status;
mod view;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kvorum_machine::MachineReader;
use kvorum_proto::peer::message::Body;
use kvorum_types::{Incarnation, MemberId};
use kvorum_wal::Log;
use openraft::async_runtime::Select2;
use tokio::sync::watch;

use self::adapters::Voters;
use crate::environment::{Environment, Settings, Stop, Watchdog};
use crate::peers::{OwnHistory, Peers};
use crate::storage::Budget;

pub(crate) use self::confirmation::{Confirmations, Rounds};
pub(crate) use self::leadership::LeadershipTracker;
pub(crate) use self::progress::Progress;
pub use self::status::{Leadership, Status};
pub(crate) use self::view::{Engine, EngineView, VotedLeader};

/// The interval at which a member without others looks for what only others change.
const ALONE_INTERVAL: Duration = Duration::from_secs(1);

/// This member in its Raft group: its engine, log and state, its connections, and what it knows of the leader.
///
/// The contexts of the parts above add what their tasks need, and dereference to this type.
pub(crate) struct RaftMember<E: Environment> {
    pub(crate) settings: Settings,
    pub(crate) incarnation: Incarnation,
    pub(crate) engine: Engine<E::Runtime>,
    pub(crate) view: EngineView<E::Runtime>,
    pub(crate) log: Log,
    pub(crate) reader: MachineReader,
    pub(crate) budget: Arc<Budget>,
    pub(crate) peers: Arc<Peers<E::Transport>>,
    pub(crate) history: Arc<OwnHistory>,
    pub(crate) voters: Arc<Voters>,
    pub(crate) leadership: LeadershipTracker,
    pub(crate) confirmations: Confirmations,
    pub(crate) progress: Progress,
    pub(crate) stop: Arc<Stop>,
    pub(crate) watchdog: Watchdog,
    /// True once this member answers leaders and candidates. A member with an unused log waits until its peers have
    /// recorded this start as its first: otherwise it might contradict a vote or an acknowledgement that it has lost
    /// (`membership::admission::first_start`). Any other waits until its peers have confirmed that they know nothing newer of it
    /// (`membership::admission::old_copy`). One that is forced to form a cluster of its own waits until it has.
    pub(crate) admitted: watch::Sender<bool>,
}

/// The time from `now` to the next multiple of [`ALONE_INTERVAL`] that is at least `least` away. Tasks that wake at the
/// same time cost the processor less than one after the other.
fn to_next_look(now: Duration, least: Duration) -> Duration {
    let interval = ALONE_INTERVAL.as_micros();
    let left = Duration::from_micros((interval - now.as_micros() % interval) as u64);
    if left < least { left + ALONE_INTERVAL } else { left }
}

impl<E: Environment> RaftMember<E> {
    /// The leader by the engine's newest vote, whether or not it can reach any other member.
    pub(crate) fn voted_leader(&self) -> Option<VotedLeader> {
        self.view.voted_leader()
    }

    pub(crate) fn is_me(&self, id: MemberId) -> bool {
        id == self.settings.id
    }

    pub(crate) fn is_observer(&self, id: MemberId) -> bool {
        self.reader.members().iter().any(|member| member.id == id && member.is_observer)
    }

    /// True while there is no other member that would have to be asked, watched or told.
    pub(crate) fn is_alone(&self) -> bool {
        self.voters.decides_alone() && self.reader.members().len() == 1
    }

    /// The time after which a task looks at the other members again: `interval`, or longer while there are none, so
    /// that an idle member of its own cluster rests.
    pub(crate) fn interval(&self, interval: Duration) -> Duration {
        if !self.is_alone() || interval >= ALONE_INTERVAL {
            return interval;
        }
        to_next_look(self.leadership.now(), interval)
    }

    /// Pauses for [`RaftMember::interval`]. The first other member ends a longer pause.
    pub(crate) async fn pause(&self, interval: Duration) {
        let revoked = self.voters.revoked();
        let time = self.interval(interval);
        if time > interval {
            E::select2(Box::pin(revoked), Box::pin(E::sleep(time))).await;
        } else {
            E::sleep(time).await;
        }
    }

    /// True if this member's log holds entries, or has held some.
    pub(crate) fn has_log(&self) -> bool {
        self.log.last().or(self.log.purged()).is_some()
    }

    /// True if this member may vote and accept entries: see [`RaftMember::admitted`].
    pub(crate) fn is_admitted(&self) -> bool {
        *self.admitted.borrow()
    }

    /// Lets this member vote and accept entries from now on.
    pub(crate) fn set_admitted(&self) {
        self.engine.runtime_config().elect(true);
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
        E::timeout(self.peer_timeout(), admitted).await.unwrap_or(false)
    }

    /// The time limit for a request to another member, before it is sent again.
    pub(crate) fn peer_timeout(&self) -> Duration {
        self.settings.election_timeout
    }

    /// Sends a request that may be repeated to the leader. None if it does not answer in time, or before it is replaced.
    pub(crate) async fn ask_leader(&self, leader: VotedLeader, request: Body) -> Option<Body> {
        let peer = self.peers.get(leader.id);
        let asking = E::timeout(self.peer_timeout(), peer.forward.call::<E::Runtime>(request));
        match E::select2(pin!(asking), pin!(self.view.leader_is_replaced(leader))).await {
            Select2::First(reply) => reply.ok()?.ok(),
            Select2::Second(()) => None,
        }
    }

    /// True if `id` was removed, and its vote counts for no majority any more.
    pub(crate) fn has_removed(&self, id: MemberId) -> bool {
        self.reader.removed().contains(&id) && !self.view.has_member(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_of_a_member_without_others_wake_together() {
        let millis = Duration::from_millis;
        let wakes_at = |now, least| millis(now) + to_next_look(millis(now), millis(least));
        assert_eq!(wakes_at(7_000, 100), millis(8_000));
        assert_eq!(wakes_at(7_300, 100), millis(8_000));
        assert_eq!(wakes_at(7_900, 100), millis(8_000));
        assert_eq!(wakes_at(7_901, 100), millis(9_000));
    }
}
