//! Members with autopilot, each with the same command line on every start.

use std::fs;
use std::process::Command;

use kvorum_proto::api::etcdserverpb::Member;
use kvorum_tests::{Cluster, ClusterBuilder, eventually};

use crate::deployments::node;

fn piloted() -> ClusterBuilder {
    Cluster::of(3).as_processes().autopilot()
}

/// The status and the body of a member's page.
pub(super) fn page(cluster: &Cluster, member: usize, path: &str) -> Option<(u16, String)> {
    node::get(cluster.client_urls()[member].rsplit(':').next()?.parse().ok()?, path)
}

pub async fn wait_for_page(cluster: &Cluster, member: usize, path: &str, text: &str) {
    eventually(text, async || match page(cluster, member, path) {
        Some((_, body)) if body.contains(text) => Ok(()),
        other => Err(other),
    })
    .await;
}

pub async fn wait_for_readyz(cluster: &Cluster, member: usize) {
    eventually("a member to be ready", async || match page(cluster, member, "/readyz") {
        Some((200, _)) => Ok(()),
        other => Err(other),
    })
    .await;
}

async fn wait_for_list(cluster: &Cluster, via: usize, holds: impl Fn(&[Member]) -> bool) {
    eventually("another member list", async || match cluster.endpoint(via).member_list().await {
        Ok(members) if holds(&members) => Ok(()),
        other => Err(other),
    })
    .await;
}

/// Waits until a member votes under another id than `old_id`, and has the key.
async fn wait_until_replaced(cluster: &Cluster, member: usize, old_id: u64) {
    let is_new_voter = |it: &Member| it.id != old_id && !it.is_learner;
    wait_for_list(cluster, member, |members| {
        members.len() == 3 && members.iter().all(is_new_voter)
    })
    .await;
    wait_for_readyz(cluster, member).await;
    assert_eq!(cluster.endpoint(member).get("key").await.unwrap().as_deref(), Some("value"));
}

