//! The alerts that etcd ships for Prometheus: each finds its metrics, and they move when there is a reason.

use std::time::Duration;

use kvorum_disk::OpKind;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The name of a metric, and the labels that the alert reads.
type Series = (&'static str, &'static [&'static str]);

/// Each alert of etcd's `contrib/mixin`, with the series it reads: a name, and the labels that it uses. `up` is left out,
/// because Prometheus makes it.
const ALERTS: [(&str, &[Series]); 13] = [
    ("etcdMembersDown", &[("etcd_network_peer_sent_failures_total", &["To"])]),
    ("etcdNoLeader", &[("etcd_server_has_leader", &[])]),
    ("etcdHighNumberOfLeaderChanges", &[("etcd_server_leader_changes_seen_total", &[])]),
    (
        "etcdHighNumberOfFailedGRPCRequests",
        &[(
            "grpc_server_handled_total",
            &["grpc_code", "grpc_method", "grpc_service", "grpc_type"],
        )],
    ),
    (
        "etcdGRPCRequestsSlow",
        &[(
            "grpc_server_handling_seconds_bucket",
            &["grpc_method", "grpc_service", "grpc_type", "le"],
        )],
    ),
    (
        "etcdMemberCommunicationSlow",
        &[("etcd_network_peer_round_trip_time_seconds_bucket", &["To", "le"])],
    ),
    ("etcdHighNumberOfFailedProposals", &[("etcd_server_proposals_failed_total", &[])]),
    ("etcdHighFsyncDurations", &[("etcd_disk_wal_fsync_duration_seconds_bucket", &["le"])]),
    ("etcdHighCommitDurations", &[("etcd_disk_backend_commit_duration_seconds_bucket", &["le"])]),
    (
        "etcdDatabaseQuotaLowSpace",
        &[("etcd_mvcc_db_total_size_in_bytes", &[]), ("etcd_server_quota_backend_bytes", &[])],
    ),
    (
        "etcdExcessiveDatabaseGrowth",
        &[("etcd_mvcc_db_total_size_in_bytes", &[]), ("etcd_server_quota_backend_bytes", &[])],
    ),
    (
        "etcdDatabaseHighFragmentationRatio",
        &[
            ("etcd_mvcc_db_total_size_in_use_in_bytes", &[]),
            ("etcd_mvcc_db_total_size_in_bytes", &[]),
        ],
    ),
    ("etcdInsufficientMembers", &[]),
];

/// A page of metrics.
struct Page(String);

impl Page {
    async fn of(endpoint: &Endpoint) -> Page {
        let address = endpoint.url().trim_start_matches("http://").to_owned();
        let mut stream = TcpStream::connect(address).await.expect("the member listens");
        let request = "GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        stream.write_all(request.as_bytes()).await.expect("the member reads");
        let mut page = String::new();
        stream.read_to_string(&mut page).await.expect("the member answers");
        Page(page)
    }

    /// Name, labels and value of each series.
    fn series(&self) -> impl Iterator<Item = (&str, &str, f64)> {
        let lines = self.0.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            Some((name, labels, value.parse().ok()?))
        })
    }

    /// The sum of all series with this name whose labels contain `label`.
    fn sum(&self, name: &str, label: &str) -> f64 {
        let meant =
            self.series().filter(|(found, labels, _)| *found == name && labels.contains(label));
        meant.map(|(.., value)| value).sum()
    }
}

