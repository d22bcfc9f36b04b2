//! Gathers the facts about the peers that refuse a running member: after its removal, a force, or a split brain.
//!
//! A member learns of its removal in three ways:
//!
//! - A peer of the same history refuses its connection, because its vote counts for no majority any more.
//! - It applies its own removal. Its vote may still count then (see `kvorum_policy::membership::configuration`), so it
//!   continues, and regularly asks the others whether it may stop.
//! - It has no leader, and asks the others. A learner would not hear of it otherwise: it does not stand for election, so it
//!   opens no connection that could be refused.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_policy::lifecycle::{Action, Event, Exit, Force, Refusals, Wait};
use kvorum_policy::witness::WITNESS;
use kvorum_types::MemberId;

use super::Admission;
use crate::environment::Environment;
use crate::peers::{PeerList, Refusal};
use crate::raft::RaftMember;

/// The times of a forced cluster's refusals in this run.
#[derive(Default)]
struct ForceTimes {
    first: Option<Duration>,
    /// The beginning of the refusals that have had no break.
    current: Option<Duration>,
}

/// The members of a forced cluster that this member's log does not name, for as long as this member has no leader.
///
/// The forced member may be replaced before this member has yielded, and that cluster calls nobody. So a refusal names its
/// members, and this member asks them too. The autopilot does not need that: it asks at the addresses that it knows.
pub(super) fn forced_peers<E: Environment>(raft: &RaftMember<E>) -> PeerList {
    let is_needed = raft.leader().is_none() && raft.settings.autopilot.is_none();
    let mut peers = raft.peers.refusals.forced_peers.lock();
    peers.retain(|id, _| is_needed && !raft.has_member(*id));
    peers.clone()
}

impl<E: Environment> Admission<E> {
    /// Returns when the member has to exit.
    pub(super) async fn watch_refusals(&self) -> Exit {
        let mut times = ForceTimes::default();
        loop {
            let refused = Box::pin(self.peers.refusals.wake.notified());
            drop(E::timeout(self.raft.interval(self.raft.election_timeout() / 2), refused).await);
            let is_refused = self.peers.refusals.removed_by.lock().is_some();
            let is_removed = is_refused || self.has_left_configuration().await;
            let facts = self.gather_refusals(is_removed, &mut times);
            match self.decide(Event::Refusals(&facts)) {
                Action::Exit(exit) => {
                    if let (Exit::Removed { by_force: true }, Some(force)) = (&exit, facts.force) {
                        tracing::warn!(
                            peer = %force.by,
                            "a forced member has removed this one, which has no quorum: it may have acknowledged writes that \
                             the forced one lacks; keep a copy of this data directory"
                        );
                    }
                    return exit;
                }
                Action::Wait(wait) => self.report_other_cluster(&wait),
                _ => self.health.wait_reasons.set_about_peers(None),
            }
            self.ask_forced_peers().await;
        }
    }

    fn gather_refusals(&self, is_removed: bool, times: &mut ForceTimes) -> Refusals {
        let refusals = &self.peers.refusals;
        let now = self.raft.now();
        let refusing = refusals.peers(Refusal::RemovedByForce, now);
        times.current.take_if(|_| refusing.is_empty());
        // The holder of a witness is a quorum with fewer members, and may have the only copy of a write.
        let holder = self.raft.witness_id().and(self.raft.witness.holder());
        let mut voters = self.raft.voters();
        voters.extend(holder.map(|_| WITNESS));
        let force = refusing.first().copied().map(|by| {
            let since = *times.first.get_or_insert(now);
            let has_answered = |id: &MemberId| {
                let id = holder.filter(|_| *id == WITNESS).unwrap_or(*id);
                self.raft.is_me(id) || self.health.peer_health.heard_at(id) > Some(since)
            };
            let answered = voters.iter().copied().filter(has_answered).collect();
            Force { by, age: now - *times.current.get_or_insert(now), answered }
        });
        Refusals { voters, is_removed, split: refusals.peers(Refusal::Split, now), force }
    }

    /// Tells the operator why this member stays although a peer refuses it.
    fn report_other_cluster(&self, wait: &Wait) {
        self.health.wait_reasons.set_about_peers(Some(wait.to_string()));
        if let Wait::ForcedPeer(peer) = wait
            && let Some(suppressed) = self.raft.may_warn(&format!("forced: {peer}"))
        {
            tracing::error!(
                %peer,
                suppressed,
                "a member was forced to form a cluster of its own, and this cluster has a quorum: two clusters accept writes (split brain); \
                 decide whose data counts, and stop the other"
            );
        }
    }

    /// True if this member was removed, and its vote counts for no majority any more.
    async fn has_left_configuration(&self) -> bool {
        let has_applied = self.raft.reader.removed().contains(&self.raft.id);
        // A pending change may be this member's own removal, whose entry it may never receive.
        let may_be_removed = has_applied || !self.configure.has_answered_all();
        if !may_be_removed && self.raft.leader().is_some() {
            return false;
        }
        if has_applied && self.raft.has_removed(self.raft.id) {
            return true;
        }
        // A member that is removed before its first entry knows its peers only from the list that it joined with.
        let replies = self.health.probe_all(self.health.others().into_iter(), self.raft.id).await;
        replies.iter().any(|(_, reply)| reply.removed)
    }

    /// Asks each member of a forced cluster whether it refuses this member. Such a refusal counts only once the forced member has
    /// left that cluster. Until then, an operator ends the force by stopping the forced member.
    async fn ask_forced_peers(&self) {
        let dialer = &self.peers.dialer;
        let is_peer = |id| self.raft.has_member(id);
        let peers = forced_peers(&self.raft);
        let asking =
            peers.iter().map(|(id, urls)| dialer.ask_forced_peer::<E::Runtime>(*id, urls, is_peer));
        join_all(asking).await;
    }
}
