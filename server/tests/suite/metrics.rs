//! Tests of the metrics page: its URLs, its content, and the cost of many scrapes.

use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_proto::api::etcdserverpb::cluster_client::ClusterClient;
use kvorum_proto::api::etcdserverpb::kv_client::KvClient;
use kvorum_proto::api::etcdserverpb::lease_client::LeaseClient;
use kvorum_proto::api::etcdserverpb::request_op::Request as Operation;
use kvorum_proto::api::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, MemberPromoteRequest, PutRequest,
    RangeRequest, RequestOp, TxnRequest,
};
use kvorum_server::Server;
use kvorum_server::config::ServerUrl;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Request;

/// Time limit for a response in these tests.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

const DOCUMENT: &str = include_str!("../../../docs/operate/monitoring.md");

pub(crate) async fn member() -> Server {
    let urls = vec![ServerUrl::http("127.0.0.1", 0)];
    let server = Server::builder().in_memory().listen_metrics_urls(urls).start().await.unwrap();
    server.ready().await.unwrap();
    server
}

/// Status, head and body of a response that accepts OpenMetrics.
async fn get(url: &str, path: &str) -> (u16, String, String) {
    get_as(url, path, "application/openmetrics-text").await
}

/// Status, head and body of a response with this `accept` header.
pub(crate) async fn get_as(url: &str, path: &str, accepted: &str) -> (u16, String, String) {
    let address = url.strip_prefix("http://").unwrap();
    let said = timeout(ANSWER_TIME_MAX, async {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: x\r\naccept: {accepted}\r\nconnection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut said = String::new();
        stream.read_to_string(&mut said).await.unwrap();
        said
    });
    let said = said.await.unwrap_or_else(|_| panic!("{path} is not answered"));
    let (head, body) = said.split_once("\r\n\r\n").unwrap();
    let status = head.strip_prefix("HTTP/1.1 ").unwrap().get(..3).unwrap().parse().unwrap();
    (status, head.to_ascii_lowercase(), body.to_owned())
}

async fn page(server: &Server) -> String {
    let (status, head, body) = get(&server.metrics_urls()[0], "/metrics").await;
    assert_eq!(status, 200, "{body}");
    assert!(head.contains("content-type: application/openmetrics-text; version=1.0.0"), "{head}");
    body
}

