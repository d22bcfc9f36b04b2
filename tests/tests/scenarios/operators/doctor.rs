//! `kvorumctl doctor`: each finding is brought about, and a healthy cluster has none.

use std::time::{Duration, SystemTime};

use kvorum_client::admin::doctor_client::DoctorClient;
use kvorum_client::admin::{ActivityRequest, Finding, Quota, Severity};
use kvorum_disk::Disk;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{AlarmRequest, AlarmType, WatchCreateRequest};
use kvorum_tests::{Cluster, ClusterBuilder, Endpoint, Process, eventually};
use kvorum_tls::Purpose;

use super::{control, run};
use crate::tls::files::Files;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Waits until a member reports a finding of this kind. `step` is repeated meanwhile.
pub async fn finding(
    cluster: &Cluster,
    member: usize,
    kind: &str,
    step: impl AsyncFn(),
) -> Finding {
    finding_with(cluster, member, (kind, ""), step).await
}

/// Like [`finding`], with a part of its evidence. A busy machine may cause others of the kind.
async fn finding_with(
    cluster: &Cluster,
    member: usize,
    (kind, evidence): (&str, &str),
    step: impl AsyncFn(),
) -> Finding {
    let client = cluster.client_of(member);
    eventually(kind, async || {
        step().await;
        let findings = client.diagnose().await.map_err(|error| error.to_string())?.findings;
        let found = findings.iter().find(|it| it.kind == kind && it.evidence.contains(evidence));
        found.cloned().ok_or_else(|| format!("{findings:?}"))
    })
    .await
}

