//! Members of 0.5.0 take part in a cluster, and members of earlier releases are refused.

use std::time::Duration;

use kvorum_machine::cluster_version::PEER_VERSION_MIN;
use kvorum_proto::peer::message::Body;

use crate::harness::{Cluster, Network, Plan, eventually, simulate, sleep};

/// Several election timeouts.
const WHILE: Duration = Duration::from_secs(3);

/// Makes all probes and their replies announce this cluster version.
fn announce(network: &Network, cluster_version: u32) {
    network.set_rewrite(move |body| match body {
        Body::ProbeRequest(request) => request.cluster_version = cluster_version,
        Body::ProbeReply(reply) => reply.cluster_version = cluster_version,
        _ => {}
    });
}

/// Restarts a follower while `make_old` changes the messages, and again as a member of 0.5.0.
async fn assert_refused_until_upgraded(make_old: fn(&Network)) {
    let mut cluster = Cluster::start(Plan::members(3)).await;
    cluster.all_serve().await;
    // The other two have heard each other's probes by now, so the changes do not separate them.
    sleep(WHILE).await;
    let leader = cluster.leader().await;
    let id = cluster.other_than(leader).id;
    let disk = cluster.take(id).stop().await;
    make_old(&cluster.network);
    cluster.restart(id, disk).await;
    sleep(WHILE).await;
    cluster.node(leader).put("key", "value").await.expect("the other two are a quorum");
    sleep(WHILE).await;
    assert_eq!(cluster.node(id).get_here("key"), None);
    assert!(!cluster.node(leader).member.reachable().contains(&id));

    let disk = cluster.take(id).stop().await;
    cluster.network.set_handshake_rewrite(Some);
    announce(&cluster.network, PEER_VERSION_MIN);
    cluster.restart(id, disk).await;
    eventually("the key", || cluster.node(id).get_here("key").is_some()).await;
    cluster.all_serve().await;
    cluster.stop().await;
}

#[test]
fn a_member_without_handshakes_is_refused_until_it_is_upgraded() {
    simulate(|| assert_refused_until_upgraded(|network| network.set_handshake_rewrite(|_| None)));
}

#[test]
fn a_member_with_an_old_cluster_version_is_refused_until_it_is_upgraded() {
    simulate(|| assert_refused_until_upgraded(|network| announce(network, PEER_VERSION_MIN - 1)));
}
