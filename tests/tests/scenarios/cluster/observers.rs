//! Observers: members that never vote, and serve all requests.

use kvorum_proto::api::etcdserverpb::WatchCreateRequest;
use kvorum_tests::{Cluster, Endpoint, Watching, eventually};
use tonic::Code;

use super::autopilot::page;

async fn watch_key(endpoint: &Endpoint) -> Watching {
    let mut watch = endpoint.watch();
    watch.create(WatchCreateRequest { key: "key".into(), ..Default::default() }).await;
    assert!(watch.response().await.created);
    watch
}

#[tokio::test(flavor = "multi_thread")]
async fn observers_serve_everything_and_are_learners_to_etcds_tools() {
    for builder in [Cluster::of(1), Cluster::of(1).autopilot()] {
        let mut cluster = builder.in_memory().start().await;
        // More than --max-learners.
        let (first, second) = (cluster.add_observer().await, cluster.add_observer().await);
        let (one, other) = (cluster.endpoint(first), cluster.endpoint(second));
        let mut watch = watch_key(&other).await;
        one.grant(7, 60).await.unwrap();
        one.put_leased("key", "value", 7).await.unwrap();
        assert_eq!(other.get("key").await.unwrap().as_deref(), Some("value"));
        assert_eq!(other.keep_alive(7).await.unwrap(), 60);
        assert_eq!(watch.response().await.events.len(), 1);
        assert!(one.status().await.unwrap().is_learner);
        assert_eq!(page(&cluster, first, "/readyz").unwrap().0, 200);
        let refused = one.member_promote(cluster.id(first).await).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert_eq!(other.member_list().await.unwrap().iter().filter(|it| it.is_learner).count(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_observer_that_is_cut_off_ends_its_watches_and_holds_up_nothing() {
    let mut cluster = Cluster::of(1).in_memory().start().await;
    let observer = cluster.add_observer().await;
    let endpoint = cluster.endpoint(observer);
    let mut watch = watch_key(&endpoint).await;
    cluster.partition(&[0], &[observer]);
    cluster.endpoint(0).put("key", "value").await.unwrap();
    let ended = watch.end().await.unwrap();
    let cut_off = (Code::Unavailable, "etcdserver: this observer is cut off from its cluster");
    assert_eq!((ended.code(), ended.message()), cut_off);
    assert_eq!(page(&cluster, observer, "/readyz").unwrap().0, 503);
    cluster.heal();
    let value = eventually("the observer to be back", async || endpoint.get("key").await).await;
    assert_eq!(value.as_deref(), Some("value"));
}
