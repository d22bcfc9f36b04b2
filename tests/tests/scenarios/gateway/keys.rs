//! Requests with one response.

use std::time::{Duration, UNIX_EPOCH};

use kvorum_tests::Cluster;
use serde_json::json;

use super::http::{authority, begin, post, send};

#[tokio::test(flavor = "multi_thread")]
async fn json_and_grpc_clients_share_one_store() {
    let cluster = Cluster::of(1).start().await;
    let (status, put) = post(&cluster, "/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#).await;
    assert_eq!((status, &put["header"]["revision"]), (200, &json!("2")));
    assert_eq!(cluster.endpoint(0).get("foo").await.unwrap().as_deref(), Some("bar"));
    cluster.endpoint(0).put("foo", "<\u{1}\"").await.unwrap();
    let (_, got) = post(&cluster, "/v3/kv/range", r#"{"key":"Zm9v"}"#).await;
    let expected = json!({
        "key": "Zm9v", "create_revision": "2", "mod_revision": "3", "version": "2", "value": "PAEi"
    });
    assert_eq!((&got["kvs"], &got["count"]), (&json!([expected]), &json!("1")));
}

#[tokio::test(flavor = "multi_thread")]
async fn history_by_time_is_served_as_json() {
    let cluster = Cluster::of(1).in_memory().start().await;
    cluster.set_wall_clock(0, UNIX_EPOCH + Duration::from_secs(1000));
    cluster.endpoint(0).put("foo", "bar").await.unwrap();
    let change = json!({"revision": "2", "unix_seconds": "1000", "version": "1", "value": "YmFy"});
    let changes = post(&cluster, "/v3/kvorum/history/changes", r#"{"key":"Zm9v"}"#).await;
    assert_eq!(changes, (200, json!({"changes": [change]})));
    let found = post(&cluster, "/v3/kvorum/history/revision", r#"{"unix_seconds":999}"#).await;
    assert_eq!(found, (200, json!({"revision": "1"})));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_as_json_are_counted_as_grpc() {
    let cluster = Cluster::of(1).start().await;
    post(&cluster, "/v3/kv/put", r#"{"key":"YQ=="}"#).await;
    let (status, refused) = post(&cluster, "/v3/kv/put", "{}").await;
    assert_eq!(status, 400);
    assert_eq!(refused, json!({"code": 3, "message": "etcdserver: key is not provided"}));
    let member = cluster.client_urls().remove(0);
    let page = send(authority(&member), "GET", "/metrics", "", "").await.text().await;
    for code in ["OK", "InvalidArgument"] {
        let is_counted = page.lines().any(|line| {
            let of_put = line.starts_with("grpc_server_handled_total{") && line.contains("\"Put\"");
            of_put && line.contains(&format!("\"{code}\"")) && line.ends_with(" 1")
        });
        assert!(is_counted, "{code}: {page}");
    }
}

/// The response is longer than the chunks in which it is written.
#[tokio::test(flavor = "multi_thread")]
async fn large_requests_and_responses_arrive_whole() {
    let cluster = Cluster::of(1).start().await;
    let long = "eHh4".repeat(300_000);
    for key in ["YQ==", "Yg==", "Yw=="] {
        let body = format!(r#"{{"value":"{long}","key":"{key}"}}"#);
        assert_eq!(post(&cluster, "/v3/kv/put", &body).await.0, 200);
    }
    let (_, all) = post(&cluster, "/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#).await;
    assert_eq!(all["count"], "3");
    assert!(all["kvs"].as_array().unwrap().iter().all(|kv| kv["value"] == long.as_str()));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_above_the_limits_are_refused_with_the_reason() {
    let cluster = Cluster::of(1).start().await;
    let put = |bytes: usize| format!(r#"{{"key":"YQ==","value":"{}"}}"#, "eHh4".repeat(bytes / 3));
    let (status, refused) = post(&cluster, "/v3/kv/put", &put(1_800_000)).await;
    assert_eq!((status, &refused["message"]), (400, &json!("etcdserver: request is too large")));
    let (status, refused) = post(&cluster, "/v3/kv/put", &put(2_400_000)).await;
    assert_eq!((status, &refused["code"]), (429, &json!(8)));
    // Far above it, the body is not even kept.
    let endless = format!(r#"{{"value":"{}"#, "x".repeat(20 << 20));
    assert_eq!(begin(&cluster, "/v3/kv/put", &endless).await.status, 429);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_paths_and_methods_are_refused_as_json() {
    let cluster = Cluster::of(1).start().await;
    let member = cluster.client_urls().remove(0);
    for (method, path, status, expected) in [
        ("POST", "/v3/kv/get", 404, json!({"code": 5, "message": "Not Found"})),
        ("GET", "/v3/kv/range", 501, json!({"code": 12, "message": "Method Not Allowed"})),
    ] {
        let mut response = send(authority(&member), method, path, "", "").await;
        let found = serde_json::from_str::<serde_json::Value>(&response.text().await).unwrap();
        assert_eq!((response.status, found), (status, expected));
    }
}
