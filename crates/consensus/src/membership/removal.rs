//! Stops a member that has been removed from the cluster, and keeps it from starting again.
//!
//! The member learns of its removal in three ways:
//!
//! - A peer of the same history refuses its connection, because its vote counts for no majority any more. That is enough
//!   to stop, unless the removal was forced (`exclusion`).
//! - It applies its own removal. Its vote may still count then (see `kvorum_policy::membership::configuration`), so it
//!   goes on, and regularly asks the others whether it may stop.
//! - It has no leader, and asks the others. A learner would not hear of it otherwise: it does not stand for election, so it
//!   opens no connection that could be refused.
//!
//! Before the member stops, it answers those who asked it for changes of members, since one of these removed it. It
//! also writes a marker file into its data directory: its log may end before the removal, and then nothing else would
//! keep it from starting again.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::Disk;
use kvorum_machine::Machine;
use kvorum_policy::membership::exclusion::{self, Facts, Force, Verdict};
use kvorum_policy::witness::WITNESS;
use kvorum_types::MemberId;

use super::Configure;
use super::forced_peers::ForcedPeers;
use crate::environment::{
    Environment, FatalError, Settings, SmallFile, StartError, disk_error, small_file,
};
use crate::health::Health;
use crate::peers::messages::membership;
use crate::peers::{Peers, Refusal};
use crate::raft::RaftMember;
use crate::storage::Transfers;

/// The name of the marker file in the member's directory.
pub(crate) const MARKER: &str = "removed";
/// The end of the marker file's line if the member has yielded to a force.
const BY_FORCE: &str = " by force";
/// The interval for checking whether all requests for changes of members are answered.
const ANSWER_INTERVAL: Duration = Duration::from_millis(5);

/// The task that stops this member once its cluster has removed or excluded it.
pub(crate) struct Removal<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) peers: Arc<Peers<E::Transport>>,
    pub(crate) configure: Arc<Configure>,
    pub(crate) transfers: Transfers,
    pub(crate) marker: SmallFile,
    pub(crate) forced_peers: ForcedPeers,
}

/// The times of a forced cluster's refusals in this run.
#[derive(Default)]
struct ForceTimes {
    first: Option<Duration>,
    /// The beginning of the refusals that have had no break.
    current: Option<Duration>,
}

/// Refuses to start if the state says that this member was removed and that its vote counts for no majority any more.
pub(crate) fn check_state(machine: &Machine, me: MemberId) -> Result<(), StartError> {
    if !machine.reader().removed().contains(&me) {
        return Ok(());
    }
    let membership = machine.membership().map(|(_, encoded)| membership::decode(encoded));
    match membership {
        Some(Ok(membership)) if membership.get_node(&me.0).is_none() => Err(StartError::Removed),
        Some(_) | None => Ok(()),
    }
}

/// Refuses to start if the member has written its marker file.
pub(crate) fn check_marker(disk: &dyn Disk, member_dir: &Path) -> Result<(), StartError> {
    if !disk.exists(&member_dir.join(MARKER)).map_err(disk_error)? {
        return Ok(());
    }
    if has_yielded(disk, member_dir).unwrap_or(false) {
        tracing::warn!(
            "a forced member has removed this one: keep a copy of this data directory; to use it again, stop the forced \
             cluster, and delete the files member/removed and member/unusable"
        );
    }
    Err(StartError::Removed)
}

/// True if the member in `member_dir` has yielded to a force. Its data may be the last copy of a write then.
pub(crate) fn has_yielded(disk: &dyn Disk, member_dir: &Path) -> io::Result<bool> {
    let text = small_file::read_text(disk, &member_dir.join(MARKER))?;
    Ok(text.is_some_and(|text| text.trim_end().ends_with(BY_FORCE)))
}

impl<E: Environment> Removal<E> {
    /// Runs until the member stops.
    pub(crate) async fn run(mut self) {
        let mut forced = ForceTimes::default();
        loop {
            let refused = Box::pin(self.peers.refusals.wake.notified());
            drop(E::timeout(self.raft.interval(self.raft.election_timeout() / 2), refused).await);
            // A removal by this member's own cluster is final. Refusals after a split or a forced cluster go to the policy.
            let by = *self.peers.refusals.removed_by.lock();
            match exclusion::decide(&self.gather(&mut forced)) {
                Verdict::StopAsSplit(peer) => {
                    let evidence = format_args!(
                        "member {peer} has another, and no quorum is left for this one"
                    );
                    return self.raft.stop.fail(FatalError::split(evidence));
                }
                Verdict::YieldToForce(peer) => {
                    tracing::warn!(
                        %peer,
                        "a forced member has removed this one, which has no quorum: it may have acknowledged writes that \
                         the forced one lacks; keep a copy of this data directory"
                    );
                    return self.stop_for_removal(Some(peer), BY_FORCE).await;
                }
                verdict => self.report(verdict),
            }
            if by.is_some() || self.can_stop().await {
                return self.stop_for_removal(by, "").await;
            }
            self.forced_peers.update(&self.raft, &self.transfers).await;
            self.forced_peers.ask(&self.raft).await;
        }
    }