/// Waits until a sum on the endpoint's page fulfils `holds`.
async fn wait_for(endpoint: &Endpoint, name: &str, label: &str, holds: impl Fn(f64) -> bool) {
    eventually(name, async || {
        let found = Page::of(endpoint).await.sum(name, label);
        if holds(found) { Ok(()) } else { Err(format!("{name} {label} is {found}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_alert_finds_its_metrics_on_the_page_of_a_member() {
    let cluster = Cluster::of(3).start().await;
    let endpoint = cluster.endpoint(cluster.leader().await);
    endpoint.put("a", "1").await.unwrap();
    wait_for(&endpoint, "etcd_network_peer_round_trip_time_seconds_count", "", |sum| sum > 1.0)
        .await;
    let page = Page::of(&endpoint).await;
    for (alert, metrics) in ALERTS {
        for (name, expected) in metrics {
            let found = page.series().find(|(found, ..)| found == name);
            let (_, labels, _) = found.unwrap_or_else(|| panic!("{alert}: {name} is not there"));
            for label in *expected {
                assert!(labels.contains(&format!("{label}=\"")), "{alert}: {name}{{{labels}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_members_and_changes_of_the_leader_show() {
    let mut cluster = Cluster::of(3).start().await;
    let changes = "etcd_server_leader_changes_seen_total";
    let observer = cluster.endpoint(0);
    let before = Page::of(&observer).await.sum(changes, "");
    for _ in 0..4 {
        let leader = cluster.leader().await;
        let next = cluster.id((leader + 1) % 3).await;
        cluster.endpoint(leader).move_leader(next).await.unwrap();
    }
    wait_for(&observer, changes, "", |sum| sum >= before + 4.0).await;

    let leader = cluster.leader().await;
    let (lost, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let endpoint = cluster.endpoint(leader);
    let to = format!("To=\"{:x}\"", cluster.id(lost).await);
    let remote = format!("Remote=\"{:x}\"", cluster.id(lost).await);
    wait_for(&endpoint, "etcd_network_peer_round_trip_time_seconds_count", &to, |n| n > 0.0).await;
    let before = Page::of(&endpoint).await;
    cluster.kill(lost);
    for (name, label) in [
        ("etcd_network_peer_sent_failures_total", &*to),
        ("etcd_network_disconnected_peers_total", &remote),
        ("etcd_server_heartbeat_send_failures_total", ""),
    ] {
        let until_now = before.sum(name, label);
        wait_for(&endpoint, name, label, |sum| sum > until_now).await;
    }

    // Without a majority there is no leader, and writes fail.
    cluster.kill(last);
    wait_for(&endpoint, "etcd_server_has_leader", "", |sum| sum == 0.0).await;
    let before = Page::of(&endpoint).await;
    endpoint.put("a", "2").await.unwrap_err();
    let failed = "etcd_server_proposals_failed_total";
    wait_for(&endpoint, failed, "", |sum| sum > before.sum(failed, "")).await;
    let page = Page::of(&endpoint).await;
    let failed = ["Unavailable", "DeadlineExceeded", "Unknown"].map(|code| {
        let label = format!("grpc_code=\"{code}\",grpc_method=\"Put\"");
        page.sum("grpc_server_handled_total", &label)
    });
    assert!(failed.iter().sum::<f64>() >= 1.0, "{failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_syncs_writes_of_the_store_and_a_nearly_used_quota_show() {
    const QUOTA_BYTES: u64 = 1 << 20;
    let cluster = Cluster::of(1)
        .on_faulty_disks()
        .configure(|builder| builder.quota_backend_bytes(Some(QUOTA_BYTES)))
        .start()
        .await;
    let endpoint = cluster.endpoint(0);
    let slow = |page: &Page| {
        let syncs = "etcd_disk_wal_fsync_duration_seconds";
        let all = page.sum(&format!("{syncs}_count"), "");
        all - page.sum(&format!("{syncs}_bucket"), "le=\"0.512\"")
    };
    assert_eq!(slow(&Page::of(&endpoint).await), 0.0);
    cluster.disk(0).set_hook(|op| {
        if op.kind == OpKind::Sync {
            std::thread::sleep(Duration::from_millis(600));
        }
    });
    endpoint.put("a", "1").await.unwrap();
    cluster.disk(0).clear_hook();
    eventually("a slow sync", async || {
        let found = slow(&Page::of(&endpoint).await);
        if found > 0.0 { Ok(()) } else { Err(format!("{found} slow syncs")) }
    })
    .await;

    let commits = "etcd_disk_backend_commit_duration_seconds_count";
    let before = Page::of(&endpoint).await.sum(commits, "");
    let revision = endpoint.put("a", "2").await.unwrap().header.unwrap().revision;
    endpoint.compact(revision).await.unwrap();
    wait_for(&endpoint, commits, "", |sum| sum > before).await;

    endpoint.put("big", "v".repeat(QUOTA_BYTES as usize * 97 / 100)).await.unwrap();
    let share = |page: &Page| {
        let sum = |name| page.sum(name, "");
        sum("etcd_mvcc_db_total_size_in_bytes") / sum("etcd_server_quota_backend_bytes")
    };
    eventually("more than 95 % of the quota", async || {
        let found = share(&Page::of(&endpoint).await);
        if found > 0.95 { Ok(()) } else { Err(format!("{found}")) }
    })
    .await;
}
