//! Clusters that come back from their location by themselves.

use kvorum_tests::{Cluster, Registers, eventually, seed};

use super::Folder;
use crate::backup::saved::all;
use crate::cluster::autopilot::{wait_for_page, wait_for_readyz};
use crate::operators::control;

const BUMP: i64 = 1_000_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_loses_all_its_disks_comes_back_again_and_again() {
    let folder = Folder::new();
    let mut cluster = folder.restoring(3).flags(["--allow-empty-start"]).start().await;
    for round in ["first", "second"] {
        let load = Registers::start(cluster.endpoints(), 4, round, seed());
        load.wait_for_progress(50).await;
        load.finish().await;
        let revision = folder.save(&cluster).await;
        let (keys, before) = (
            all(&cluster.endpoint(0), revision).await,
            cluster.endpoint(0).status().await.unwrap(),
        );
        (0..3).for_each(|member| cluster.wipe(member));
        for member in 0..3 {
            cluster.launch(member).await;
        }
        for member in 0..3 {
            wait_for_readyz(&cluster, member).await;
            assert_eq!(all(&cluster.endpoint(member), revision + BUMP).await, keys);
        }
        assert_ne!(
            cluster.endpoint(0).status().await.unwrap().header.unwrap().cluster_id,
            before.header.unwrap().cluster_id
        );
        assert!(
            cluster
                .endpoint(0)
                .hash_kv(revision)
                .await
                .unwrap_err()
                .message()
                .contains("compacted")
        );
    }
    assert_eq!(cluster.process(0).log().matches("restored a new cluster").count(), 2);
    // Regression: the restored member raised the version alone, which shut out members of the previous release.
    let raises: usize = (0..3)
        .map(|member| {
            let log = cluster.process(member).log();
            let (_, since) = log.split_once("restored a new cluster").unwrap_or_default();
            since.matches("raising the cluster version").count()
        })
        .sum();
    assert_eq!(raises, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_members_wait_for_a_location_that_has_the_backups_of_one_cluster() {
    let folder = Folder::new();
    let mut cluster = folder.restoring(3).prepare();
    for member in 0..3 {
        cluster.launch(member).await;
    }
    wait_for_page(&cluster, 0, "/readyz", "add --allow-empty-start").await;
    cluster.kill(0);
    let mut ids = Vec::new();
    for writes in 1..=2 {
        let other = folder.cluster(1, |_| {}).start().await;
        for _ in 0..writes {
            other.endpoint(0).put("of", format!("cluster {writes}")).await.unwrap();
        }
        folder.save(&other).await;
        ids.push(other.server(0).status().cluster);
    }
    cluster.launch_with(0, &["--allow-empty-start"]);
    wait_for_page(&cluster, 0, "/readyz", "the location is ambiguous").await;
    cluster.kill(0);

    // A restore was interrupted after it had begun the log.
    let member = cluster.data_dir(0).join("member");
    std::fs::create_dir(member.join("wal")).unwrap();
    ["restoring", "wal/identity"]
        .iter()
        .for_each(|name| std::fs::write(member.join(name), "").unwrap());
    cluster.launch_with(0, &[&format!("--backup-cluster={}", ids[0])]);
    wait_for_readyz(&cluster, 2).await;
    assert_eq!(cluster.endpoint(2).get("of").await.unwrap().as_deref(), Some("cluster 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_members_wait_for_a_backup_file_in_either_format() {
    let old = Cluster::of(1).start().await;
    old.endpoint(0).put("key", "value").await.unwrap();
    for format in ["kvorum", "etcd"] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("backup").display().to_string();
        let mut new =
            Cluster::of(3).as_processes().autopilot().flags(["--restore-from", &file]).prepare();
        for member in 0..3 {
            new.launch(member).await;
        }
        wait_for_page(&new, 0, "/readyz", "No such file").await;
        assert_eq!(control(&old, 0, &format!("snapshot save --format {format} {file}")).0, 0);
        wait_for_readyz(&new, 2).await;
        assert_eq!(all(&new.endpoint(2), 2 + BUMP).await, all(&old.endpoint(0), 2).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_existed_is_restored_and_never_starts_empty() {
    let folder = Folder::new();
    let mut cluster = folder.restoring(3).flags(["--allow-empty-start"]).prepare();
    cluster.launch(0).await;
    (1..3).for_each(|member| cluster.launch_with(member, &["--initial-cluster-state=existing"]));
    wait_for_page(&cluster, 0, "/readyz", "a member has --initial-cluster-state existing").await;
    cluster.kill(0);
    let mut old = folder.cluster(1, |_| {}).start().await;
    old.endpoint(0).put("key", "value").await.unwrap();
    folder.save(&old).await;
    old.kill(0);
    cluster.launch_with(0, &["--initial-cluster-state=existing"]);
    wait_for_readyz(&cluster, 2).await;
    assert_eq!(cluster.endpoint(2).get("key").await.unwrap().as_deref(), Some("value"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_an_earlier_start_never_used_is_no_obstacle_to_a_restore() {
    let folder = Folder::new();
    let mut old = folder.cluster(1, |_| {}).start().await;
    old.endpoint(0).put("key", "value").await.unwrap();
    folder.save(&old).await;
    old.kill(0);
    let mut cluster = folder.restoring(3).prepare();
    let mut manual = Cluster::of(3).as_processes().prepare();
    manual.launch(0).await;
    eventually("its state", async || manual.data_dir(0).join("member/state").metadata()).await;
    manual.kill(0);
    std::fs::create_dir_all(cluster.data_dir(0)).unwrap();
    std::fs::rename(manual.data_dir(0).join("member"), cluster.data_dir(0).join("member")).unwrap();
    assert!(cluster.data_dir(0).join("member/wal/identity").exists());
    for member in 0..3 {
        cluster.launch(member).await;
    }
    wait_for_readyz(&cluster, 2).await;
    assert_eq!(cluster.endpoint(2).get("key").await.unwrap().as_deref(), Some("value"));
}
