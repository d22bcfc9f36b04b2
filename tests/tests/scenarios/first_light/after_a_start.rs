//! A member that was just started: the requests that it answers before and after it has caught up.

use std::error::Error;

use kvorum_proto::api::etcdserverpb::{RangeRequest, StatusRequest};
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::Status;

/// Reads a key with a serializable request.
async fn read_serializable(endpoint: &Endpoint) -> Result<Vec<u8>, Status> {
    let request = RangeRequest { key: "key".into(), serializable: true, ..RangeRequest::default() };
    let found = endpoint.range(request).await?;
    Ok(found.kvs.first().map(|kv| kv.value.to_vec()).unwrap_or_default())
}

/// The member's response to a serializable read, once the member can be reached.
async fn answer(endpoint: &Endpoint) -> Result<Vec<u8>, Status> {
    eventually("an answer", async || match read_serializable(endpoint).await {
        // The port is not open yet, or the client still uses the old connection.
        Err(status) if status.source().is_some() => Err(status),
        answer => Ok(answer),
    })
    .await
}

/// The last acknowledged write is in the log, but nothing in the log says that it was committed.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_kill_a_serializable_read_has_the_last_acknowledged_write() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    for round in 0..4 {
        let member = round % cluster.len();
        let endpoint = cluster.endpoint(member);
        for value in 0..3 {
            endpoint.put("key", format!("{round}.{value}")).await.expect("a put");
        }
        cluster.kill(member);
        cluster.launch(member).await;
        let found = answer(&endpoint).await.expect("a read");
        assert_eq!(found, format!("{round}.2").into_bytes());
    }
}

/// The member may lack acknowledged writes, and without a quorum it cannot find out.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_a_restarted_member_answers_its_status_and_no_reads() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let survivor = cluster.endpoint(1);
    survivor.put("key", "value").await.expect("a put");
    cluster.kill(2);
    cluster.kill(0);
    cluster.launch(0).await;
    cluster.kill(1);
    let restarted = cluster.endpoint(0);
    let answer = answer(&restarted).await;
    // If the member had a quorum for a moment, it has caught up and has all acknowledged writes.
    match answer {
        Ok(value) => assert_eq!(value, b"value"),
        Err(status) => assert_eq!(status.message(), "etcdserver: request timed out"),
    }
    restarted.maintenance().status(StatusRequest {}).await.expect("it answers for itself");
}
