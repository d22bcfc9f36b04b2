//! Tells a joining member the members of the cluster (`member::directory::identity`).

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_machine as machine;
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember};
use kvorum_types::MemberId;

use super::ChangeContext;
use crate::environment::Environment;
use crate::health::member_probe;
use crate::peers::messages::{codec, position};

/// The time limit for confirming the list with the leader and the peers: shorter than the joining member's timeout.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(4);

/// The part of it for which a silent peer is waited for, if the election timeout is longer.
const PROBE_TIME_MAX: Duration = Duration::from_millis(3_500);

/// The members, confirmed by a leader if there is one in time.
pub(crate) async fn reply<E: Environment>(shared: &ChangeContext<E>) -> DiscoverReply {
    let confirmed = E::timeout(CONFIRM_TIME_MAX, Box::pin(confirmed_members(shared))).await;
    let confirmed = confirmed.ok().flatten();
    DiscoverReply {
        cluster_id: shared.settings.cluster.0,
        certain: confirmed.is_some(),
        members: confirmed.unwrap_or_else(|| newest_members(shared)),
        configuration_at: shared.view.membership().log_id().as_ref().map(codec::log_id_to_wire),
    }
}

/// The members after a read barrier, with what all peers have seen of their logs; none without a leader.
async fn confirmed_members<E: Environment>(
    shared: &ChangeContext<E>,
) -> Option<Vec<DiscoveredMember>> {
    shared.reads.barrier().await.ok()?;
    let mut members: Vec<_> =
        shared.reader.members().iter().map(|it| to_wire(shared, it)).collect();
    // All at once: each question waits for the members that have not started.
    let asking = members.iter_mut().filter(|member| !member.has_log).map(|member| async {
        member.has_log = member_probe::has_log(shared, MemberId(member.id), PROBE_TIME_MAX).await?;
        Some(())
    });
    join_all(asking).await.into_iter().collect::<Option<()>>()?;
    Some(members)
}

/// The newest members in this member's log. Without a leader it may not know that the entries about a new voter are
/// committed, and so has not applied them.
fn newest_members<E: Environment>(shared: &ChangeContext<E>) -> Vec<DiscoveredMember> {
    let (applied, stored) = (shared.reader.members(), shared.view.membership());
    if stored.log_id().as_ref().map(position) <= shared.reader.applied() {
        return applied.iter().map(|member| to_wire(shared, member)).collect();
    }
    let removed = shared.reader.removed();
    let nodes = stored.nodes().filter(|(id, _)| !removed.contains(&MemberId(**id)));
    let member = |id: MemberId, peer_urls: &[String]| {
        let known = applied.iter().find(|member| member.id == id).cloned();
        known.unwrap_or(machine::Member { id, peer_urls: peer_urls.to_vec(), ..Default::default() })
    };
    nodes.map(|(id, node)| to_wire(shared, &member(MemberId(*id), &node.peer_urls))).collect()
}

fn to_wire<E: Environment>(
    shared: &ChangeContext<E>,
    member: &machine::Member,
) -> DiscoveredMember {
    DiscoveredMember {
        id: member.id.0,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
        has_log: member_probe::has_seen_log(shared, member.id),
        has_vote: shared.view.voters().contains(&member.id),
    }
}
