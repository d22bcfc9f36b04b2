//! Members of a build without default features. `.ci/features` runs these tests.

use kvorum_server::Server;
use kvorum_server::config::GatewayOptions;

use crate::Cluster;

#[tokio::test]
async fn a_value_outlives_the_leader() {
    let mut cluster = Cluster::of(3).in_memory().start().await;
    let client = cluster.client();
    client.put("greeting", "hello").await.unwrap();
    let leader = cluster.wait_leader().await;
    cluster.kill(leader);
    cluster.wait_leader().await;
    assert_eq!(client.get("greeting").await.unwrap().unwrap().value, "hello");
}

#[tokio::test]
async fn a_member_that_asks_for_the_gateway_is_refused_with_the_feature() {
    let mut gateway = GatewayOptions::default();
    gateway.is_enabled = true;
    let refused = Server::builder().in_memory().gateway(gateway).start().await.err().unwrap();
    assert!(refused.to_string().contains("without the feature `gateway`"), "{refused}");
}
