//! Gathers the facts about an automatic restore that has not ended, for [`Attempt`].

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use kvorum_policy::lifecycle::{Attempt, AttemptPeer, Part};
use kvorum_proto::peer::JoinReply;
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_types::MemberId;

use super::Pilot;
use crate::environment::{Autopilot, Environment};

/// The answers of the other members, by their peer URLs.
pub(crate) type Answers = BTreeMap<Vec<String>, AttemptPeer>;

impl<E: Environment> Pilot<E> {
    /// `answers` is empty unless the other members have just been asked.
    pub(crate) fn attempt_facts(&self, answers: &Answers) -> Attempt {
        let committed = self.raft.committed_membership();
        let configs = committed.membership().get_joint_config().iter();
        Attempt {
            quorum: self.raft.attempt.quorum() as usize,
            must_take_over: self.raft.attempt.must_take_over(),
            committed_voter_count: configs.map(BTreeSet::len).min().unwrap_or(0),
            part: self.part_in_attempt(answers),
            caught_up_count: self.ready_learners(&self.raft.reader.members()).count(),
            peers: match answers.is_empty() {
                true => vec![AttemptPeer::MayContinue],
                false => answers.values().copied().collect(),
            },
        }
    }

    pub(super) fn is_attempt_learner(&self) -> bool {
        self.part_in_attempt(&Answers::new()) == Part::Dispensable
    }

    /// [`Part::Majority`] if there is no attempt.
    pub(crate) fn part_in_attempt(&self, answers: &Answers) -> Part {
        let newest = self.raft.membership();
        let configs = newest.membership().get_joint_config();
        let smallest_count = configs.iter().map(BTreeSet::len).min().unwrap_or(0);
        if smallest_count >= self.raft.attempt.quorum() as usize {
            return Part::Majority;
        }
        let needs_me =
            |voters: &&BTreeSet<u64>| voters.len() <= 2 && voters.contains(&self.raft.id.0);
        let is_lost = |id: &u64| {
            let answer = answers.get(&self.peers.addresses.of(MemberId(*id)));
            matches!(answer, Some(AttemptPeer::Empty | AttemptPeer::OtherCluster))
        };
        match configs.iter().any(|voters| needs_me(&voters)) {
            true => Part::Indispensable {
                has_lost_partner: configs.iter().filter(needs_me).flatten().any(is_lost),
            },
            false => Part::Dispensable,
        }
    }

    /// Asks the other initial members, and the voters: a spare need not list those.
    pub(crate) async fn ask_about_attempt(&self) -> Answers {
        let Some(autopilot) = &self.raft.settings.autopilot else { return Answers::new() };
        let listed = autopilot.listed.iter().filter(|(name, _)| **name != autopilot.name);
        let voters = self.raft.voters().into_iter().filter(|id| !self.raft.is_me(*id));
        let peers: BTreeSet<Vec<String>> = listed
            .map(|(_, urls)| urls.clone())
            .chain(voters.map(|id| self.peers.addresses.of(id)))
            .collect();
        let answers = join_all(peers.iter().map(|urls| self.ask_peer(autopilot, urls))).await;
        peers.into_iter().zip(answers).collect()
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
