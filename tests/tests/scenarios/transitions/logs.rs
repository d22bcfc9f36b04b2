//! A clean start, stop or hand-over logs no WARN or ERROR, and an outage logs no false cause.

use kvorum_tests::{Cluster, eventually};

use crate::tls::member::logged;

/// Flags under which a busy machine has no reason for a warning.
const PATIENT: [&str; 4] = [
    "--election-timeout=10000",
    "--warning-apply-duration=1m",
    "--warning-unary-request-duration=1m",
    "--strict-reconfig-check=false",
];

fn complaints(log: &str) -> Vec<&str> {
    log.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).collect()
}

/// Stops a member, and checks the log of all its runs.
async fn stop_quietly(cluster: &mut Cluster, member: usize) {
    assert!(cluster.process(member).terminate().0.success());
    assert_eq!(complaints(&cluster.process(member).log()), [""; 0]);
    cluster.kill(member);
}

#[tokio::test(flavor = "multi_thread")]
async fn clean_starts_stops_and_hand_overs_log_no_complaint() {
    let mut cluster = Cluster::of(3).as_processes().flags(PATIENT).start().await;
    for member in 0..3 {
        cluster.endpoint(member).put("key", "value").await.unwrap();
        let leader = cluster.leader().await;
        cluster.endpoint(leader).move_leader(cluster.id(member).await).await.unwrap();
        for stopped in [(member + 1) % 3, member] {
            stop_quietly(&mut cluster, stopped).await;
            cluster.restart(stopped).await;
        }
    }
    let added = cluster.add_member(false).await;
    let leader = cluster.leader().await;
    cluster.remove_member(if leader == added { 0 } else { leader }).await;
    for member in 0..cluster.len() {
        if cluster.is_running(member) {
            stop_quietly(&mut cluster, member).await;
        }
    }
}

/// The first member has probed the others before they ran, and does not probe again for some seconds.
#[tokio::test(flavor = "multi_thread")]
async fn a_hand_over_right_after_the_bootstrap_is_no_lost_quorum() {
    let mut cluster = Cluster::of(3).as_processes().flags(PATIENT).prepare();
    cluster.launch(0).await;
    eventually("the first member to answer", async || cluster.endpoint(0).status().await).await;
    for member in [1, 2] {
        cluster.launch(member).await;
    }
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    for member in (0..3).cycle().take(12) {
        let leader = cluster.leader().await;
        cluster.endpoint(leader).move_leader(cluster.id(member).await).await.unwrap();
    }
    let log = cluster.process(0).log();
    assert!(!log.contains("lost quorum"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_leader_does_not_call_itself() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    [1, 2].into_iter().for_each(|member| cluster.kill(member));
    eventually("the outage to be logged", async || {
        let log = cluster.process(0).log();
        if log.matches("a member does not answer").count() == 2 { Ok(()) } else { Err(log) }
    })
    .await;
    let log = cluster.process(0).log();
    assert!(!log.contains("peer connection refused"), "{log}");
}

/// Regression: both were empty.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_cannot_form_logs_the_name_and_url_of_the_missing_member() {
    let mut cluster = Cluster::of(2).as_processes().prepare();
    cluster.launch(0).await;
    let expected = format!("name=\"m1\" urls=\"{}\"", cluster.peer_url(1));
    logged(cluster.process(0), &["a member does not answer", &expected]).await;
}
