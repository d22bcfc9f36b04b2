//! Requests that a web page makes a browser send.

use kvorum_server::config::{GatewayOptions, Origins};
use kvorum_tests::Cluster;

use super::http::{authority, send};

const PUT: &str = r#"{"key":"YQ==","value":"MQ=="}"#;

/// A cluster whose gateway has these settings, and the address of its member.
async fn cluster(change: fn(&mut GatewayOptions)) -> (Cluster, String) {
    let mut options = GatewayOptions::default();
    change(&mut options);
    let configure = move |builder: kvorum_server::Builder| builder.gateway(options.clone());
    let cluster = Cluster::of(1).configure(configure).start().await;
    let url = cluster.client_urls().remove(0);
    (cluster, authority(&url).to_owned())
}

/// A form or a script may send this without asking: its content type is one that browsers always had.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_on_another_server_cannot_write() {
    let (cluster, member) = cluster(|_| {}).await;
    let page = "origin: http://evil.example\r\ncontent-type: text/plain\r\n";
    let mut refused = send(&member, "POST", "/v3/kv/put", page, PUT).await;
    assert_eq!(refused.status, 403);
    assert!(refused.text().await.contains("--cors"));
    assert_eq!(cluster.endpoint(0).get("a").await.unwrap(), None);
    // What a browser asks before other requests.
    let asked = send(&member, "OPTIONS", "/v3/kv/put", page, "").await;
    assert!(!asked.head.contains("access-control-allow-origin"), "{}", asked.head);

    let own = format!("origin: http://{member}\r\n");
    assert_eq!(send(&member, "POST", "/v3/kv/put", &own, PUT).await.status, 200);
    assert_eq!(cluster.endpoint(0).get("a").await.unwrap().as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_page_may_write_and_read() {
    let listed = |options: &mut GatewayOptions| {
        options.origins = Origins::Listed(["https://a.example".to_owned()].into());
    };
    let (_cluster, member) = cluster(listed).await;
    let page = "origin: https://a.example\r\n";
    for (method, path) in [("OPTIONS", "/v3/kv/put"), ("POST", "/v3/kv/put"), ("GET", "/health")] {
        let response = send(&member, method, path, page, PUT).await;
        assert_eq!(response.status, 200, "{method} {path}");
        let allowed = "access-control-allow-origin: https://a.example\r\n";
        assert!(response.head.contains(allowed), "{}", response.head);
    }
    let other = send(&member, "POST", "/v3/kv/put", "origin: https://b.example\r\n", PUT).await;
    assert_eq!(other.status, 403);
}

/// Regression test for CVE-2018-5702: a page whose host name leads to the member's address could use the member.
#[tokio::test(flavor = "multi_thread")]
async fn cve_2018_5702_only_listed_host_names_are_served() {
    let listed = |options: &mut GatewayOptions| {
        options.hosts = ["db.example".to_owned()].into();
    };
    let (_cluster, member) = cluster(listed).await;
    let status = async |host: &str| {
        let host = format!("host: {host}\r\n");
        send(&member, "POST", "/v3/kv/put", &host, PUT).await.status
    };
    assert_eq!(status("db.example:2379").await, 200);
    assert_eq!(status("evil.example:2379").await, 421);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_that_is_off_is_not_there() {
    let (_cluster, member) = cluster(|options| options.is_enabled = false).await;
    assert_eq!(send(&member, "POST", "/v3/kv/put", "", PUT).await.status, 404);
    assert_eq!(send(&member, "GET", "/health", "", "").await.status, 200);
}
