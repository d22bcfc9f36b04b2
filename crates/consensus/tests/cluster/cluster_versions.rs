//! The cluster version rises in a new cluster, and at the first use of something new. It passes that of the previous
//! release only after every member has announced that it understands the new version.

use kvorum_consensus::ProposeError;
use kvorum_disk::FaultyDisk;
use kvorum_machine::Reply;
use kvorum_machine::cluster_version::{CLUSTER_VERSION_MAX, PEER_VERSION_MIN};
use kvorum_proto::entry::{CommandKind, RaiseClusterVersion};
use kvorum_types::MemberId;
use prost::Message;

use crate::harness::{Cluster, Plan, SimMember, announce, eventually, pause, simulate};

async fn raise(member: &SimMember, cluster_version: u32) -> Result<Reply, ProposeError> {
    let request = RaiseClusterVersion { cluster_version, ..RaiseClusterVersion::default() };
    member.propose(CommandKind::RaiseClusterVersion, request.encode_to_vec().into()).await
}

/// Tries again until the members have announced their cluster versions to each other.
async fn raise_soon(member: &SimMember) {
    loop {
        match raise(member, CLUSTER_VERSION_MAX).await {
            Err(ProposeError::MemberUnresponsive { .. }) => pause().await,
            raised => {
                return assert_eq!(
                    raised.expect("all members are new"),
                    Reply::ClusterVersionRaised
                );
            }
        }
    }
}

async fn wait_for_cluster_version(cluster: &Cluster) {
    eventually("the cluster version on every member", || {
        cluster
            .nodes
            .iter()
            .all(|node| node.member.reader().cluster_version() == CLUSTER_VERSION_MAX)
    })
    .await;
}

#[test]
fn a_follower_raises_the_cluster_version_for_all_and_writes_continue() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.leader().await;
        let follower = cluster.other_than(leader);
        follower.put("before", "1").await.expect("a put");
        assert!(cluster.nodes.iter().all(|node| node.member.reader().cluster_version() == 0));

        raise_soon(&follower.member).await;
        wait_for_cluster_version(&cluster).await;
        raise(&cluster.node(leader).member, CLUSTER_VERSION_MAX)
            .await
            .expect("it is as high already");
        follower.put("after", "1").await.expect("a put");
        cluster.stop().await;
    });
}

#[test]
fn a_member_that_has_not_said_what_it_understands_keeps_the_cluster_version_down() {
    simulate(|| async {
        let mut cluster = Cluster::start_some(Plan::members(3), 2).await;
        let member = cluster.nodes[0].member.clone();
        let heard = || member.reachable().contains(&MemberId(2));
        eventually("the second member in touch", heard).await;
        match raise(&member, CLUSTER_VERSION_MAX).await {
            Err(ProposeError::MemberUnresponsive { member, .. }) => assert_eq!(member, MemberId(3)),
            other => panic!("the third was never started: {other:?}"),
        }
        cluster.nodes[0].put("old", "1").await.expect("what all versions know continues");
        assert_eq!(member.reader().cluster_version(), 0);

        cluster.restart(MemberId(3), FaultyDisk::new()).await;
        raise_soon(&member).await;
        wait_for_cluster_version(&cluster).await;
        cluster.stop().await;
    });
}

#[test]
fn a_cluster_version_that_no_release_has_is_never_proposed() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(1)).await;
        let member = &cluster.nodes[0].member;
        assert!(raise(member, CLUSTER_VERSION_MAX + 1).await.is_err());
        cluster.nodes[0].put("a", "1").await.expect("the member continues");
        assert_eq!(member.reader().cluster_version(), 0);
        cluster.stop().await;
    });
}

#[test]
fn a_version_that_every_peer_supports_is_raised_while_a_member_is_down() {
    simulate(|| async {
        let cluster = Cluster::start_some(Plan::members(3), 2).await;
        let member = &cluster.nodes[0].member;
        raise(member, PEER_VERSION_MIN).await.expect("a quorum is enough");
        assert_eq!(member.reader().cluster_version(), PEER_VERSION_MIN);
        cluster.stop().await;
    });
}

#[test]
fn the_last_initial_member_to_start_raises_a_new_cluster() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        for node in &cluster.nodes {
            assert_eq!(node.member.reader().cluster_version(), 0);
            announce(&node.member).await.expect("the cluster has a quorum");
            node.member.raise_new_cluster().await.expect("the cluster has a quorum");
        }
        wait_for_cluster_version(&cluster).await;
        cluster.stop().await;
    });
}

#[test]
fn a_restart_does_not_raise_a_cluster_that_has_served() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::members(1)).await;
        // As the previous release does, which raises nothing.
        announce(&cluster.nodes[0].member).await.expect("the member leads");
        cluster.nodes[0].put("a", "1").await.expect("a put");
        let disk = cluster.take(MemberId(1)).stop().await;
        cluster.restart(MemberId(1), disk).await;
        let member = &cluster.nodes[0].member;
        announce(member).await.expect("the member leads");
        member.raise_new_cluster().await.expect("there is nothing to do");
        assert_eq!(member.reader().cluster_version(), 0);
        cluster.stop().await;
    });
}
