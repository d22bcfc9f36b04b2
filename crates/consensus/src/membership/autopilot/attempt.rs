//! Gathers the facts about an automatic restore that has not ended, for [`Attempt`].

use std::collections::BTreeSet;

use futures_util::future::join_all;
use kvorum_policy::lifecycle::{Attempt, AttemptPeer};
use kvorum_proto::peer::JoinReply;
use kvorum_proto::peer::join_reply::Outcome;

use super::Pilot;
use crate::environment::{Autopilot, Environment};

impl<E: Environment> Pilot<E> {
    /// `peers` is None unless the other initial members have just been asked.
    pub(crate) fn attempt_facts(&self, peers: Option<Vec<AttemptPeer>>) -> Attempt {
        let committed = self.raft.committed_membership();
        let configs = committed.membership().get_joint_config().iter();
        Attempt {
            quorum: self.raft.attempt.quorum() as usize,
            must_take_over: self.raft.attempt.must_take_over(),
            committed_voter_count: configs.map(BTreeSet::len).min().unwrap_or(0),
            is_learner: self.is_attempt_learner(),
            caught_up_count: self.ready_learners(&self.raft.reader.members()).count(),
            peers: peers.unwrap_or(vec![AttemptPeer::MayContinue]),
        }
    }

    /// True if this member is a learner of an attempt, and its log has never had a second voter.
    pub(super) fn is_attempt_learner(&self) -> bool {
        let voters = self.raft.voters();
        self.raft.attempt.is_pending() && voters.len() <= 1 && !voters.contains(&self.raft.id)
    }

    /// Asks the other initial members, and the voter: a spare need not list that member.
    pub(crate) async fn ask_about_attempt(&self) -> Vec<AttemptPeer> {
        let unknown = || vec![AttemptPeer::MayContinue];
        let Some(autopilot) = &self.raft.settings.autopilot else { return unknown() };
        let listed = autopilot.listed.iter().filter(|(name, _)| **name != autopilot.name);
        let voters = self.raft.voters().into_iter().filter(|id| !self.raft.is_me(*id));
        let peers: BTreeSet<Vec<String>> = listed
            .map(|(_, urls)| urls.clone())
            .chain(voters.map(|id| self.peers.addresses.of(id)))
            .collect();
        match peers.is_empty() {
            true => unknown(),
            false => join_all(peers.iter().map(|urls| self.ask_peer(autopilot, urls))).await,
        }
    }

    async fn ask_peer(&self, autopilot: &Autopilot, urls: &[String]) -> AttemptPeer {
        for url in urls {
            let asking =
                self.peers.dialer.announce::<E::Runtime>(url, self.announcement(autopilot));
            if let Some(reply) = asking.await {
                return self.classify(reply);
            }
        }
        AttemptPeer::MayContinue
    }

    fn classify(&self, reply: JoinReply) -> AttemptPeer {
        match reply.outcome {
            Some(Outcome::Offer(_)) => AttemptPeer::Empty,
            Some(Outcome::Deferral(it)) if it.is_empty => AttemptPeer::Empty,
            Some(Outcome::Deferral(it)) if it.is_attempt_learner => AttemptPeer::Learner,
            Some(Outcome::Deferral(it))
                if ![0, self.raft.settings.cluster.0].contains(&it.cluster_id) =>
            {
                AttemptPeer::OtherCluster
            }
            _ => AttemptPeer::MayContinue,
        }
    }
}
