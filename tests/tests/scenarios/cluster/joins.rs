//! The errors for a member that cannot join.

use kvorum_server::StartError;
use kvorum_tests::{Cluster, eventually};

async fn refusal(cluster: &mut Cluster, member: usize) -> String {
    match cluster.try_launch(member).await {
        Err(StartError::Join(error)) => error.to_string(),
        started => panic!("{started:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_joins_as_it_was_added_or_is_told_why_it_cannot() {
    let mut cluster = Cluster::of(1).start().await;
    // The member was never added to the cluster.
    let early = cluster.prepare_member();
    let said = refusal(&mut cluster, early).await;
    assert!(said.starts_with("error validating peerURLs "), "{said}");
    assert!(
        said.contains("member count is unequal: --initial-cluster has 2, the cluster 1"),
        "{said}"
    );
    // Another member was added, and the peer list names one that was not.
    let added = cluster.announce_member(false).await;
    let said = refusal(&mut cluster, early).await;
    let id = cluster.id(added).await;
    assert!(said.contains(&format!("no match found for existing member ({id:x}, ")), "{said}");
    cluster.remove_member(added).await;

    let second = early;
    cluster.announce(second, false).await;
    cluster.restart(second).await;
    cluster.endpoint(second).put("a", "1").await.unwrap();
    let id = cluster.id(second).await;
    // A member that has started cannot start anew with an empty log, because it may have voted.
    cluster.stop(second).await;
    std::fs::remove_dir_all(cluster.data_dir(second)).unwrap();
    let said = refusal(&mut cluster, second).await;
    let expected = format!(
        "member {id:x} has already been started, but its log is gone: remove it from the cluster and add it again. If its \
         volume is not mounted, mount it instead"
    );
    assert_eq!(said, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_cluster_is_not_there_does_not_join() {
    let mut cluster = Cluster::of(1).start().await;
    let second = cluster.announce_member(false).await;
    cluster.kill(0);
    let said = refusal(&mut cluster, second).await;
    let expected = "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs: ";
    assert!(said.starts_with(&format!("{expected}{}: ", cluster.peer_url(0))), "{said}");
    // The member can be restarted until its cluster is there.
    cluster.restart(0).await;
    cluster.restart(second).await;
    assert_eq!(cluster.endpoint(second).member_list().await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_member_that_bootstraps_its_own_cluster_logs_once_what_to_do() {
    // The last flag counts, so the added member starts as one of a new cluster.
    let builder = Cluster::of(1).as_processes().flags(["--initial-cluster-state", "new"]);
    let mut cluster = builder.start().await;
    let second = cluster.announce_member(false).await;
    cluster.launch(second).await;
    let advice = "start it again with --initial-cluster-state existing";
    eventually("the member to log what to do", async || {
        let log = cluster.process(second).log();
        if log.contains(advice) { Ok(()) } else { Err(log) }
    })
    .await;
    // By then the members have refused each other many times.
    for member in [0, second] {
        let log = cluster.process(member).log();
        let refused = log.matches("peer connection refused").count();
        assert!(refused <= 1, "{refused} lines: {log}");
    }
    assert!(!cluster.process(0).log().contains(advice), "the member with the data keeps it");
}
