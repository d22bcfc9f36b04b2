//! Removed members: they end themselves, and cannot come back.

use std::time::Duration;

use kvorum_proto::api::etcdserverpb::RangeRequest;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tokio::sync::watch;

/// Starts a removed member, which must refuse to start or end itself.
async fn assert_turned_away(cluster: &mut Cluster, member: usize) {
    if cluster.try_launch(member).await.is_ok() {
        cluster.wait_removed(member).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_removed_ends_with_0_and_does_not_start_again() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    // The leader is removed first. It hands over before it stops, so that no election timeout passes.
    let leader = cluster.leader().await;
    cluster.remove_member(leader).await;
    let members = cluster.endpoints()[0].member_list().await.unwrap();
    assert_eq!(members.len(), 2);
    cluster.endpoints()[0].put("a", "1").await.unwrap();
    for _ in 0..2 {
        cluster.launch(leader).await;
        let status = cluster.process(leader).wait(Duration::from_secs(30));
        assert_eq!(status.code(), Some(0));
        let said = cluster.process(leader).log();
        assert!(
            said.contains("the member has been permanently removed from the cluster"),
            "{said}"
        );
        cluster.kill(leader);
    }
    cluster.assert_members_agree().await;
}

// etcd issue 13196 and others: removed members were back after a restart ("zombies").
#[tokio::test(flavor = "multi_thread")]
async fn a_member_removed_while_it_was_down_learns_of_it_and_cannot_return() {
    let mut cluster = Cluster::of(3).start().await;
    let down = (cluster.leader().await + 1) % 3;
    cluster.kill(down);
    let id = cluster.id(down).await;
    let others = (0..3).filter(|member| *member != down).collect::<Vec<_>>();
    eventually("the member to be removed", async || {
        cluster.endpoint(others[0]).member_remove(id).await
    })
    .await;
    cluster.endpoint(others[0]).put("a", "1").await.unwrap();
    assert_turned_away(&mut cluster, down).await;
    for member in &others {
        cluster.kill(*member);
    }
    for member in &others {
        cluster.launch(*member).await;
    }
    for member in &others {
        cluster.wait_ready(*member).await;
    }
    assert_turned_away(&mut cluster, down).await;
    for member in others {
        let members = cluster.endpoint(member).member_list().await.unwrap();
        assert!(members.len() == 2 && members.iter().all(|member| member.id != id), "{members:?}");
    }
}

/// Reads from the member until it has ended. It may answer, refuse, or break the connection.
async fn ask_until_gone(member: Endpoint, has_ended: watch::Receiver<bool>) {
    while !*has_ended.borrow() {
        for serializable in [true, false] {
            let range = RangeRequest { key: "a".into(), serializable, ..RangeRequest::default() };
            if let Err(status) = member.range(range).await {
                assert_ne!(status.message(), "etcdserver: rpc not supported for learner");
            }
        }
    }
}

// Regression: between its removal and its end the member took itself for one that has joined and is not listed yet, and
// told clients that learners do not serve the request.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_removed_does_not_call_itself_a_learner_before_it_ends() {
    let mut cluster = Cluster::of(1).start().await;
    let member = cluster.add_member(false).await;
    let (ended, has_ended) = watch::channel(false);
    let asking = tokio::spawn(ask_until_gone(cluster.endpoint(member), has_ended));
    cluster.remove_member(member).await;
    ended.send_replace(true);
    asking.await.unwrap();
}