/// Three members to which a busy machine is neither a slow link nor a reason to elect.
pub fn patient() -> ClusterBuilder {
    Cluster::of(3).configure(|member| {
        member
            .heartbeat_interval(Duration::from_millis(300))
            .election_timeout(Duration::from_secs(3))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_cluster_has_no_finding_and_the_exit_code_follows_the_worst() {
    let mut cluster = patient().on_faulty_disks().start().await;
    let exits_with = async |cluster: &Cluster, code, flags: &str, part: &str| {
        eventually(part, async || {
            let said = control(cluster, 0, &format!("doctor{flags}"));
            if said.0 == code && said.1.contains(part) { Ok(said.1) } else { Err(said) }
        })
        .await
    };
    let client = cluster.client_of(0);
    client.put("a/1", "v").await.unwrap();
    exits_with(&cluster, 0, "", "OK: 0 findings, 3 members; backups: no --backup-url").await;
    exits_with(&cluster, 0, " -w json", r#"{"status":"ok","findings":[],"member_count":3,"#).await;

    let quota = Quota { prefix: "a/".into(), key_count_max: Some(1), ..Quota::default() };
    eventually("a quota", async || client.set_quota(quota.clone()).await).await;
    let warning = "WARNING prefix-quota-nearly-full: prefix \"a/\" uses 1 of 1 keys\n  mend: kvorumctl du a/;";
    exits_with(&cluster, 1, "", warning).await;

    let id = cluster.id(2).await;
    cluster.kill(2);
    exits_with(&cluster, 2, "", &format!("kvorumctl member remove {id:x}")).await;
    exits_with(
        &cluster,
        2,
        " -w json",
        r#""findings":[{"severity":"critical","kind":"no-tolerance","#,
    )
    .await;
    cluster.kill(1);
    exits_with(&cluster, 2, "", "the others may have a quorum; voters that answer: 1 of 3").await;
    let arguments = ["doctor", "--command-timeout=100ms", "--endpoints", &cluster.client_urls()[1]];
    assert_eq!(run("kvorumctl", &arguments, &[]).0, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_a_slow_disk_a_full_one_or_a_wrong_clock_is_named() {
    let cluster = Cluster::of(3).on_faulty_disks().start().await;
    let (leader, client) = (cluster.leader().await, cluster.client());
    let (other, name) = ((leader + 1) % 3, format!("m{}", (leader + 1) % 3));
    cluster.slow_disk(other, Duration::from_millis(70));
    let put = async || drop(client.put("key", "value").await);
    assert_eq!(finding(&cluster, leader, "slow-sync", put).await.member, name);
    cluster.slow_disk(other, Duration::ZERO);

    cluster.set_wall_clock(other, SystemTime::now() + DAY * 3);
    let found = finding(&cluster, leader, "clock-skew", async || {}).await;
    assert!(found.member == name && found.evidence.contains("days ahead"), "{found:?}");

    let (disk, dir) = (cluster.disk(other), cluster.data_dir(other));
    let used_bytes = disk.total_bytes(dir).unwrap() - disk.available_bytes(dir).unwrap();
    disk.set_capacity(Some(used_bytes + (160 << 20)));
    let found = finding(&cluster, leader, "disk-nearly-full", async || {}).await;
    assert_eq!((found.severity(), found.member), (Severity::Warning, name));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_gets_no_entries_is_cut_off_and_old_history_without_backups_is_named() {
    let mut cluster = patient().in_memory().with_links().start().await;
    let leader = cluster.leader().await;
    let (other, third, client) = ((leader + 1) % 3, (leader + 2) % 3, cluster.client_of(leader));
    cluster.wait_synced().await;
    cluster.partition(&[leader], &[other]);
    for _ in 0..1001 {
        eventually("a put", async || client.put("key", "value").await).await;
    }
    let found = finding(&cluster, third, "member-cut-off", async || {}).await;
    assert_eq!(found.member, format!("m{other}"));
    cluster.heal();
    cluster.wait_synced().await;

    cluster.leap(3 * DAY);
    (0..3).for_each(|member| cluster.set_wall_clock(member, SystemTime::now() + 3 * DAY));
    let found = finding(&cluster, leader, "never-compacted", async || {}).await;
    assert!(found.remedy.contains("--auto-compaction-retention"), "{found:?}");
    let found = finding(&cluster, leader, "no-backup", async || {}).await;
    assert_eq!(found.evidence, "no --backup-url, and no snapshot in 3 days");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_is_named_with_the_time_that_is_left_and_so_are_alarms() {
    let cluster = Cluster::of(1).in_memory();
    let cluster = cluster.configure(|it| it.quota_backend_bytes(Some(1_000_000))).start().await;
    let endpoint = cluster.endpoint(0);
    let mut doctor = DoctorClient::new(endpoint.channel());
    while doctor.activity(ActivityRequest {}).await.unwrap().into_inner().samples.is_empty() {
        cluster.leap(Duration::from_secs(10));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    endpoint.put("large", vec![0; 850_000]).await.unwrap();
    cluster.leap(Duration::from_secs(600));
    let found = finding(&cluster, 0, "quota-nearly-full", async || {}).await;
    assert!(
        found.evidence.starts_with("850.0 kB of 1.0 MB are in use (85%); full in "),
        "{found:?}"
    );
    endpoint.put("more", vec![0; 200_000]).await.unwrap_err();
    finding(&cluster, 0, "alarm-nospace", async || {}).await;
    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Corrupt.into());
    endpoint
        .maintenance()
        .alarm(AlarmRequest { action, alarm, member_id: cluster.id(0).await })
        .await
        .unwrap();
    assert_eq!(finding(&cluster, 0, "alarm-corrupt", async || {}).await.member, "m0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_that_does_not_read_is_named() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let (endpoint, watching) = (cluster.endpoint(0), Endpoint::new(cluster.endpoint(0).url()));
    let mut watching = watching.watch();
    watching.create(WatchCreateRequest { key: "key".into(), ..Default::default() }).await;
    watching.response().await;
    for _ in 0..40 {
        endpoint.put("key", vec![0; 1_000_000]).await.unwrap();
    }
    let found =
        finding(&cluster, 0, "watchers-blocked", async || cluster.leap(Duration::from_secs(10)))
            .await;
    assert!(found.evidence.contains("1 watcher "), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_link_is_named_and_so_is_a_member_that_sends_no_report() {
    let cluster = Cluster::of(3).in_memory().with_links().start().await;
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    cluster.delay_replies(other, Duration::from_millis(220));
    let evidence = format!("a round trip to m{other} ");
    finding_with(&cluster, leader, ("slow-link", &evidence), async || {}).await;
    cluster.delay_replies(other, Duration::ZERO);
    // It continues over its own connections, and answers a request for a report as little as an old version does.
    cluster.set_peer_port_closed(other, true);
    let found = finding(&cluster, leader, "member-unchecked", async || {}).await;
    assert!(found.evidence.contains("sends no report"), "{found:?}");
}

/// The member listens on all addresses of a network namespace of its own, which has none, and is asked by a Unix socket.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs a network namespace")]
async fn open_ports_an_expiring_certificate_and_a_missing_location_are_named() {
    let files = Files::new();
    // A certificate for a year, on its last day.
    let pair = files.issue("peer", "127.0.0.1", Purpose::Both, -365 * 24, 24);
    let path = |name| files.path(name).display().to_string();
    let socket = format!("unix://{}", path("socket"));
    let flags = [
        format!("--data-dir={}", path("data")),
        format!("--listen-client-urls={socket},http://0.0.0.0:2379"),
        format!("--advertise-client-urls={socket}"),
        "--listen-peer-urls=http://0.0.0.0:2380".to_owned(),
        format!("--peer-cert-file={}", pair.certificate.display()),
        format!("--peer-key-file={}", pair.key.display()),
        format!("--backup-url=file://{}", path("missing")),
    ];
    let place = ["unshare", "--map-root-user", "--net"].map(str::to_owned);
    let mut member = Process::start_under(&place, flags, &files.path("log"));
    let expected = [
        format!("CRITICAL certificate-expires on default: a certificate in {} expires in 0 days", path("peer.pem")),
        "WARNING no-backup on default: nothing saved for".to_owned(),
        "WARNING no-tls on default: listens without TLS on http://0.0.0.0:2379, http://0.0.0.0:2380\n".to_owned(),
        "WARNING no-users on default: anybody may read and write at http://0.0.0.0:2379\n".to_owned(),
    ];
    eventually("the findings", async || {
        if !member.is_running() && member.log().starts_with("unshare:") {
            eprintln!("not tested, this machine allows no namespace: {}", member.log());
            return Ok(());
        }
        let said = run("kvorumctl", &["doctor", "--endpoints", &socket], &[]);
        if expected.iter().all(|line| said.1.contains(line)) { Ok(()) } else { Err(said) }
    })
    .await;
}
