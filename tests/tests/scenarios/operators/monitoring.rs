//! The dashboard and the alerts in `packaging/helm/files`, and etcd's dashboard, read metrics that a member serves.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_tests::{Cluster, eventually};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const DASHBOARD: &str = include_str!("../../../../packaging/helm/files/dashboard.json");
const RULES: &str = include_str!("../../../../packaging/helm/files/rules.yaml");

/// The metrics on the dashboard that etcd ships in `contrib/mixin`, in both of its forms.
const ETCD_DASHBOARD: &str = "etcd_server_has_leader grpc_server_started_total grpc_server_handled_total \
    etcd_mvcc_db_total_size_in_bytes etcd_disk_wal_fsync_duration_seconds_bucket \
    etcd_disk_backend_commit_duration_seconds_bucket process_resident_memory_bytes \
    etcd_network_client_grpc_received_bytes_total etcd_network_client_grpc_sent_bytes_total \
    etcd_network_peer_received_bytes_total etcd_network_peer_sent_bytes_total \
    etcd_server_leader_changes_seen_total etcd_server_proposals_failed_total etcd_server_proposals_pending \
    etcd_server_proposals_committed_total etcd_server_proposals_applied_total \
    etcd_network_peer_round_trip_time_seconds_bucket";

/// The metrics page of the cluster's first member.
pub async fn page(cluster: &Cluster) -> String {
    let url = cluster.client_urls().remove(0);
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").await.unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    page
}

/// The names that queries may use for the metrics of a page. Metrics without any series yet are among them.
fn served(page: &str) -> BTreeSet<String> {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let names = types.flat_map(|(name, kind)| {
        let ends = if kind == "histogram" { &["_bucket", "_count", "_sum"][..] } else { &[""] };
        ends.iter().map(move |end| format!("{name}{end}"))
    });
    names.collect()
}

/// The names of metrics in a text.
fn named(text: &str) -> BTreeSet<String> {
    const PREFIXES: [&str; 5] = ["etcd_", "kvorum_", "grpc_server_", "process_", "os_fd_"];
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let metrics = words.filter(|word| PREFIXES.iter().any(|prefix| word.starts_with(prefix)));
    metrics.map(str::to_owned).collect()
}

/// The queries of all panels.
fn queries(dashboard: &Value) -> Vec<&str> {
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    targets.map(|target| target["expr"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_metric_of_the_dashboards_and_alerts_exists() {
    // Only the executable has metrics of its allocator.
    let cluster = Cluster::of(1).as_processes().start().await;
    let served = served(&page(&cluster).await);
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let queries = queries(&dashboard);
    assert!(queries.len() > 20, "{queries:?}");
    for (place, text, count_min) in [
        ("the dashboard", queries.join("\n").as_str(), 25),
        ("the dashboard's variables", &dashboard["templating"].to_string(), 1),
        ("the alerts", RULES, 7),
        ("etcd's dashboard", ETCD_DASHBOARD, 17),
    ] {
        let named = named(text);
        assert!(named.len() >= count_min, "{place} names only {named:?}");
        let missing: Vec<&String> = named.difference(&served).collect();
        assert!(missing.is_empty(), "{place} names metrics that no member serves: {missing:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_complete_backup_leaves_its_time_and_a_broken_one_does_not() {
    const NAME: &str = "kvorum_backup_completed_timestamp_seconds ";
    let cluster = Cluster::of(1).start().await;
    // Large enough not to fit into the buffers between server and client.
    for number in 0..40 {
        cluster.endpoint(0).put(format!("key{number}"), "x".repeat(1_000_000)).await.unwrap();
    }
    let value = async || {
        let page = page(&cluster).await;
        let line = page.lines().find_map(|line| line.strip_prefix(NAME));
        line.expect("it is there from the start").parse::<f64>().unwrap()
    };
    let client = cluster.client();
    let mut broken = client.snapshot().await.unwrap();
    broken.next().await.unwrap().unwrap();
    drop(broken);
    assert_eq!(value().await, 0.0);
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    let started = now();
    let mut whole = client.snapshot().await.unwrap();
    while whole.next().await.unwrap().is_some() {}
    eventually("the time of the backup", async || {
        let found = value().await;
        let is_right = found >= started.floor() && found <= now();
        if is_right { Ok(()) } else { Err(format!("{found}, and it began at {started}")) }
    })
    .await;
}
