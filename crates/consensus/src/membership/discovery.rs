//! Tells a joining member the members of the cluster (`member::directory::identity`).

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_machine as machine;
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember};
use kvorum_types::MemberId;

use super::Changes;
use crate::environment::Environment;
use crate::peers::messages::{codec, membership, position};

/// The time limit for confirming the list with the leader and the peers: shorter than the joining member's timeout.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(4);

/// The part of it for which an unresponsive peer is waited for, if the election timeout is longer.
const PROBE_TIME_MAX: Duration = Duration::from_millis(3_500);

impl<E: Environment> Changes<E> {
    /// The members, confirmed by a leader if there is one in time.
    pub(crate) async fn discovery_reply(&self) -> DiscoverReply {
        let confirmed = E::timeout(CONFIRM_TIME_MAX, Box::pin(self.confirmed_members())).await;
        let confirmed = confirmed.ok().flatten();
        DiscoverReply {
            cluster_id: self.raft.settings.cluster.0,
            certain: confirmed.is_some(),
            members: confirmed.unwrap_or_else(|| self.newest_members()),
            configuration_at: self.raft.membership().log_id().as_ref().map(codec::log_id_to_wire),
        }
    }

    /// The members after a read barrier, with what all peers have seen of their logs; none without a leader.
    async fn confirmed_members(&self) -> Option<Vec<DiscoveredMember>> {
        self.reads.barrier().await.ok()?;
        let mut members: Vec<_> =
            self.raft.reader.members().iter().map(|it| self.to_wire(it)).collect();
        // All at once: each question waits for the members that have not started.
        let asking = members.iter_mut().filter(|member| !member.has_log).map(|member| async {
            member.has_log =
                self.health.has_any_seen_log(MemberId(member.id), PROBE_TIME_MAX).await?;
            Some(())
        });
        join_all(asking).await.into_iter().collect::<Option<()>>()?;
        Some(members)
    }

    /// The newest members in this member's log. Without a leader it may not know that the entries about a new voter are
    /// committed, and so has not applied them.
    fn newest_members(&self) -> Vec<DiscoveredMember> {
        let applied = self.raft.reader.members();
        let stored = self.raft.membership();
        if stored.log_id().as_ref().map(position) <= self.raft.reader.applied() {
            return applied.iter().map(|member| self.to_wire(member)).collect();
        }
        let removed = self.raft.reader.removed();
        let nodes = membership::members(stored.membership())
            .filter(|(id, _)| !removed.contains(&MemberId(**id)));
        let member = |id: MemberId, peer_urls: &[String]| {
            let known = applied.iter().find(|member| member.id == id).cloned();
            known.unwrap_or(machine::Member {
                id,
                peer_urls: peer_urls.to_vec(),
                ..Default::default()
            })
        };
        nodes.map(|(id, node)| self.to_wire(&member(MemberId(*id), &node.peer_urls))).collect()
    }

    fn to_wire(&self, member: &machine::Member) -> DiscoveredMember {
        DiscoveredMember {
            id: member.id.0,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            client_urls: member.client_urls.clone(),
            is_learner: member.is_learner,
            has_log: self.health.has_seen_log(member.id),
            has_vote: self.raft.voters().contains(&member.id),
        }
    }
}
