//! The answer to a change of members holds at once: the operator may count on the new voters, and on no others.

use kvorum_tests::{Cluster, eventually};

use crate::deployments::node::get;

async fn assert_writes(cluster: &Cluster, member: usize) {
    let endpoint = cluster.endpoint(member);
    eventually("a write", async || endpoint.put("after", "1").await).await;
    assert_eq!(endpoint.get("key").await.unwrap().as_deref(), Some("value"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_joins_and_votes_after_the_leader_has_died() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    cluster.kill(2);
    cluster.remove_member(2).await;
    let added = cluster.announce_member(false).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.restart(added).await;
    assert_writes(&cluster, added).await;
    assert_writes(&cluster, 1 - leader).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_may_be_switched_off_when_the_answer_comes() {
    for (is_leader, is_asked) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut cluster =
            Cluster::of(2).flags(["--strict-reconfig-check=false"]).as_processes().start().await;
        cluster.endpoint(0).put("key", "value").await.unwrap();
        let leader = cluster.leader().await;
        let removed = if is_leader { leader } else { 1 - leader };
        let asked = cluster.endpoint(if is_asked { removed } else { 1 - removed });
        asked.member_remove(cluster.id(removed).await).await.unwrap();
        cluster.kill(removed);
        assert_writes(&cluster, 1 - removed).await;
    }
}

/// The other voter is down, so the two that remain could do nothing without the removed one.
#[tokio::test(flavor = "multi_thread")]
async fn a_removal_is_not_answered_while_the_others_need_the_member() {
    let mut cluster =
        Cluster::of(3).flags(["--strict-reconfig-check=false"]).as_processes().start().await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    let id = cluster.id(1).await;
    cluster.kill(2);
    assert_writes(&cluster, 0).await;
    let asked = cluster.endpoint(0);
    for _ in 0..2 {
        let refusal = asked.member_remove(id).await.unwrap_err();
        assert!(refusal.message().starts_with("etcdserver: request timed out"), "{refusal}");
    }
    cluster.restart(2).await;
    cluster.wait_removed(1).await;
    assert_writes(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_voter_is_ready_only_when_it_has_its_vote() {
    let mut cluster = Cluster::of(1).start().await;
    let added = cluster.announce_member(false).await;
    cluster.launch(added).await;
    let port = cluster.endpoint(added).url().rsplit(':').next().unwrap().parse().unwrap();
    eventually("the new member to be ready", async || match get(port, "/readyz") {
        Some((200, _)) => Ok(()),
        other => Err(other),
    })
    .await;
    assert_eq!(cluster.server(added).voters()[0].len(), 2);
}
