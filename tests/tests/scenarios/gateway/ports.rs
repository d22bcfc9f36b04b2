//! URLs for HTTP alone.

use kvorum_server::Builder;
use kvorum_server::config::{GatewayOptions, ServerUrl};
use kvorum_tests::{Cluster, Endpoint};

use super::http::{authority, send};

#[tokio::test(flavor = "multi_thread")]
async fn http_has_its_own_port_and_grpc_keeps_the_other() {
    let configure = |builder: Builder| {
        let mut options = GatewayOptions::default();
        options.listen_http_urls = vec![ServerUrl::http("127.0.0.1", 0)];
        builder.gateway(options)
    };
    let cluster = Cluster::of(1).configure(configure).start().await;
    let http = cluster.server(0).http_urls()[0].clone();
    let body = r#"{"key":"YQ==","value":"MQ=="}"#;
    assert_eq!(send(authority(&http), "POST", "/v3/kv/put", "", body).await.status, 200);
    assert_eq!(send(authority(&http), "GET", "/health", "", "").await.status, 200);
    assert_eq!(cluster.endpoint(0).get("a").await.unwrap().as_deref(), Some("1"));

    let grpc = cluster.client_urls().remove(0);
    let mut refused = send(authority(&grpc), "GET", "/health", "", "").await;
    assert_eq!(refused.status, 404);
    assert!(refused.text().await.contains("--listen-client-http-urls"));
    assert!(Endpoint::new(&http).get("a").await.is_err());
}
