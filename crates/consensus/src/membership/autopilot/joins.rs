//! Answers a joining member: a member with autopilot that has no usable log.
//!
//! Any member tells a joining member that it is listed. Only the leader lists one. First it removes the **predecessors**: the
//! members with the joining member's name, or with one of its peer URLs. It does so only while a quorum answers, and only if
//! they are unresponsive.
//!
//! [`joins`] makes the decisions.

use std::sync::Arc;

use kvorum_policy::membership::are_same_urls;
use kvorum_policy::membership::joins::{self, Admission, Deferral, Predecessor};
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{self, JoinDeferral, JoinReply, Joined, JoiningMember};
use kvorum_types::MemberId;
use tokio::sync::oneshot;

use super::Pilot;
use crate::environment::{Autopilot, Decision, Environment, Settings};
use crate::membership::MemberChange;
use crate::peers::messages::membership;

impl<E: Environment> Pilot<E> {
    /// The decision runs in its own task, so it survives a cancelled request. The joining member's retry finds the result.
    pub(crate) async fn answer(self: &Arc<Self>, joining_member: JoiningMember) -> JoinReply {
        let this = self.clone();
        let (reply, replied) = oneshot::channel();
        E::spawn(async move {
            // Any member that answers has data. The protocol's name for its id is `holder_id`.
            let own_id = this.raft.id.0;
            let defer = |it: Deferral| {
                Outcome::Deferral(JoinDeferral { holder_id: own_id, ..it.into_wire() })
            };
            drop(reply.send(this.decide(&joining_member).await.unwrap_or_else(defer)));
        });
        JoinReply { outcome: replied.await.ok() }
    }

    async fn decide(&self, joining_member: &JoiningMember) -> Result<Outcome, Deferral> {
        let autopilot = self.raft.settings.autopilot.as_ref().ok_or(Deferral::NoAutopilot)?;
        if joining_member.is_announcement {
            return Ok(Outcome::Deferral(self.answer_announcement(joining_member)));
        }
        joins::check_request(joining_member, self.raft.settings.cluster)?;
        // A restore may be aborted, and its members must then not keep each other in it. So only its leader confirms a listing.
        let leads = self.raft.leader().is_some_and(|id| self.raft.is_me(id));
        let may_confirm = leads || !self.raft.is_in_attempt();
        if let Some(outcome) = self.look_up(joining_member).filter(|_| may_confirm) {
            return Ok(outcome);
        }
        let leader = self.raft.leader().ok_or(Deferral::NoLeader)?;
        if !self.raft.is_me(leader) {
            return Err(Deferral::AskLeader(self.peers.addresses.of(leader)));
        }
        // After a forced new cluster, this member leads before it has applied the removal of the others.
        if !self.raft.is_admitted() {
            return Err(Deferral::RetrySoon);
        }
        let _turn = E::timeout(self.raft.election_timeout(), self.turn.lock())
            .await
            .map_err(|_| Deferral::RetrySoon)?;
        // The list is current after this, and a quorum has answered.
        self.reads.barrier().await.map_err(|_| Deferral::NoLeader)?;
        // An earlier request of this joining member may have added it while this one waited for the lock.
        if self.look_up(joining_member).is_none() {
            self.admit(autopilot, joining_member).await?;
        }
        self.look_up(joining_member).ok_or(Deferral::RetrySoon)
    }

    /// The outcome for a joining member that is listed, or was.
    fn look_up(&self, joining_member: &JoiningMember) -> Option<Outcome> {
        let asked = MemberId(joining_member.member_id);
        if self.raft.reader.removed().contains(&asked) {
            return Some(Outcome::IsRemoved(true));
        }
        let (members, is_bootstrap) = self.list();
        let former = joining_member.former.map(|it| it.member_id);
        // An entry that an operator has added for these URLs, and whose member has never run, goes to the joining member. No operator
        // can add one during a restore.
        let is_reserved = |node: &&peer::Node| {
            node.name.is_empty()
                && !self.raft.is_in_attempt()
                && are_same_urls(&node.peer_urls, &joining_member.peer_urls)
                && Some(node.id) != former
                && !self.health.has_seen_log(MemberId(node.id))
        };
        let own =
            members.iter().find(|node| node.id == asked.0).or(members.iter().find(is_reserved))?;
        Some(Outcome::Joined(Joined {
            cluster_id: self.raft.settings.cluster.0,
            member_id: own.id,
            members,
            is_bootstrap,
            known_urls: self.known_urls.lock().urls.clone(),
            was_removed_by_force: former.is_some_and(|id| self.may_be_forced_out(MemberId(id))),
            attempt_quorum: self.raft.attempt.quorum(),
        }))
    }

