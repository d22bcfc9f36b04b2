//! Each fault of a test cluster does what its name says, and is undone.

use std::process::Command;
use std::time::{Duration, Instant};

use kvorum_testkit::client::txn::put;
use kvorum_testkit::server::config::AutoCompaction;
use kvorum_testkit::{Cluster, eventually};

async fn cluster(members: usize) -> Cluster {
    Cluster::of(members).in_memory().start().await
}

#[tokio::test]
async fn data_in_memory_survives_a_kill_of_all_members() {
    let mut cluster = cluster(3).await;
    cluster.client().put("a", "1").await.unwrap();
    (0..3).for_each(|member| cluster.kill(member));
    for member in 0..3 {
        cluster.launch(member).await;
    }
    cluster.wait_leader().await;
    assert_eq!(cluster.client().get("a").await.unwrap().unwrap().value, "1");
}

#[tokio::test]
async fn a_leader_that_is_cut_off_is_replaced_and_comes_back() {
    let mut cluster = cluster(3).await;
    let old = cluster.isolate_leader().await;
    let new = cluster.wait_leader().await;
    assert_ne!(new, old);
    cluster.client_of(new).put("a", "1").await.unwrap();
    let behind = cluster.server(old).status().applied_index;
    assert!(behind < cluster.server(new).status().applied_index, "nothing gets through");
    cluster.heal();
    cluster.wait_synced().await;
    assert_eq!(cluster.client_of(old).get("a").await.unwrap().unwrap().value, "1");
}

#[tokio::test]
async fn a_cut_outlasts_a_restart() {
    let mut cluster = cluster(3).await;
    cluster.wait_leader().await;
    cluster.partition(&[0], &[1, 2]);
    cluster.kill(0);
    cluster.launch(0).await;
    let leader = cluster.wait_leader().await;
    cluster.client_of(leader).put("a", "1").await.unwrap();
    assert_eq!(cluster.server(0).status().leader, None);
    cluster.heal();
    cluster.wait_ready(0).await;
    assert_eq!(cluster.client_of(0).get("a").await.unwrap().unwrap().value, "1");
}

#[tokio::test]
async fn a_paused_leader_is_replaced_and_answers_when_it_continues() {
    let mut cluster = cluster(3).await;
    let old = cluster.wait_leader().await;
    cluster.pause(old);
    let new = cluster.wait_leader().await;
    assert_ne!(new, old);
    cluster.client_of(new).put("a", "1").await.unwrap();
    let client = cluster.client_of(old);
    let asked = tokio::time::timeout(Duration::from_millis(100), client.status()).await;
    assert!(asked.is_err(), "a paused member answers nobody");
    cluster.resume(old);
    cluster.wait_synced().await;
    assert_eq!(cluster.client_of(old).get("a").await.unwrap().unwrap().value, "1");
}

#[tokio::test]
async fn a_paused_member_can_be_killed_and_stopped() {
    let mut cluster = cluster(1).await;
    cluster.pause(0);
    cluster.kill(0);
    cluster.restart(0).await;
    cluster.pause(0);
    cluster.stop(0).await;
    cluster.restart(0).await;
    cluster.pause(0);
}

#[tokio::test]
async fn a_slow_disk_delays_writes_until_it_is_normal_again() {
    let cluster = cluster(1).await;
    let client = cluster.client();
    let delay = Duration::from_millis(300);
    cluster.slow_disk(0, delay);
    let begun = Instant::now();
    client.put("a", "1").await.unwrap();
    assert!(begun.elapsed() >= delay);
    cluster.slow_disk(0, Duration::ZERO);
    client.put("a", "2").await.unwrap();
}

#[tokio::test]
async fn a_failed_sync_stops_one_member_and_neither_the_others_nor_the_test() {
    let mut cluster = cluster(3).await;
    let leader = cluster.wait_leader().await;
    cluster.fail_next_sync(leader);
    let client = cluster.client();
    eventually("a write after the fault", async || client.put("a", "1").await.map(drop)).await;
    let error = cluster.wait_stopped(leader).await;
    assert!(error.contains("the test made this sync fail"), "{error}");
    assert_ne!(cluster.wait_leader().await, leader);
    cluster.restart(leader).await;
    assert_eq!(cluster.client_of(leader).get("a").await.unwrap().unwrap().value, "1");
}

#[tokio::test]
async fn time_that_passes_at_once_ends_leases() {
    let cluster = cluster(3).await;
    let client = cluster.client_of(0);
    let short = client.lease_grant(60, 0).await.unwrap().id;
    let long = client.lease_grant(6000, 0).await.unwrap().id;
    client.put_with(put("short", "1").lease(short).into()).await.unwrap();
    client.put_with(put("long", "1").lease(long).into()).await.unwrap();
    cluster.advance(Duration::from_secs(30)).await;
    assert!(client.get("short").await.unwrap().is_some());
    cluster.advance(Duration::from_secs(31)).await;
    assert_eq!(client.get("short").await.unwrap(), None);
    assert!(client.get("long").await.unwrap().is_some());
}

#[tokio::test]
async fn time_that_passes_at_once_compacts_old_history() {
    const HOUR: Duration = Duration::from_secs(60 * 60);
    let cluster = Cluster::of(1)
        .in_memory()
        .configure(|builder| builder.auto_compaction(AutoCompaction::Periodic(HOUR)))
        .start()
        .await;
    let client = cluster.client_of(0);
    for value in ["1", "2", "3"] {
        client.put("a", value).await.unwrap();
    }
    cluster.advance(HOUR * 11 / 10 + Duration::from_secs(1)).await;
    eventually("the compaction", async || {
        cluster.server(0).compact_revision().ok_or("there is none")
    })
    .await;
    assert_eq!(client.get("a").await.unwrap().unwrap().value, "3");
}

#[tokio::test]
#[ignore = "fails on purpose, for the test below"]
async fn a_test_that_fails() {
    let mut cluster = Cluster::of(2).in_memory().dump_on_failure().start().await;
    cluster.partition(&[0], &[1]);
    panic!("on purpose");
}

#[test]
fn a_failed_test_shows_the_state_and_the_log_of_each_member() {
    let test = std::env::current_exe().unwrap();
    let run = Command::new(test).args(["--exact", "a_test_that_fails", "--ignored"]).output();
    let run = run.unwrap();
    let printed = String::from_utf8_lossy(&run.stdout);
    assert!(!run.status.success());
    for expected in [
        "--- member 0 at http://127.0.0.1:",
        "--- member 1 at http://127.0.0.1:",
        "cut off from {1}",
        "applied_index: Some(",
        "initialized a new cluster",
    ] {
        assert!(printed.contains(expected), "{expected:?} is missing in:\n{printed}");
    }
}

#[tokio::test]
async fn with_a_witness_either_of_two_members_continues() {
    let mut cluster = Cluster::of(2).witness().in_memory().dump_on_failure().start().await;
    for (lost, left) in [(0, 1), (1, 0)] {
        cluster.cut_witness(lost);
        cluster.partition(&[0], &[1]);
        assert_eq!(cluster.wait_leader().await, left);
        cluster.client_of(left).put("survivor", left.to_string()).await.unwrap();
        cluster.heal();
        cluster.wait_witness().await;
        cluster.wait_synced().await;
    }
}
