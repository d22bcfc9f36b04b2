//! The ordering guard, on three members of kvorum of which one lags behind.

use std::time::Duration;

use kvorum_client::api::etcdserverpb::RangeRequest;
use kvorum_client::{Client, Error};
use kvorum_tests::{Cluster, Endpoint, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lags_behind_is_passed_over() {
    let cluster = Cluster::of(3).with_links().start().await;
    let endpoints = cluster.endpoints();
    let client = |endpoints: &[Endpoint]| {
        let urls = endpoints.iter().map(Endpoint::url);
        Client::builder().endpoints(urls).request_timeout(Duration::from_secs(30)).build().unwrap()
    };
    let old = client(&endpoints).put("k", "old").await.unwrap().header.unwrap().revision;
    let read = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let late = client(&endpoints[2..]);
    eventually("the last member has the old value", async || {
        let seen = late.range(read.clone()).await.unwrap().header.unwrap().revision;
        if seen >= old { Ok(()) } else { Err(seen) }
    })
    .await;
    cluster.isolate(2).await;
    let ordered = client(&endpoints).with_ordered_reads();
    eventually("the others elect a leader", async || {
        client(&endpoints[..2]).put("k", "new").await.map(drop)
    })
    .await;
    eventually("the new value is seen", async || {
        match ordered.range(read.clone()).await.unwrap().kvs[0].value == "new" {
            true => Ok(()),
            false => Err("old"),
        }
    })
    .await;
    let unordered = client(&endpoints);
    let mut has_gone_back = false;
    for _ in 0..12 {
        assert_eq!(ordered.range(read.clone()).await.unwrap().kvs[0].value, "new");
        has_gone_back |= unordered.range(read.clone()).await.unwrap().kvs[0].value == "old";
    }
    assert!(has_gone_back, "without the guard, the last member is heard too");

    let only = ordered.at(endpoints[2].url()).unwrap();
    let error = only.range(read).await.unwrap_err();
    assert!(matches!(error, Error::OlderThanSeen { .. }), "{error}");
    cluster.rejoin(2).await;
}
