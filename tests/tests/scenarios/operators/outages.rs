//! `kvorumctl doctor`, `endpoint status` and `snapshot save` while writes fail.

use std::time::Duration;

use kvorum_client::admin::{Quota, Severity};
use kvorum_client::{Client, Config, Credentials, EtcdError};
use kvorum_tests::{Cluster, Endpoint, Port, Process, eventually};
use tokio::net::TcpStream;

use super::doctor::{finding, patient};
use super::{control, run};

/// Runs the doctor until its output has all `parts`. No run may advise a force.
pub(super) async fn doctor_says(
    endpoints: &[String],
    flags: &[&str],
    parts: &[&str],
) -> (i32, String) {
    let endpoints = endpoints.join(",");
    let arguments = [&["doctor", "--endpoints", &endpoints], flags].concat();
    eventually("the findings", async || {
        let (code, output, error) = run("kvorumctl", &arguments, &[]);
        assert!(!output.contains("force-new-cluster"), "{output}");
        match parts.iter().all(|part| output.contains(part)) {
            true => Ok((code, output)),
            false => Err(output + &error),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_a_password_opens_only_the_diagnosis() {
    let mut cluster = Cluster::of(3).as_processes().flags(["--bcrypt-cost=4"]).start().await;
    for line in ["user add root:secret", "user add ada:hers", "put key value", "auth enable"] {
        assert_eq!(control(&cluster, 0, line).0, 0, "{line}");
    }
    cluster.kill(1);
    cluster.kill(2);
    let endpoints = cluster.client_urls();
    let (code, _) = doctor_says(&endpoints, &["--user=root:secret"], &["CRITICAL no-leader"]).await;
    assert_eq!(code, 2);
    let said = control(&cluster, 0, "--user root:secret endpoint status");
    assert!(said.0 == 0 && said.2.contains("asking without a quorum"), "{said:?}");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let said =
        control(&cluster, 0, &format!("--user root:secret snapshot save {}", file.display()));
    assert!(
        said.0 != 0 && said.2.contains("kvorum snapshot salvage") && !file.exists(),
        "{said:?}"
    );

    let client = |user: &str, password: &str| {
        let mut config = Config::new([&endpoints[0]]);
        config.credentials = Some(Credentials { user: user.into(), password: password.into() });
        Client::new(config).unwrap().sending_password()
    };
    let refusal = async |client: Client| client.diagnose().await.unwrap_err().etcd();
    assert_eq!(refusal(client("root", "wrong")).await, Some(EtcdError::AuthFailed));
    assert_eq!(refusal(client("ada", "hers")).await, Some(EtcdError::PermissionDenied));
    let root = client("root", "secret").with_timeout(Duration::from_secs(1));
    root.member_list(false).await.expect_err("it needs a token");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_cut_off_is_no_outage_whichever_endpoints_are_given() {
    let mut cluster = Cluster::of(3).in_memory().with_links().start().await;
    cluster.wait_synced().await;
    cluster.partition(&[0], &[1, 2]);
    let parts = [
        "CRITICAL member-cut-off on m0",
        "the others have a quorum; m0 hears nobody; m1 hears m2; m2 hears m1",
    ];
    let endpoints = cluster.client_urls();
    for given in [&endpoints[..], &endpoints[..1], &endpoints[2..]] {
        let (_, output) = doctor_says(given, &[], &parts).await;
        assert!(!output.contains("writes fail") && !output.contains("member remove"), "{output}");
    }
    doctor_says(
        &endpoints,
        &["-w=json"],
        &[r#""writes":"succeed""#, r#"{"action":"connect","members":["#],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_wait_say_what_for() {
    let mut cluster = Cluster::of(3).as_processes().autopilot().start().await;
    cluster.wait_synced().await;
    cluster.kill(1);
    cluster.kill(2);
    cluster.wipe(1);
    cluster.launch_with(1, &[]);
    let endpoints = cluster.client_urls();
    let waits = "member-waiting on m1: the member waits to join its cluster: ";
    doctor_says(&endpoints[..1], &[], &["CRITICAL no-leader", waits, "it has data, but no leader"])
        .await;
    assert_eq!(doctor_says(&endpoints[1..], &[], &[waits]).await.0, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_that_hang_are_critical_although_their_members_answer() {
    let cluster = patient().on_faulty_disks().start().await;
    let leader = cluster.leader().await;
    let client = cluster.client_of(leader).with_timeout(Duration::from_millis(300));
    let put = async || drop(client.put("key", "value").await);
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.slow_disk(followers[0], Duration::from_secs(5));
    let stopped =
        format!("CRITICAL member-behind on m{}: its replication has stopped", followers[0]);
    eventually(&stopped, async || {
        put().await;
        let (_, output, _) = control(&cluster, leader, "doctor");
        if output.contains(&stopped) { Ok(()) } else { Err(output) }
    })
    .await;
    cluster.slow_disk(followers[1], Duration::from_secs(5));
    assert_eq!(
        finding(&cluster, leader, "writes-stalled", put).await.severity(),
        Severity::Critical
    );
    followers.into_iter().for_each(|member| cluster.slow_disk(member, Duration::ZERO));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_that_refuses_is_named_and_its_remedy_keeps_the_others() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let client = cluster.client();
    let quota = Quota {
        prefix: "a/".into(),
        key_count_max: Some(10),
        history_bytes_max: Some(100),
        ..Quota::default()
    };
    client.set_quota(quota).await.unwrap();
    client.put("a/1", vec![0; 197]).await.unwrap_err();
    let found = finding(&cluster, 0, "prefix-quota-nearly-full", async || {}).await;
    assert!(
        found.evidence.contains("0 of 100 bytes of history, a limit that has refused"),
        "{found:?}"
    );
    let (_, command) = found.remedy.rsplit_once("kvorumctl ").unwrap();
    assert_eq!(command, "quota set --keys 10 --history-bytes 400 a/");
    assert_eq!(control(&cluster, 0, command).0, 0);
    client.put("a/1", vec![0; 197]).await.unwrap();

    client.put("large", vec![0; 1_800_000]).await.unwrap_err();
    let kinds = async || -> Vec<String> {
        client.diagnose().await.unwrap().findings.into_iter().map(|it| it.kind).collect()
    };
    assert_eq!(kinds().await, ["no-tolerance", "limit-reached"]);
    eventually("the end of the finding", async || {
        cluster.leap(Duration::from_secs(10));
        let kinds = kinds().await;
        if kinds == ["no-tolerance"] { Ok(()) } else { Err(kinds) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs prlimit")]
async fn a_member_that_has_refused_connections_is_critical() {
    let folder = tempfile::tempdir().unwrap();
    let [client, peer] = [Port::reserve(), Port::reserve()];
    let flags = [
        format!("--data-dir={}", folder.path().join("data").display()),
        format!("--listen-client-urls={}", client.url()),
        format!("--advertise-client-urls={}", client.url()),
        format!("--listen-peer-urls={}", peer.url()),
    ];
    let limited = ["prlimit", "--nofile=128"].map(str::to_owned);
    let member = Process::start_under(&limited, flags, &folder.path().join("log"));
    eventually("a put", async || Endpoint::new(&client.url()).put("key", "").await).await;
    let mut open = Vec::new();
    for _ in 0..128 {
        open.push(TcpStream::connect(("127.0.0.1", client.number())).await.unwrap());
    }
    eventually("a refusal", async || member.log().find(r#""limit":"connections""#).ok_or("none"))
        .await;
    drop(open);
    doctor_says(&[client.url()], &[], &["CRITICAL limit-reached", "\"connections\""]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_forced_beside_a_quorum_is_not_to_be_started_again() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    cluster.wait_synced().await;
    cluster.stop(0).await;
    eventually("a put", async || cluster.endpoint(1).put("key", "value").await).await;
    cluster.launch_with(0, &["--force-new-cluster"]);
    let endpoints = cluster.client_urls();
    doctor_says(
        &endpoints[1..],
        &[],
        &["cluster-split on m0: a process with its id accepts writes", "3 members"],
    )
    .await;
    finding(&cluster, 1, "cluster-split", async || {}).await;
    cluster.kill(0);
    // Longer than a refusal counts for the members themselves.
    tokio::time::sleep(Duration::from_secs(4)).await;
    let (_, output) = doctor_says(&endpoints, &[], &["cluster-split on m0: its disk"]).await;
    assert!(!output.contains("start m0") && !output.contains("endpoint-down"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_has_yet_to_notice_the_loss_of_its_quorum_is_not_blamed() {
    let mut cluster =
        Cluster::of(3).as_processes().flags(["--election-timeout=5000"]).start().await;
    let leader = cluster.leader().await;
    cluster.wait_synced().await;
    cluster.pause((leader + 1) % 3);
    cluster.pause((leader + 2) % 3);
    let client = cluster.client_of(leader).with_timeout(Duration::from_secs(60));
    let findings = client.diagnose().await.unwrap().findings;
    assert_eq!(findings[0].kind, "no-leader", "{findings:?}");
}
