//! Checks that this member could use the witness, before it has to, and says why not.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kvorum_policy::witness::is_useful;
use kvorum_types::{MemberId, without_scheme};
use kvorum_witness::{Refusal, WitnessId};

use super::WitnessTasks;
use super::retry::Retry;
use crate::environment::Environment;
use crate::peers;
use crate::raft::witness::Fault;

/// The time between two writes of a follower, in check intervals. Each also costs it and the leader a read.
const FOLLOWER_INTERVALS: u32 = 4;

impl<E: Environment> WitnessTasks<E> {
    /// Writes the record now and then, while this member does not lead. A read would not show that it may write.
    pub(super) async fn run_checks(self: Arc<Self>, check_interval: Duration) {
        let interval = FOLLOWER_INTERVALS * check_interval;
        let mut retry = Retry::new(self.raft.election_timeout(), interval / 2);
        let mut checked = None;
        let mut leader_fault = None;
        loop {
            self.raft.pause(self.raft.heartbeat_interval()).await;
            self.update_facts();
            let Some(id) = self.to_check() else { continue };

            // The backoff belongs to one record, so another record is checked at once.
            if checked != Some(id) {
                checked = Some(id);
                retry.reset();
            }
            let witness = &self.raft.witness;
            witness.knowledge.lock().select(id);
            let written_at = witness.knowledge.lock().written_at;

            // A new fault on the leader asks for a check: the leader waits for this member's view before it replaces a
            // missing record.
            let earlier_fault = leader_fault;
            leader_fault = self.leader_fault();
            let is_asked = leader_fault.is_some() && leader_fault != earlier_fault;
            if is_asked {
                retry.reset();
            }

            // The cluster may be waiting for the check that ends a pause of the votes, so that check has no backoff.
            let ends_pause = witness.pauses_votes();
            if ends_pause {
                retry.hasten(self.raft.now() + self.raft.election_timeout() / 2);
            }

            // Other checks wait while this member is a candidate: under a rate limit, a check would displace its vote.
            let is_old = self.time_since(written_at).is_none_or(|ago| ago >= interval);
            let is_due = is_old || is_asked || witness.is_suspect();
            let needs_check = ends_pause || (is_due && !witness.is_candidate());
            if !needs_check || !retry.is_due(self.raft.now()) {
                continue;
            }

            // A write that succeeds too slowly for a vote counts as a failure, and is repeated after the backoff.
            let is_written = self.touch(id).await.is_ok();
            let has_passed = is_written && !witness.is_suspect();
            retry.record(has_passed, self.raft.now());
        }
    }

    /// The fault of the witness that the leader has last reported.
    fn leader_fault(&self) -> Option<String> {
        self.health.witness_state_of(self.raft.leader()?)?.fault
    }

    /// The record that this follower has to check: that of the configuration, or the one that its leader prepares.
    fn to_check(&self) -> Option<WitnessId> {
        let voters = self.raft.voters();
        let is_follower = self.raft.is_admitted() && self.raft.leading_term().is_none();
        let prepared = || {
            let state = self.health.witness_state_of(self.raft.leader()?)?;
            (state.is_usable && is_useful(voters.len())).then_some(WitnessId(state.id))
        };
        let id = self.raft.witness_id().or_else(prepared)?;
        (is_follower && voters.contains(&self.raft.id)).then_some(id)
    }

    /// Tells the witness's client which record counts, and whether it may be used.
    pub(super) fn update_facts(&self) {
        let ban = self.ban();
        let id = self.raft.witness_id();
        let mut knowledge = self.raft.witness.knowledge.lock();
        let ban = ban.or(knowledge.is_unknown.then_some(Fault::CorruptFile));
        if let Some(id) = id {
            knowledge.select(id);
        }
        // This ban lasts, so that no other leader can add the witness either.
        if !knowledge.is_location_unsafe() {
            knowledge.ban = ban;
        }
    }

    /// Ends the ban of a member whose file is corrupt, once it has caught up with a leader.
    ///
    /// The file keeps a member that lacks writes from trusting an older record. The peers' answers cannot replace it, because a
    /// holder that is killed may not have saved its own hold. After a read barrier, this member lacks no write.
    pub(super) async fn recover_from_corrupt_file(self: Arc<Self>) {
        while self.raft.witness.knowledge.lock().is_unknown {
            if self.writer.reads.barrier().await.is_ok() {
                self.raft.witness.knowledge.lock().is_unknown = false;
            }
            E::sleep(self.raft.heartbeat_interval()).await;
        }
    }

