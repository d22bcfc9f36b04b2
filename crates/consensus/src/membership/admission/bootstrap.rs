//! Bootstrap of a new cluster.
//!
//! Every initial member that finds no leader writes the same first entry, before it votes. So it does not matter who is
//! first, and those who elect the first leader can elect another one if it dies before it has sent anything.
//!
//! The engine stands for election as soon as it has that entry, so members that start together split the vote. They need
//! not wait for an election timeout, since there is no leader whose silence it would measure. They stand again in the
//! order of their ids, a heartbeat apart. After that the timeouts decide as always.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_proto::peer;
use kvorum_types::MemberId;

use crate::environment::Environment;
use crate::health::HealthContext;
use crate::peers::messages::Node;

/// The interval for checking whether the engine has reported its first voters.
const REPORT_INTERVAL: Duration = Duration::from_millis(1);

/// Admits an initial member whose start the peers in `replies` have recorded.
pub(super) async fn run<E: Environment>(
    shared: &HealthContext<E>,
    replies: &[(MemberId, peer::ProbeReply)],
) {
    let is_initialised = !replies.iter().any(|(_, reply)| reply.leads) && initialise(shared).await;
    // The first message of a peer is judged by the voters, which the engine reports a moment later.
    while is_initialised && shared.view.voters().into_iter().next().is_none() {
        E::sleep(REPORT_INTERVAL).await;
    }
    shared.set_admitted();
    if is_initialised {
        stand_again(shared).await;
    }
}

/// Writes the first entry of the cluster. False if the engine has stopped.
async fn initialise<E: Environment>(shared: &HealthContext<E>) -> bool {
    let members = shared.settings.initial_members.iter().map(|member| {
        let node = Node { peer_urls: member.peer_urls.clone(), name: member.name.clone() };
        (member.id.0, node)
    });
    let initialised = shared.engine.initialize(members.collect::<BTreeMap<u64, Node>>()).await;
    initialised.inspect(|()| tracing::info!("initialized a new cluster")).is_ok()
}

/// Stands when it is this member's turn, unless the first election was won or a second has begun.
async fn stand_again<E: Environment>(shared: &HealthContext<E>) {
    for _ in shared.view.voters().into_iter().filter(|id| *id <= shared.settings.id) {
        E::sleep(shared.settings.heartbeat_interval).await;
    }
    if shared.view.term() <= 1 && shared.view.voted_leader().is_none() {
        // The engine refuses only when it has stopped, which ends this task too.
        drop(shared.engine.trigger().elect(shared.settings.pre_vote).await);
    }
}
