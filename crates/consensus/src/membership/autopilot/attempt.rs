//! Gathers the facts about an automatic restore that has not ended, for [`Attempt`].

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_policy::lifecycle::{Attempt, AttemptEnd, AttemptPeer};
use kvorum_proto::peer::JoinReply;
use kvorum_proto::peer::join_reply::Outcome;

use super::Pilot;
use crate::environment::{Autopilot, Environment};
use crate::peers::messages::membership;

impl<E: Environment> Pilot<E> {
    /// `answers` is None unless the other members have just been asked.
    pub(crate) fn attempt_facts(
        &self,
        answers: Option<Vec<AttemptPeer>>,
        leaderless_time: Duration,
    ) -> Attempt {
        let led = self.changes.committed_config();
        Attempt {
            // Without a record one voter is enough. The attempt still has to be ended, because the other members wait for that.
            quorum: self.raft.attempt.quorum().max(1) as usize,
            must_take_over: self.raft.attempt.must_take_over(),
            end: self.raft.attempt_end(),
            led_voter_count: led.map(|it| membership::voters(it.membership()).count()),
            caught_up_count: self.ready_learners(&self.raft.reader.members()).count(),
            leaderless_time,
            peers: answers.unwrap_or_else(|| vec![AttemptPeer::MayContinue]),
        }
    }

    /// Appends the end of the attempt, if this member leads.
    pub(crate) async fn end_attempt(&self) {
        self.changes.end_attempt().await;
    }

    /// This member's answer as [`AttemptPeer::Stranded`].
    pub(super) fn is_stranded(&self) -> bool {
        self.raft.attempt_end() == AttemptEnd::Absent && self.raft.leader().is_none()
    }

    /// Asks the other initial members, and the voters: a spare need not list those.
    pub(crate) async fn ask_about_attempt(&self) -> Vec<AttemptPeer> {
        let Some(autopilot) = &self.raft.settings.autopilot else { return Vec::new() };
        let listed = autopilot.listed.iter().filter(|(name, _)| **name != autopilot.name);
        let voters = self.raft.voters().into_iter().filter(|id| !self.raft.is_me(*id));
        let peers: BTreeSet<Vec<String>> = listed
            .map(|(_, urls)| urls.clone())
            .chain(voters.map(|id| self.peers.addresses.of(id)))
            .collect();
        join_all(peers.iter().map(|urls| self.ask_peer(autopilot, urls))).await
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
            Some(Outcome::Deferral(it)) if it.is_stranded => AttemptPeer::Stranded,
            Some(Outcome::Deferral(it))
                if ![0, self.raft.settings.cluster.0].contains(&it.cluster_id) =>
            {
                AttemptPeer::OtherCluster
            }
            _ => AttemptPeer::MayContinue,
        }
    }
}