    /// True if a forced new cluster has removed this id. For id 0, unreadable in corrupt data, any forced removal counts.
    fn may_be_forced_out(&self, id: MemberId) -> bool {
        let is_forced_out = |id: &MemberId| self.raft.reader.was_removed_by_force(*id);
        is_forced_out(&id) || (id.0 == 0 && self.raft.reader.removed().iter().any(is_forced_out))
    }

    /// The members, and true if they are the initial ones of a cluster that has applied nothing here yet.
    fn list(&self) -> (Vec<peer::Node>, bool) {
        let node = |id: u64, name: &str, peer_urls: &[String]| peer::Node {
            id,
            name: name.to_owned(),
            peer_urls: peer_urls.to_vec(),
        };
        let applied = self.raft.reader.members();
        let stored = self.raft.membership();
        let Settings { initial_members, initialise, .. } = &self.raft.settings;
        if !applied.is_empty() {
            (applied.iter().map(|it| node(it.id.0, &it.name, &it.peer_urls)).collect(), false)
        } else if let Some(at) = stored.log_id() {
            let nodes = membership::members(stored.membership())
                .map(|(id, it)| node(*id, &it.name, &it.peer_urls));
            (nodes.collect(), at.index == 0)
        } else {
            let nodes = initial_members.iter().map(|it| node(it.id.0, &it.name, &it.peer_urls));
            (nodes.collect(), *initialise)
        }
    }

    /// Removes the predecessors of a joining member, and adds it in the same entry: as a voter if one of them was and it is no
    /// observer, else as a learner.
    async fn admit(
        &self,
        autopilot: &Autopilot,
        joining_member: &JoiningMember,
    ) -> Result<(), Deferral> {
        let id = MemberId(joining_member.member_id);
        let Admission { predecessors, is_learner } =
            joins::plan(self.raft.member_facts(), joining_member)?;
        // All predecessors are checked before any change, so that a running member is never replaced by its duplicate.
        for member in &predecessors {
            let runs = self.raft.is_me(member.id)
                || self.health.probe(member.id, self.raft.id).await.is_some();
            let downtime = if runs { None } else { Some(self.confirmed_downtime(member.id).await) };
            let predecessor = Predecessor { member, downtime };
            predecessor.check(
                joining_member,
                self.raft.election_timeout(),
                autopilot.remove_after,
            )?;
        }
        let add = MemberChange::Add { id, peer_urls: joining_member.peer_urls.clone(), is_learner };
        let removed: Vec<MemberId> = predecessors.iter().map(|it| it.id).collect();
        let changed = match removed.is_empty() {
            true => self.changes.change_unchecked(add).await,
            false => self.changes.replace(&removed, add).await,
        };
        changed.map_err(|error| Deferral::ChangeFailed(error.to_string()))?;
        for predecessor in predecessors {
            self.count(Decision::Replace);
            tracing::info!(
                member = %predecessor.id,
                name = predecessor.name,
                successor = %id,
                "autopilot: removed a member: it is unresponsive, and a joining member has its name or address"
            );
        }
        self.count(Decision::Add);
        let name = &joining_member.name;
        let urls = joining_member.peer_urls.join(",");
        if is_learner {
            tracing::info!(member = %id, name, urls, "autopilot: added a learner: it has asked to join");
        } else {
            self.count(Decision::Promote);
            tracing::info!(member = %id, name, urls, "autopilot: added a voter: it inherits its predecessor's vote");
        }
        Ok(())
    }
}
