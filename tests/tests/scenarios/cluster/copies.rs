//! Copies of data directories that run beside a cluster, and clusters that return on older copies.

use std::fs;
use std::path::Path;
use std::process::Command;

use kvorum_tests::{Cluster, eventually};

use super::autopilot::{wait_for_page, wait_for_readyz};

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let copied = Command::new("cp").arg("-a").arg(from.join(".")).arg(to).status().unwrap();
    assert!(copied.success());
}

async fn put(cluster: &Cluster, via: usize, value: &str) {
    eventually("a put", async || cluster.endpoint(via).put("key", value).await).await;
}

async fn get(cluster: &Cluster, via: usize) -> Option<String> {
    eventually("a get", async || cluster.endpoint(via).get("key").await).await
}

/// A cluster with autopilot and a key, and a stopped copy of each of these members at an address of its own.
async fn cluster_with_copies(members: &[usize]) -> (Cluster, Vec<usize>) {
    let mut cluster = Cluster::of(3).as_processes().autopilot().start().await;
    put(&cluster, 0, "first").await;
    let mut copies = Vec::new();
    for &member in members {
        assert_eq!(get(&cluster, member).await.as_deref(), Some("first"));
        let slot = cluster.prepare_member();
        cluster.stop(member).await;
        copy(cluster.data_dir(member), cluster.data_dir(slot));
        cluster.restart(member).await;
        copies.push(slot);
    }
    (cluster, copies)
}

/// Checks that each member can be restarted in turn, and keeps its id and its data.
async fn assert_unharmed(cluster: &mut Cluster, value: &str) {
    for member in 0..3 {
        let id = cluster.id(member).await;
        cluster.kill(member);
        assert_eq!(get(cluster, (member + 1) % 3).await.as_deref(), Some(value));
        cluster.restart(member).await;
        assert_eq!(cluster.id(member).await, id);
    }
    for member in 0..3 {
        let names =
            fs::read_dir(cluster.data_dir(member)).unwrap().map(|it| it.unwrap().file_name());
        let aside: Vec<_> =
            names.filter(|it| it.to_string_lossy().starts_with("member.")).collect();
        assert!(aside.is_empty(), "member {member} has set {aside:?} aside");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_all_disks_wait_while_the_originals_run() {
    let (mut cluster, copies) = cluster_with_copies(&[0, 1, 2]).await;
    // Two starts take the number of a copy's run beyond that of its original.
    for _ in 0..2 {
        for &copy in &copies {
            cluster.launch(copy).await;
            wait_for_page(&cluster, copy, "/readyz", "is a copy of member").await;
        }
        copies.iter().for_each(|copy| cluster.kill(*copy));
    }
    assert_unharmed(&mut cluster, "first").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_copy_is_a_cluster_of_its_own() {
    let (mut cluster, copies) = cluster_with_copies(&[0]).await;
    cluster.launch_with(copies[0], &["--force-new-cluster"]);
    wait_for_readyz(&cluster, copies[0]).await;
    assert_eq!(get(&cluster, copies[0]).await.as_deref(), Some("first"));
    put(&cluster, copies[0], "test").await;
    assert_unharmed(&mut cluster, "first").await;
    assert_eq!(get(&cluster, copies[0]).await.as_deref(), Some("test"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_with_newer_writes_never_yields_to_a_forced_member() {
    let (mut cluster, _) = cluster_with_copies(&[]).await;
    let id = cluster.id(1).await;
    cluster.kill(0);
    put(&cluster, 1, "newer").await;
    cluster.launch_with(0, &["--force-new-cluster"]);
    wait_for_readyz(&cluster, 0).await;
    cluster.kill(2);
    wait_for_page(&cluster, 1, "/readyz", "has another history").await;
    cluster.restart(2).await;
    assert_eq!(get(&cluster, 1).await.as_deref(), Some("newer"));
    assert_eq!(cluster.id(1).await, id);
    assert_eq!(cluster.endpoint(0).member_list().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_yields_to_a_force_is_kept_for_good() {
    let (mut cluster, _) = cluster_with_copies(&[]).await;
    cluster.kill(2);
    put(&cluster, 0, "second").await;
    assert_eq!(get(&cluster, 0).await.as_deref(), Some("second"));
    (0..2).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &["--force-new-cluster"]);
    wait_for_readyz(&cluster, 0).await;
    cluster.launch(2).await;
    wait_for_readyz(&cluster, 2).await;
    let preserved = format!("member.before-{:x}", cluster.id(2).await);
    assert!(cluster.data_dir(2).join(preserved).join("wal/identity").exists());
}

/// The operator has given the forced cluster up, so the one that the member joins knows of no force.
#[tokio::test(flavor = "multi_thread")]
async fn data_that_yields_to_a_force_is_kept_also_if_the_force_is_undone() {
    let mut cluster = Cluster::of(3).as_processes().autopilot().start().await;
    put(&cluster, 0, "first").await;
    assert_eq!(get(&cluster, 2).await.as_deref(), Some("first"));
    cluster.kill(2);
    let marker = "member 3 was removed from cluster 1 by force\n";
    fs::write(cluster.data_dir(2).join("member/removed"), marker).unwrap();
    cluster.launch(2).await;
    wait_for_readyz(&cluster, 2).await;
    let preserved = format!("member.before-{:x}", cluster.id(2).await);
    assert!(cluster.data_dir(2).join(preserved).join("wal/identity").exists());
}

/// Two members were found out by the third, which was then reverted too. So no disk has the entry that they lack.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_are_put_back_one_after_the_other_form_their_cluster_again() {
    let mut cluster = Cluster::of(3).as_processes().autopilot().start().await;
    put(&cluster, 0, "first").await;
    let id = cluster.id(0).await;
    (0..3).for_each(|member| cluster.kill(member));
    for member in 0..2 {
        let dir = cluster.data_dir(member).join("member");
        fs::write(dir.join("outdated"), "entry 999 999\n").unwrap();
        fs::write(dir.join("unusable"), "it is an older copy").unwrap();
    }
    for member in 0..3 {
        cluster.launch(member).await;
    }
    assert_eq!(get(&cluster, 0).await.as_deref(), Some("first"));
    assert_eq!(cluster.id(0).await, id);
    assert!(!cluster.data_dir(0).join("member/outdated").exists());
}
