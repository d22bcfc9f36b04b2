//! Empty members beside a cluster that exists, and members that return late: none begins a second cluster or waits for ever.

use std::fs;

use kvorum_tests::{Cluster, WAIT_MAX, eventually};

use super::autopilot::{wait_for_page, wait_for_readyz};

const EXISTING: &str = "--initial-cluster-state=existing";

/// An empty member listens for an election timeout before it bootstraps. This one is long enough for a busy machine.
const PATIENT: &str = "--election-timeout=10000";

async fn with_key(member_count: usize, flags: &[&str]) -> Cluster {
    let cluster = Cluster::of(member_count).as_processes().autopilot().flags(flags.to_vec());
    let cluster = cluster.start().await;
    eventually("a write", async || cluster.endpoint(0).put("key", "value").await).await;
    cluster
}

pub(super) async fn assert_has_key(cluster: &Cluster, member: usize) {
    let found = eventually("a read", async || cluster.endpoint(member).get("key").await).await;
    assert_eq!(found.as_deref(), Some("value"));
}

pub(super) async fn wait_for_log(cluster: &mut Cluster, member: usize, text: &str) {
    eventually(text, async || match cluster.process(member).log().contains(text) {
        true => Ok(()),
        false => Err(cluster.process(member).last_log_lines()),
    })
    .await;
}

/// The id under which a member runs now.
pub(super) async fn running_id(cluster: &Cluster, member: usize) -> u64 {
    let status = eventually("a status", async || cluster.endpoint(member).status().await).await;
    status.header.unwrap().member_id
}

pub(super) async fn remove(cluster: &Cluster, id: u64, via: usize) {
    eventually("the removal", async || match cluster.endpoint(via).member_remove(id).await {
        Err(status) if !status.message().contains("not found") => Err(status),
        _ => Ok(()),
    })
    .await;
}

/// Waits until a member votes under another id than `old_id`.
pub(super) async fn wait_for_vote(cluster: &Cluster, member: usize, old_id: u64) {
    let name = format!("m{member}");
    eventually("a vote", async || match cluster.endpoint(member).member_list().await {
        Ok(all) if all.iter().any(|it| it.name == name && it.id != old_id && !it.is_learner) => {
            Ok(())
        }
        other => Err(other),
    })
    .await;
    wait_for_readyz(cluster, member).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_member_that_knows_of_the_cluster_keeps_all_waiting_for_their_volumes() {
    let mut cluster = with_key(3, &[]).await;
    let volume = |cluster: &Cluster, member| cluster.data_dir(member).with_extension("volume");
    for member in 0..3 {
        cluster.kill(member);
    }
    for (member, flags) in [(0, &[][..]), (1, &[EXISTING]), (2, &[])] {
        fs::rename(cluster.data_dir(member), volume(&cluster, member)).unwrap();
        cluster.launch_with(member, flags);
    }
    wait_for_page(&cluster, 1, "/readyz", "existing forbids a new cluster").await;
    // The warning comes several election timeouts after a bootstrap was due.
    wait_for_log(&mut cluster, 0, "it is empty, and has --initial-cluster-state existing").await;
    (0..3).for_each(|member| cluster.wipe(member));
    for member in 0..2 {
        fs::rename(volume(&cluster, member), cluster.data_dir(member)).unwrap();
    }
    (0..3).for_each(|member| cluster.launch_with(member, &[EXISTING]));
    assert_has_key(&cluster, 2).await;
}

/// The last member has never seen the first one, does not list it, and has been restarted.
#[tokio::test(flavor = "multi_thread")]
async fn a_reinstalled_initial_member_joins_the_cluster_that_has_outlived_it() {
    let mut cluster = with_key(1, &["--autopilot-voters=2"]).await;
    let mut list = String::new();
    for old in 0..2 {
        let new = cluster.prepare_member();
        list = format!("--initial-cluster=m{old}={}", cluster.peer_url(old));
        cluster.launch_with(new, &[&list]);
        wait_for_vote(&cluster, new, 0).await;
        let id = running_id(&cluster, old).await;
        remove(&cluster, id, new).await;
        eventually("the end of its vote", async || {
            let log = cluster.process(old).log();
            log.contains("has been removed from the cluster").then_some(()).ok_or(log)
        })
        .await;
        cluster.wipe(old);
    }
    cluster.kill(2);
    cluster.launch_with(2, &[&list]);
    assert_has_key(&cluster, 2).await;
    cluster.launch_with(0, &[PATIENT]);
    assert_has_key(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_autopilot_a_wiped_initial_member_is_refused_by_one_that_it_does_not_list() {
    let mut cluster = Cluster::of(2).as_processes().start().await;
    let later = cluster.add_member(false).await;
    cluster.endpoint(0).put("key", "value").await.unwrap();
    assert_has_key(&cluster, later).await;
    (0..2).for_each(|member| cluster.wipe(member));
    cluster.launch(0).await;
    assert_eq!(cluster.process(0).wait(WAIT_MAX).code(), Some(1));
    assert!(cluster.process(0).log().contains("this member has lost its log"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_joins_again_after_all_its_peers_have_got_new_ids() {
    let mut cluster = with_key(3, &[]).await;
    let away = running_id(&cluster, 2).await;
    cluster.kill(2);
    remove(&cluster, away, 0).await;
    for member in 0..2 {
        let id = running_id(&cluster, member).await;
        remove(&cluster, id, 1 - member).await;
        wait_for_vote(&cluster, member, id).await;
    }
    cluster.launch(2).await;
    wait_for_vote(&cluster, 2, away).await;
    assert_has_key(&cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listed_member_catches_up_after_all_its_peers_have_got_new_ids() {
    let mut cluster = with_key(3, &[]).await;
    let away = cluster.add_observer().await;
    cluster.kill(away);
    for member in 0..3 {
        let id = running_id(&cluster, member).await;
        cluster.wipe(member);
        cluster.launch(member).await;
        wait_for_vote(&cluster, member, id).await;
    }
    cluster.launch(away).await;
    assert_has_key(&cluster, away).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_voters_bootstrap_once_the_observer_with_data_is_wiped_too() {
    let mut cluster = with_key(1, &[]).await;
    let observer = cluster.add_observer().await;
    cluster.wipe(0);
    cluster.launch_with(0, &[PATIENT]);
    wait_for_page(&cluster, 0, "/readyz", "has data, so no new cluster").await;
    wait_for_page(&cluster, 0, "/readyz", &cluster.peer_url(observer)).await;
    cluster.wipe(observer);
    cluster.kill(0);
    cluster.launch(0).await;
    cluster.launch(observer).await;
    wait_for_readyz(&cluster, observer).await;
    assert_eq!(cluster.process(0).log().matches("bootstrapping a new cluster").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_start_that_fails_does_not_use_the_flag_up() {
    let mut cluster = with_key(2, &[]).await;
    (0..2).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &["--force-new-cluster", "--autopilot-secret-file=/no/such/file"]);
    assert_eq!(cluster.process(0).wait(WAIT_MAX).code(), Some(1));
    cluster.kill(0);
    cluster.launch_with(0, &["--force-new-cluster"]);
    assert_has_key(&cluster, 0).await;
}
