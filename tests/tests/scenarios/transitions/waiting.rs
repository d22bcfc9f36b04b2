//! Calls that require a leader wait on a member that is starting.

use kvorum_proto::api::etcdserverpb::WatchCreateRequest;
use kvorum_tests::{Cluster, eventually};
use tonic::{Code, Request};

fn require_leader<T>(request: &mut Request<T>) {
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_requires_a_leader_outlives_the_start_of_all_members() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    (0..3).for_each(|member| cluster.kill(member));
    cluster.launch(0).await;
    let first = cluster.endpoint(0);
    eventually("the member to run", async || first.status().await).await;
    let mut watching = first.watch_with(require_leader);
    watching.create(WatchCreateRequest { key: "key".into(), ..Default::default() }).await;

    // A call with a deadline gets no refusal either.
    let mut request = Request::new(kvorum_proto::api::etcdserverpb::StatusRequest {});
    require_leader(&mut request);
    request.set_timeout(std::time::Duration::from_millis(200));
    let ended = first.maintenance().status(request).await.unwrap_err();
    assert!(matches!(ended.code(), Code::DeadlineExceeded | Code::Cancelled), "{ended}");

    cluster.restart(1).await;
    assert!(watching.response().await.created);
    first.put("key", "value").await.unwrap();
    assert_eq!(watching.response().await.events.len(), 1);
}