    /// Gathers the facts about peers that refuse this member.
    fn gather(&self, forced: &mut ForceTimes) -> Facts {
        let refusals = &self.peers.refusals;
        let now = self.raft.now();
        let refusing = refusals.peers(Refusal::RemovedByForce, now);
        forced.current.take_if(|_| refusing.is_empty());
        // A holder is a quorum with fewer members, and may have the only copy of a write.
        let holder = self.raft.witness_id().and(self.raft.witness.holder());
        let mut voters = self.raft.voters();
        voters.extend(holder.map(|_| WITNESS));
        let force = refusing.first().copied().map(|by| {
            let since = *forced.first.get_or_insert(now);
            let has_answered = |id: &MemberId| {
                let id = holder.filter(|_| *id == WITNESS).unwrap_or(*id);
                self.raft.is_me(id) || self.health.peer_health.heard_at(id) > Some(since)
            };
            let answered = voters.iter().copied().filter(has_answered).collect();
            Force { by, age: now - *forced.current.get_or_insert(now), answered }
        });
        Facts {
            voters,
            split: refusals.peers(Refusal::Split, now),
            force,
            election_timeout: self.raft.election_timeout(),
        }
    }

    /// Tells the operator why this member stays.
    fn report(&self, verdict: Verdict) {
        self.health.doubts.set_about_peers(match verdict {
        Verdict::StayApartFrom(peer) => Some(format!(
            "member {peer} has another history, and this member may have writes that it lacks: start the other members, \
             or move this data directory away to join that one"
        )),
        Verdict::StayDespiteForce(peer) => Some(format!(
            "member {peer} was forced to form a cluster of its own, while this one had a quorum: stop one of the two"
        )),
        Verdict::Stay | Verdict::StopAsSplit(_) | Verdict::YieldToForce(_) => None,
    });
        if let Verdict::StayDespiteForce(peer) = verdict
            && let Some(suppressed) = self.raft.may_warn(&format!("forced: {peer}"))
        {
            tracing::error!(
                %peer,
                suppressed,
                "a member was forced to form a cluster of its own, and this cluster has a quorum: two clusters take writes; \
                 decide whose data counts, and stop the other"
            );
        }
    }

    /// True if this member was removed, and its vote counts for no majority any more.
    async fn can_stop(&self) -> bool {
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
        let others = self.health.others().into_iter();
        let replies = self.health.probe_all(others, self.raft.id).await;
        replies.iter().any(|(_, reply)| reply.removed)
    }

    /// `suffix` ends the line in the marker file.
    async fn stop_for_removal(&self, by: Option<MemberId>, suffix: &str) {
        let refused_by = by.map(tracing::field::display);
        tracing::info!(refused_by, "this member has been removed from the cluster: stopping");
        // Released before the wait: a request that removed this member is answered only after this.
        self.configure.release();
        let answering = async {
            while !self.configure.has_answered_all() {
                E::sleep(ANSWER_INTERVAL).await;
            }
            // Gives the last answer time to leave.
            E::sleep(self.raft.heartbeat_interval()).await;
        };
        drop(E::timeout(self.raft.election_timeout(), Box::pin(answering)).await);
        // The log may end before the removal, so only this file keeps the member from starting again.
        let marker = self.marker.clone();
        let Settings { id, cluster, .. } = self.raft.settings;
        let text = format!("member {id} was removed from cluster {cluster}{suffix}\n");
        let marking = self.transfers.run(move || marker.write(text.as_bytes()));
        match E::timeout(self.raft.election_timeout(), Box::pin(marking)).await {
            Ok(Ok(Ok(()))) => {}
            // Without the marker file, the other members tell this one of its removal at its next start.
            Ok(Ok(Err(error)) | Err(error)) => tracing::warn!(
                %error,
                "cannot save that this member was removed: do not start it again, and delete its data directory"
            ),
            Err(_) => tracing::warn!(
                "timed out saving that this member was removed: do not start it again, and delete its data directory"
            ),
        }
        self.raft.stop.fail(FatalError::Removed);
    }
}
