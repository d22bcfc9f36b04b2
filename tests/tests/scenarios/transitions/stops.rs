//! Requests that are in flight when a member stops.

use std::time::Duration;

use kvorum_testkit::{Cluster, eventually};

/// Regression: a write that waited for the next leader, or for a disk, failed with `server stopped`.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_outlasts_the_time_for_other_requests_is_answered() {
    // The time for writes grows with the election timeout.
    let slow_elections =
        Cluster::of(1).configure(|it| it.election_timeout(Duration::from_secs(50)));
    let mut cluster = slow_elections.start().await;
    let endpoint = cluster.endpoint(0);
    cluster.slow_disk(0, Duration::from_secs(2));
    let writing = tokio::spawn(async move { endpoint.put("a", "1").await });
    eventually("the write is proposed", async || {
        let page = cluster.server(0).metrics().await.unwrap();
        let is_pending = page.contains("etcd_server_proposals_pending 1");
        if is_pending || writing.is_finished() { Ok(()) } else { Err(()) }
    })
    .await;
    cluster.slow_disk(0, Duration::ZERO);
    cluster.stop(0).await;
    writing.await.unwrap().expect("the member waits for the write");
}