async fn cluster_id(cluster: &Cluster) -> u64 {
    cluster.endpoint(0).status().await.unwrap().header.unwrap().cluster_id
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_removed_corrupt_or_reverted_joins_under_a_new_id() {
    let mut cluster = piloted().start().await;
    cluster.client().put("key", "value").await.unwrap();
    let (dir, aside) = (cluster.data_dir(2).join("member"), cluster.data_dir(2).join("member.old"));

    let id = cluster.id(2).await;
    eventually("the removal", async || match cluster.endpoint(0).member_remove(id).await {
        Err(status) if !status.message().contains("not found") => Err(status),
        _ => Ok(()),
    })
    .await;
    wait_until_replaced(&cluster, 2, id).await;
    assert!(fs::read_to_string(aside.join("removed")).unwrap().contains("was removed"));
    wait_for_page(
        &cluster,
        2,
        "/metrics",
        "kvorum_autopilot_decisions_total{decision=\"set_aside\"} 1",
    )
    .await;

    let id = cluster.id(2).await;
    cluster.kill(2);
    fs::write(dir.join("wal/identity"), "damaged").unwrap();
    cluster.launch(2).await;
    wait_until_replaced(&cluster, 2, id).await;
    assert_eq!(fs::read(aside.join("wal/identity")).unwrap(), b"damaged", "the newest is kept");

    let (id, copy) = (cluster.id(2).await, cluster.data_dir(2).join("copy"));
    cluster.kill(2);
    assert!(Command::new("cp").arg("-a").args([&dir, &copy]).status().unwrap().success());
    cluster.restart(2).await;
    // A member answers a put before it has acknowledged the entry, if the two others have. So one of them is paused.
    let paused = if cluster.wait_leader().await == 0 { 1 } else { 0 };
    cluster.pause(paused);
    eventually("a put", async || cluster.endpoint(2).put("other", "value").await).await;
    cluster.resume(paused);
    cluster.kill(2);
    fs::remove_dir_all(&dir).and_then(|()| fs::rename(&copy, &dir)).unwrap();
    cluster.launch(2).await;
    wait_until_replaced(&cluster, 2, id).await;
}

/// Regression: a leader that wanted fewer voters, as the first member of a grown cluster does, left the replacement a learner.
#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_has_its_predecessors_vote_when_it_serves_its_first_read() {
    let mut cluster = piloted().flags(["--autopilot-voters=1"]).start().await;
    cluster.client().put("key", "value").await.unwrap();
    let leader = cluster.wait_leader().await;
    let wiped = (leader + 1) % 3;
    cluster.wipe(wiped);
    cluster.launch(wiped).await;
    eventually("its first read", async || cluster.endpoint(wiped).get("key").await).await;
    cluster.kill(leader);
    eventually("a write", async || cluster.endpoint(wiped).put("key", "later").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_follows_members_that_have_all_moved() {
    let mut cluster = piloted().start().await;
    let ids = [cluster.id(0).await, cluster.id(1).await, cluster.id(2).await];
    for member in 0..3 {
        cluster.kill(member);
        cluster.readdress(member);
    }
    for member in 0..3 {
        cluster.launch(member).await;
    }
    assert_eq!([cluster.id(0).await, cluster.id(1).await, cluster.id(2).await], ids);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_voter_stays_until_a_spare_takes_its_place() {
    let mut cluster =
        piloted().flags(["--autopilot-remove-after=2500ms", "--autopilot-voters=3"]).start().await;
    let dead = cluster.id(2).await;
    cluster.kill(2);
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    wait_for_list(&cluster, 0, |members| members.iter().any(|it| it.id == dead)).await;
    let spare = cluster.prepare_member();
    cluster.launch(spare).await;
    wait_for_list(&cluster, spare, |members| {
        members.len() == 3 && members.iter().all(|it| it.id != dead)
    })
    .await;

    // The old member is the spare now.
    cluster.launch(2).await;
    let is_spare = |it: &Member| it.name == "m2" && it.id != dead && it.is_learner;
    wait_for_list(&cluster, 0, |members| members.len() == 4 && members.iter().any(is_spare)).await;
    wait_for_readyz(&cluster, 2).await;
    eventually("the spare to serve", async || cluster.endpoint(2).put("key", "value").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_majority_waits_for_an_operator_and_a_wiped_cluster_is_a_new_one() {
    let mut cluster = piloted().start().await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    let (first, id) = (cluster_id(&cluster).await, cluster.id(1).await);
    (1..3).for_each(|member| cluster.wipe(member));
    for member in 1..3 {
        cluster.launch(member).await;
    }
    wait_for_page(&cluster, 1, "/readyz", "see Disaster recovery").await;
    wait_for_page(&cluster, 0, "/readyz", "--force-new-cluster").await;
    cluster.kill(0);
    cluster.launch_with(0, &["--force-new-cluster"]);
    wait_until_replaced(&cluster, 1, id).await;

    // The flag was forgotten.
    wait_for_readyz(&cluster, 2).await;
    cluster.kill(0);
    eventually("a write", async || cluster.endpoint(1).put("later", "kept").await).await;
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    assert_eq!(cluster.endpoint(0).get("later").await.unwrap().as_deref(), Some("kept"));

    (0..3).for_each(|member| cluster.wipe(member));
    for member in 0..3 {
        cluster.launch(member).await;
    }
    cluster.wait_ready(0).await;
    assert_ne!(cluster_id(&cluster).await, first);
    assert_eq!(cluster.endpoint(0).get("key").await.unwrap(), None);
    assert_eq!(cluster.process(0).log().matches("bootstrapping a new cluster").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_voters_remember_an_observer_with_data_while_it_is_stopped_to_be_forced() {
    let mut cluster = Cluster::of(1).as_processes().autopilot().start().await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    let observer = cluster.add_observer().await;
    let advice = format!("member {:x} has data", cluster.id(observer).await);
    cluster.wipe(0);
    cluster.launch_with(0, &["--election-timeout=30000"]);
    wait_for_page(&cluster, 0, "/readyz", &advice).await;
    cluster.kill(observer);
    cluster.kill(0);
    cluster.launch(0).await;
    eventually("the wait in the log", async || {
        let log = cluster.process(0).log();
        if log.lines().any(|line| line.contains("WARN") && line.contains(&advice)) {
            Ok(())
        } else {
            Err(log)
        }
    })
    .await;
    assert_eq!(cluster.process(0).log().matches("bootstrapping a new cluster").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namesake_and_a_member_with_another_secret_stay_out() {
    // A name is kept for three election timeouts, which the restart below must not use up.
    let mut cluster = piloted().flags(["--election-timeout=7000"]).start().await;
    // A member that joins is listed by its name before it publishes its client URLs.
    wait_for_list(&cluster, 0, |members| members.iter().all(|it| !it.client_ur_ls.is_empty()))
        .await;
    let before = cluster.endpoint(0).member_list().await.unwrap();
    let second = cluster.prepare_member();
    cluster.launch_with(second, &["--name=m1"]);
    wait_for_page(&cluster, second, "/readyz", "has this name or address, and runs").await;
    // After this text, Go's client sends any request to its next endpoint.
    let refusal = cluster.endpoint(second).put("key", "value").await.unwrap_err();
    assert_eq!(refusal.message(), "there is no connection available");
    cluster.kill(1);
    cluster.restart(1).await;
    cluster.kill(second);

    let secret = cluster.data_dir(second).join("secret");
    fs::write(&secret, "the secret of another cluster").unwrap();
    cluster.launch_with(second, &[&format!("--autopilot-secret-file={}", secret.display())]);
    wait_for_page(&cluster, second, "/readyz", "another --autopilot-secret-file").await;
    wait_for_list(&cluster, 0, |members| members == before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_member_joins_again_after_a_wipe() {
    let mut cluster = Cluster::of(3).in_memory().autopilot().start().await;
    cluster.client().put("key", "value").await.unwrap();
    let leader = cluster.wait_leader().await;
    let id = cluster.id(leader).await;
    cluster.wipe(leader);
    cluster.restart(leader).await;
    wait_until_replaced(&cluster, leader, id).await;
    // A start that waits for its peers can be given up.
    (0..3).for_each(|member| cluster.wipe(member));
    let waited =
        tokio::time::timeout(std::time::Duration::from_millis(200), cluster.launch(0)).await;
    assert!(waited.is_err());
}