/// Requests pages until `holds` is true: a page may be slightly out of date.
async fn page_on_which(server: &Server, holds: impl Fn(&str) -> bool) -> String {
    let asked = async {
        loop {
            let page = page(server).await;
            if holds(&page) {
                return page;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(ANSWER_TIME_MAX, asked).await.expect("the page never shows it")
}

fn shows(page: &str, line: &str) -> bool {
    page.lines().any(|found| found == line)
}

/// The value of a series, 0 if it does not exist.
fn value(page: &str, series: &str) -> f64 {
    let line = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.map_or(0.0, |value| value.parse().unwrap())
}

/// The names and types of the metrics on a page.
fn metrics(page: &str) -> BTreeMap<String, String> {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let named = types.map(|line| {
        let (name, kind) = line.split_once(' ').unwrap();
        let total = if kind == "counter" { "_total" } else { "" };
        (format!("{name}{total}"), kind.to_owned())
    });
    named.collect()
}

/// Names of etcd 3.7's metrics: first those after `etcd_debugging_`, then those after `etcd_`.
const ETCD_DEBUGGING: &str = "auth_revision disk_backend_commit_rebalance_duration_seconds \
    disk_backend_commit_spill_duration_seconds disk_backend_commit_write_duration_seconds lease_granted_total \
    lease_renewed_total lease_revoked_total lease_ttl_total mvcc_compact_revision mvcc_current_revision \
    mvcc_db_compaction_keys_total mvcc_db_compaction_last mvcc_db_compaction_pause_duration_milliseconds \
    mvcc_db_compaction_total_duration_milliseconds mvcc_events_total \
    mvcc_index_compaction_pause_duration_milliseconds mvcc_keys_total mvcc_pending_events_total \
    mvcc_slow_watcher_total mvcc_total_put_size_in_bytes mvcc_watch_stream_total mvcc_watcher_total \
    server_alarms server_lease_expired_total server_watch_send_loop_control_stream_duration_seconds \
    server_watch_send_loop_progress_duration_seconds server_watch_send_loop_watch_stream_duration_seconds \
    server_watch_send_loop_watch_stream_duration_per_event_seconds \
    snap_save_marshalling_duration_seconds snap_save_total_duration_seconds store_expires_total \
    store_watch_requests_total store_watchers";
const ETCD: &str = "cluster_version disk_backend_commit_duration_seconds disk_backend_defrag_duration_seconds \
    disk_backend_snapshot_duration_seconds disk_defrag_inflight disk_wal_fsync_duration_seconds \
    disk_wal_write_bytes_total disk_wal_write_duration_seconds grpc_proxy_cache_hits_total \
    mvcc_db_open_read_transactions mvcc_db_total_size_in_bytes mvcc_db_total_size_in_use_in_bytes \
    mvcc_delete_total mvcc_hash_duration_seconds mvcc_hash_rev_duration_seconds mvcc_put_total mvcc_range_total \
    mvcc_txn_total network_active_peers network_known_peers network_client_grpc_received_bytes_total \
    network_client_grpc_sent_bytes_total network_disconnected_peers_total network_peer_received_bytes_total \
    network_peer_received_failures_total network_peer_round_trip_time_seconds network_peer_sent_bytes_total \
    network_peer_sent_failures_total network_server_stream_failures_total network_snapshot_receive_failures \
    network_snapshot_receive_inflights_total network_snapshot_receive_success \
    network_snapshot_receive_total_duration_seconds network_snapshot_send_failures \
    network_snapshot_send_inflights_total network_snapshot_send_success \
    network_snapshot_send_total_duration_seconds \
    server_apply_duration_seconds server_client_requests_total server_feature_enabled server_go_version server_has_leader \
    server_health_failures server_health_success server_healthcheck server_healthchecks_total server_heartbeat_send_failures_total server_id server_is_leader \
    server_is_learner server_leader_changes_seen_total server_learner_promote_failures \
    server_learner_promote_successes server_proposals_applied_total server_proposals_committed_total \
    server_proposals_failed_total server_proposals_pending server_quota_backend_bytes \
    server_range_duration_seconds server_read_indexes_failed_total server_request_duration_seconds \
    server_slow_apply_total server_slow_read_indexes_total server_snapshot_apply_in_progress_total server_version \
    snap_db_fsync_duration_seconds snap_db_save_total_duration_seconds snap_fsync_duration_seconds";

#[tokio::test]
async fn each_name_of_etcds_is_on_the_page_or_the_document_says_why_not() {
    let server = member().await;
    let found = metrics(&page(&server).await);
    let (_, differences) = DOCUMENT.split_once("These names of etcd's are not there:").unwrap();
    let first_cells = differences.lines().filter_map(|line| line.split('|').nth(1));
    let missing: Vec<&str> =
        first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let is_missing = |name: &str| {
        missing.iter().any(|missing| match missing.strip_suffix('*') {
            Some(first) => name.starts_with(first),
            None => name == *missing,
        })
    };
    let debugging = ETCD_DEBUGGING.split_whitespace().map(|name| format!("etcd_debugging_{name}"));
    let names = debugging.chain(ETCD.split_whitespace().map(|name| format!("etcd_{name}")));
    for name in names {
        assert_ne!(found.contains_key(&name), is_missing(&name), "{name}");
    }
}

#[tokio::test]
async fn applied_commands_are_counted() {
    let server = member().await;
    let endpoint = server.endpoints()[0].clone();
    let (mut kv, mut leases, mut cluster) = (
        KvClient::connect(endpoint.clone()).await.unwrap(),
        LeaseClient::connect(endpoint.clone()).await.unwrap(),
        ClusterClient::connect(endpoint).await.unwrap(),
    );
    let put = |key: &str, lease| PutRequest {
        key: key.to_owned().into(),
        value: "1234".into(),
        lease,
        ..PutRequest::default()
    };
    let delete = DeleteRangeRequest { key: "c".into(), ..DeleteRangeRequest::default() };
    let operations = [
        Operation::RequestPut(put("a", 0)),
        Operation::RequestPut(put("b", 0)),
        Operation::RequestDeleteRange(delete),
    ];
    let success = operations.map(|operation| RequestOp { request: Some(operation) }).to_vec();
    kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 100 }).await.unwrap();
    kv.put(put("leased", 7)).await.unwrap();
    leases.lease_revoke(LeaseRevokeRequest { id: 7 }).await.unwrap();
    leases.lease_revoke(LeaseRevokeRequest { id: 7 }).await.unwrap_err();
    cluster.member_promote(MemberPromoteRequest { id: 5 }).await.unwrap_err();
    let lines = [
        "etcd_mvcc_put_total 3",
        "etcd_mvcc_delete_total 2",
        "etcd_mvcc_txn_total 1",
        "etcd_debugging_mvcc_total_put_size_in_bytes 20",
        "etcd_debugging_lease_granted_total 1",
        "etcd_debugging_lease_revoked_total 1",
        "etcd_debugging_server_lease_expired_total 0",
        "etcd_debugging_lease_ttl_total_sum 100.0",
        "etcd_server_apply_duration_seconds_count{op=\"Txn\",success=\"true\",version=\"v3\"} 1",
        "etcd_server_apply_duration_seconds_count{op=\"LeaseRevoke\",success=\"false\",version=\"v3\"} 1",
        "etcd_server_feature_enabled{name=\"LeaseCheckpoint\",stage=\"ALPHA\"} 1",
        "etcd_server_feature_enabled{name=\"InitialCorruptCheck\",stage=\"ALPHA\"} 0",
        "etcd_server_learner_promote_failures{Reason=\"etcdserver: member not found\"} 1",
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Txn\"} 1",
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"LeaseGrant\"} 1",
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"LeaseRevoke\"} 1",
        "etcd_server_request_duration_seconds_count{success=\"false\",type=\"LeaseRevoke\"} 1",
    ];
    page_on_which(&server, |page| lines.iter().all(|line| shows(page, line))).await;
}

/// Tools that know only the original Prometheus format can read the page too.
#[tokio::test]
async fn the_default_format_is_prometheus_text() {
    let server = member().await;
    let (status, head, body) = get_as(&server.metrics_urls()[0], "/metrics", "*/*").await;
    assert_eq!(status, 200);
    assert!(head.contains("content-type: text/plain; version=0.0.4"), "{head}");
    assert!(!body.contains("# EOF") && shows(&body, "etcd_server_has_leader 1"), "{body}");
    assert!(shows(&body, "# TYPE etcd_server_leader_changes_seen_total counter"), "{body}");
    assert!(shows(&body, "# TYPE etcd_server_health_success untyped"), "{body}");
}

#[tokio::test]
async fn metrics_are_served_to_clients_and_at_urls_of_their_own() {
    let server = member().await;
    let (client, metrics) = (&server.endpoints()[0], &server.metrics_urls()[0]);
    for url in [client, metrics] {
        let (status, _, body) = get(url, "/metrics").await;
        assert_eq!(status, 200);
        assert!(body.ends_with("# EOF\n") && shows(&body, "etcd_server_has_leader 1"), "{body}");
        let (status, _, body) = get(url, "/health").await;
        assert_eq!((status, body.as_str()), (200, r#"{"health":"true","reason":""}"#));
        assert_eq!(get(url, "/readyz").await.0, 200);
    }
    let (name, kind) = ("name=\"linearizable_read\"", "type=\"readyz\"");
    let lines = [
        format!("etcd_server_healthcheck{{{name},{kind}}} 1"),
        format!("etcd_server_healthchecks_total{{{name},status=\"success\",{kind}}} 2"),
    ];
    page_on_which(&server, |page| lines.iter().all(|line| shows(page, line))).await;
    assert_eq!(get(client, "/version").await.0, 200);
    assert_eq!(get(metrics, "/version").await.0, 404);
    page_on_which(&server, |page| value(page, "etcd_server_health_success") == 2.0).await;
}

#[tokio::test]
async fn calls_and_client_versions_are_counted() {
    const PUT: &str = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
    let server = member().await;
    let endpoint = server.endpoints()[0].clone();
    let mut kv = KvClient::connect(endpoint).await.unwrap();
    for number in 0..7 {
        let mut request = Request::new(PutRequest { key: "a".into(), ..PutRequest::default() });
        if number < 2 {
            request.metadata_mut().insert("client-api-version", "3.7".parse().unwrap());
        }
        kv.put(request).await.unwrap();
    }
    kv.put(PutRequest::default()).await.unwrap_err();
    kv.range(RangeRequest { key: "a".into(), ..RangeRequest::default() }).await.unwrap();
    kv.txn(TxnRequest::default()).await.unwrap();
    let handled = format!("grpc_server_handled_total{{grpc_code=\"OK\",{PUT}}}");
    let page = page_on_which(&server, |page| {
        value(page, &handled) == 7.0 && value(page, "etcd_mvcc_range_total") == 1.0
    });
    let page = page.await;
    let lines = [
        format!("grpc_server_handled_total{{grpc_code=\"InvalidArgument\",{PUT}}} 1"),
        format!("grpc_server_started_total{{{PUT}}} 8"),
        format!("grpc_server_msg_received_total{{{PUT}}} 8"),
        format!("grpc_server_msg_sent_total{{{PUT}}} 7"),
        "etcd_server_client_requests_total{client_api_version=\"3.7\",type=\"unary\"} 2".to_owned(),
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"} 7".to_owned(),
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"Range\"} 1".to_owned(),
        "etcd_server_request_duration_seconds_count{success=\"true\",type=\"ReadonlyTxn\"} 1"
            .to_owned(),
        "etcd_server_proposals_pending 0".to_owned(),
        "etcd_server_proposals_failed_total 0".to_owned(),
        "etcd_debugging_mvcc_current_revision 8".to_owned(),
        "etcd_debugging_mvcc_keys_total 1".to_owned(),
        "etcd_server_is_leader 1".to_owned(),
        "etcd_server_leader_changes_seen_total 1".to_owned(),
    ];
    for line in lines {
        assert!(shows(&page, &line), "{line} is not on the page:\n{page}");
    }
    let syncs = value(&page, "etcd_disk_wal_fsync_duration_seconds_count");
    assert!(syncs >= 7.0, "{syncs}");
    assert!(value(&page, "etcd_disk_wal_write_bytes_total") > 7.0 * 16.0);
}

#[tokio::test]
async fn scrapes_that_come_together_share_pages() {
    /// Limited because both ends of each connection are open files of this process.
    const CLIENTS: usize = 200;
    const SCRAPES: usize = 1000;
    let server = member().await;
    let url = server.metrics_urls()[0].clone();
    let begun = std::time::Instant::now();
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            let url = url.clone();
            tokio::spawn(async move {
                let mut refused = 0;
                for _ in 0..SCRAPES / CLIENTS {
                    match get(&url, "/metrics").await.0 {
                        200 => {}
                        503 => refused += 1,
                        other => panic!("answered {other}"),
                    }
                }
                refused
            })
        })
        .collect();
    let mut refused = 0;
    for client in clients {
        refused += client.await.unwrap();
    }
    let page = page_on_which(&server, |page| {
        value(page, "kvorum_metrics_scrapes_total") >= SCRAPES as f64
    });
    let page = page.await;
    // At most one page is rendered in 100 ms, however many are requested.
    let pages_max = begun.elapsed().as_millis() as f64 / 100.0 + 1.0;
    assert!(value(&page, "kvorum_metrics_pages_total") <= pages_max, "{page}");
    assert_eq!(value(&page, "kvorum_metrics_scrapes_dropped_total"), f64::from(refused));
}
