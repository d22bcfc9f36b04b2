//! Clusters with autopilot and a quota, whose members have two versions.

use kvorum_client::admin::Quota;
use kvorum_tests::{Cluster, eventually};

use super::make_leader;
use super::versions::{Version, Versions};

/// Waits until three voters have started, and every member enforces the quota.
async fn assert_whole(cluster: &Cluster) {
    eventually("three voters", async || {
        let members =
            cluster.endpoint(0).member_list().await.map_err(|status| status.to_string())?;
        let voters = members.iter().filter(|it| !it.is_learner && !it.client_ur_ls.is_empty());
        if (members.len(), voters.count()) == (3, 3) { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    for member in 0..3 {
        eventually("a refusal by the quota", async || {
            match cluster.endpoint(member).put("limited/b", "2").await {
                Ok(_) => panic!("member {member} ignores the quota"),
                Err(status) if status.message().contains("quota") => Ok(()),
                Err(status) => Err(status),
            }
        })
        .await;
    }
    cluster.assert_members_agree().await;
}

/// Starts a cluster of one version, changes member 1 to the `other` version, and wipes member 2 twice. It returns with
/// each version, under a leader of the opposite one.
async fn assert_wiped_members_rejoin(first: Version, other: Version) {
    let versions = Versions::new();
    let mut cluster = versions.start(Cluster::of(3).as_processes().autopilot(), first).await;
    let quota = Quota { prefix: "limited/".into(), key_count_max: Some(1), ..Quota::default() };
    eventually("the quota", async || cluster.client().set_quota(quota.clone()).await).await;
    eventually("a put", async || cluster.endpoint(0).put("limited/a", "1").await).await;
    assert_whole(&cluster).await;

    cluster.stop(1).await;
    versions.choose(1, other);
    cluster.restart(1).await;
    for (leader, version) in [(0, other), (1, first)] {
        eventually("the leadership to move", async || {
            make_leader(&cluster, leader).await;
            let found = cluster.leader().await;
            if found == leader { Ok(()) } else { Err(found) }
        })
        .await;
        let id = cluster.id(2).await;
        cluster.wipe(2);
        versions.choose(2, version);
        cluster.restart(2).await;
        assert_ne!(cluster.id(2).await, id);
        assert_whole(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_wiped_member_rejoins_during_an_upgrade() {
    assert_wiped_members_rejoin(Version::Old, Version::New).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_wiped_member_rejoins_during_a_downgrade() {
    assert_wiped_members_rejoin(Version::New, Version::Old).await;
}