    /// With the witness, one member is a quorum. So it must not be a copy, or one that its cluster has left behind.
    fn ban(&self) -> Option<Fault> {
        let stored = self.raft.peers.addresses.of(self.raft.id);
        let own = self.raft.settings.own_urls();
        let is_own =
            |url: &String| own.iter().any(|own| without_scheme(own) == without_scheme(url));
        if !own.is_empty() && !stored.iter().all(is_own) {
            return Some(Fault::Moved);
        }
        let refusing = |refusal| self.raft.peers.refusals.peers(refusal, self.raft.now());
        if let Some(voter) =
            refusing(peers::Refusal::OtherCluster).into_iter().find(|id| self.raft.has_vote(*id))
        {
            return Some(Fault::OtherCluster(voter));
        }
        let reasons = [peers::Refusal::RemovedByForce, peers::Refusal::Split];
        reasons.into_iter().flat_map(refusing).next().map(Fault::Excluded)
    }

    /// Logs faults of the witness, and the reason why a member without a leader waits. Makes no request, so it never lags.
    pub(super) async fn run_reports(self: Arc<Self>) {
        let mut logged_fault = None;
        let mut logged_wait = None;
        loop {
            self.raft.pause(self.raft.heartbeat_interval()).await;
            self.update_facts();
            let fault = self.raft.witness.knowledge.lock().worst_fault();
            let fault = fault.filter(|_| self.health.has_use_for_witness());
            if fault != logged_fault {
                self.log_fault(fault.as_ref());
            }
            let wait = self.reason_to_wait(fault.as_ref());
            if let Some(reason) = wait.as_ref().filter(|_| wait != logged_wait)
                && let Some(suppressed) = self.raft.may_warn(reason)
            {
                tracing::warn!(
                    reason,
                    suppressed,
                    "the witness gives this member no vote; see the reason"
                );
            }
            self.health.wait_reasons.set_about_witness(wait.clone());
            logged_fault = fault;
            logged_wait = wait;
        }
    }

    fn log_fault(&self, fault: Option<&Fault>) {
        let Some(error) = fault else { return tracing::info!("the witness's fault has ended") };
        let cause = format!("witness: {:?}", mem::discriminant(error));
        if let Some(suppressed) = self.raft.may_warn(&cause) {
            tracing::warn!(
                %error,
                suppressed,
                "this member cannot use the witness, so the loss of another may stop the cluster: check the location"
            );
        }
    }

    fn reason_to_wait(&self, fault: Option<&Fault>) -> Option<String> {
        let may_stand = self.raft.is_admitted() && self.raft.voters().contains(&self.raft.id);
        self.raft.witness_id().filter(|_| may_stand)?;
        if self.raft.leader().is_some() {
            self.raft.witness.knowledge.lock().refusal = None;
            return None;
        }
        let reachable = self.health.reachable();
        if self.raft.is_quorum_of_members(|id| self.raft.is_me(id) || reachable.contains(&id)) {
            return None;
        }
        let is_away = |id: &MemberId| !self.raft.is_me(*id) && !reachable.contains(id);
        if let Some(holder) = self.raft.witness.holder().filter(is_away) {
            let members = self.raft.reader.members();
            let name = members.iter().find(|it| it.id == holder).map_or("", |it| &it.name);
            return Some(format!(
                "member {holder} ({name}) holds the witness, and its disk may have writes that this one lacks: start it, \
                 or repair the network to it; if its data is lost, see docs/operate/witness.md"
            ));
        }
        let lacked = match self.raft.witness.knowledge.lock().refusal {
            Some(Refusal::Behind(entry)) => format!("entry {entry}"),
            Some(Refusal::StaleDisk(term)) => format!("its own vote in term {term}"),
            _ => return fault.map(|fault| format!("this member cannot use the witness: {fault}")),
        };
        Some(format!(
            "this member's disk lacks {lacked}, which the witness knows of: start the other members, or restore the newer disk"
        ))
    }
}
