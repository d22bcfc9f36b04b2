//! Calls that answer in lines: watches, keep-alives, elections.

use kvorum_tests::{Cluster, eventually};
use serde_json::{Value, json};

use super::http::{Response, Sending, authority, begin, post};

const CHUNKED: &str = "transfer-encoding: chunked\r\n";

/// The next line of a stream that continues.
async fn result(response: &mut Response) -> Value {
    let mut line = response.line().await.expect("the stream goes on");
    line["result"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_takes_requests_while_it_answers() {
    let cluster = Cluster::of(1).start().await;
    let url = cluster.client_urls().remove(0);
    let mut sending = Sending::begin(authority(&url), "POST", "/v3/watch", CHUNKED).await;
    sending.chunk(r#"{"create_request":{"key":"YQ==","wat"#).await;
    sending.chunk(r#"ch_id":"5"}}"#).await;
    let mut watch = sending.response().await;
    assert_eq!(result(&mut watch).await["created"], true);
    cluster.endpoint(0).put("a", "1").await.unwrap();
    let received = result(&mut watch).await;
    assert_eq!(
        (&received["watch_id"], &received["events"][0]["kv"]["value"]),
        (&json!("5"), &json!("MQ=="))
    );
    watch.send_chunk(r#" {"cancel_request":{"watch_id":5}} {"progress_request":{}} "#).await;
    assert_eq!(result(&mut watch).await["canceled"], true);
}

/// OpenStack's etcd3gw takes each chunk for a JSON object.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_event_is_one_chunk() {
    let cluster = Cluster::of(1).start().await;
    let mut watch = begin(&cluster, "/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#).await;
    assert_eq!(result(&mut watch).await["created"], true);
    for bytes in [51_000, 1_200_000] {
        cluster.endpoint(0).put("a", "x".repeat(bytes)).await.unwrap();
        let event: Value = serde_json::from_str(&watch.next_chunk().await.unwrap()).unwrap();
        let value = event["result"]["events"][0]["kv"]["value"].as_str().unwrap();
        assert_eq!(value.len(), bytes / 3 * 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watchers_of_a_client_that_hangs_up_are_gone() {
    let cluster = Cluster::of(1).start().await;
    let request = r#"{"create_request":{"key":"YQ=="}}"#;
    let mut watch = begin(&cluster, "/v3/watch", request).await;
    assert_eq!(result(&mut watch).await["created"], true);
    let watchers = || cluster.server(0).watch_stats().watchers;
    let there = async || if watchers() == 1 { Ok(()) } else { Err(watchers()) };
    eventually("a watcher", there).await;
    drop(watch);
    let gone = async || if watchers() == 0 { Ok(()) } else { Err(watchers()) };
    eventually("no watcher", gone).await;
}

/// etcd leaves such clients waiting for ever.
#[tokio::test(flavor = "multi_thread")]
async fn a_watch_ends_at_invalid_json_with_the_reason() {
    let cluster = Cluster::of(1).start().await;
    let mut watch = begin(&cluster, "/v3/watch", r#"{"create_request":{"key":1}}"#).await;
    assert_eq!(watch.status, 400);
    let text = "Failed to decode request: proto: (line 1:26): invalid value for bytes field key: 1";
    assert_eq!(watch.line().await, Some(json!({"error": {"code": 3, "message": text}})));
    assert_eq!(watch.line().await, None);

    let mut watch = begin(&cluster, "/v3/watch", r#"{"create_request":{"key":"YQ=="}} {,"#).await;
    assert_eq!(watch.status, 200);
    assert_eq!(result(&mut watch).await["created"], true);
    assert_eq!(watch.line().await.unwrap()["error"]["code"], 3);
    assert_eq!(watch.line().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_kept_alive_and_expire() {
    let cluster = Cluster::of(1).start().await;
    let (_, lease) = post(&cluster, "/v3/lease/grant", r#"{"TTL":"100","ID":7}"#).await;
    assert_eq!((&lease["ID"], &lease["TTL"]), (&json!("7"), &json!("100")));
    let mut renewed = begin(&cluster, "/v3/lease/keepalive", r#"{"ID":"7"}{"ID":8}"#).await;
    assert_eq!(result(&mut renewed).await["TTL"], "100");
    assert_eq!(result(&mut renewed).await["TTL"], Value::Null);
    assert_eq!(renewed.line().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_is_observed() {
    let cluster = Cluster::of(1).start().await;
    post(&cluster, "/v3/lease/grant", r#"{"TTL":"100","ID":7}"#).await;
    let campaign = |value: &str| format!(r#"{{"name":"ZQ==","lease":7,"value":"{value}"}}"#);
    assert_eq!(post(&cluster, "/v3/election/campaign", &campaign("MQ==")).await.0, 200);
    let mut observed = begin(&cluster, "/v3/election/observe", r#"{"name":"ZQ=="}"#).await;
    assert_eq!(result(&mut observed).await["kv"]["value"], "MQ==");
    assert_eq!(post(&cluster, "/v3/election/campaign", &campaign("Mg==")).await.0, 200);
    assert_eq!(result(&mut observed).await["kv"]["value"], "Mg==");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_comes_in_chunks_and_in_etcds_format() {
    let cluster = Cluster::of(1).start().await;
    cluster.endpoint(0).put("a", "1").await.unwrap();
    let mut backup = begin(&cluster, "/v3/maintenance/snapshot", "").await;
    let mut chunks = 0;
    while let Some(line) = backup.line().await {
        let blob = line["result"]["blob"].as_str().expect("each line has a piece");
        // In Base64: the header of bbolt's first meta page, and its magic number.
        assert!(chunks > 0 || blob.starts_with("AAAAAAAAAAAEAAAAAAAAAO3aDO0"), "{blob:.40}");
        chunks += 1;
    }
    assert!(chunks > 0);
}
