//! The directories into which a restore or a conversion writes, and those in which a member may not start empty.

use std::fs;
use std::path::Path;

use kvorum_tests::{Cluster, WAIT_MAX, eventually};
use tempfile::TempDir;

use super::{create, expected, start, stats, unpack, unpack_member};

const VERSION: &str = "3.7.4";

fn backup_in(dir: &TempDir) -> String {
    let backup = dir.path().join("backup.db");
    unpack(VERSION, "backup.db", &backup);
    backup.display().to_string()
}

/// Creates files, and directories for the names that end in a slash.
fn fill(dir: &Path, names: &[&str]) {
    for name in names {
        let path = dir.join(name);
        fs::create_dir_all(if name.ends_with('/') { &path } else { path.parent().unwrap() })
            .unwrap();
        if !name.ends_with('/') {
            fs::write(path, "").unwrap();
        }
    }
}

/// Regression: `lost+found` and kvorum's own `LOCK` made the directory count as in use.
#[tokio::test(flavor = "multi_thread")]
async fn a_formatted_disk_and_kvorums_own_leftovers_are_accepted() {
    let dir = TempDir::new().unwrap();
    let backup = backup_in(&dir);
    let leftovers = [
        "lost+found/",
        "LOCK",
        "member/wal/",
        "member.old/id",
        "member.etcd/snap/db",
        "upstream",
        "followed-etcd",
    ];
    for command in [&["migrate", "--from", &backup][..], &["snapshot", "restore", &backup]] {
        let mut cluster = Cluster::of(1).prepare();
        let data_dir = cluster.data_dir(0).to_owned();
        fill(&data_dir, &leftovers);
        assert!(create(&cluster, command), "{command:?}");
        assert!(
            data_dir.join("member.etcd.2/snap/db").exists() && !data_dir.join("upstream").exists()
        );
        assert_eq!(stats(&start(&mut cluster).await).await, expected(VERSION, "backup"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_and_the_files_of_others_are_refused() {
    let dir = TempDir::new().unwrap();
    let backup = backup_in(&dir);
    for name in ["notes.txt", "upstream-prod.db", "member/snap/db", "member/notes.txt"] {
        let cluster = Cluster::of(1).prepare();
        fill(cluster.data_dir(0), &[name]);
        assert!(!create(&cluster, &["snapshot", "restore", &backup]), "{name}");
        assert!(cluster.data_dir(0).join(name).exists());
    }
    // Before its first checkpoint, a member has all its data in a log that may lie elsewhere.
    let mut cluster = Cluster::of(1).as_processes().prepare();
    let wal_dir = dir.path().join("wal");
    let wal_flag = format!("--wal-dir={}", wal_dir.display());
    cluster.launch_with(0, &[&wal_flag]);
    cluster.wait_ready(0).await;
    cluster.kill(0);
    assert!(!create(&Cluster::of(1).prepare(), &["snapshot", "restore", &backup, &wal_flag]));
    fs::rename(&wal_dir, dir.path().join("unmounted")).unwrap();
    assert!(!create(&cluster, &["snapshot", "restore", &backup]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_takes_a_mount_point_for_its_log_also_after_an_interruption() {
    let dir = TempDir::new().unwrap();
    let backup = backup_in(&dir);
    let wal_dir = dir.path().join("wal");
    fill(&wal_dir, &["lost+found/", "LOCK"]);
    let wal_flag = format!("--wal-dir={}", wal_dir.display());
    let mut cluster = Cluster::of(1).as_processes().prepare();
    let restore = ["snapshot", "restore", &backup, &wal_flag];
    assert!(create(&cluster, &restore));
    // This is the state before the last step.
    let data_dir = cluster.data_dir(0);
    fs::rename(data_dir.join("member"), data_dir.join("member.new")).unwrap();
    assert!(create(&cluster, &restore));
    cluster.launch_with(0, &[&wal_flag]);
    cluster.wait_ready(0).await;
    assert_eq!(stats(&cluster.endpoint(0)).await, expected(VERSION, "backup"));
}

/// Regression: with `--data-dir /var/lib/etcd`, a member started empty beside Debian's `/var/lib/etcd/default`.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_does_not_start_empty_above_a_data_directory() {
    for flags in [&[][..], &["--import-etcd-data"]] {
        let mut cluster = Cluster::of(1).as_processes().prepare();
        unpack_member(VERSION, &cluster.data_dir(0).join("default"));
        cluster.launch_with(0, flags);
        assert!(!cluster.process(0).wait(WAIT_MAX).success());
        assert!(cluster.process(0).log().contains("/default is a data directory"));
    }
}

/// Regression: converted or restored data has another cluster id than the flags give. So the member with that data could not
/// tell the empty ones about it, and they served an empty store.
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_majority_bootstraps_no_cluster_beside_a_member_with_converted_data() {
    let dir = TempDir::new().unwrap();
    let mut cluster = Cluster::of(3).as_processes().prepare();
    assert!(create(&cluster, &["migrate", "--from", &backup_in(&dir)]));
    cluster.launch(0).await;
    let with_data = cluster.endpoint(0);
    eventually("the member with data to answer", async || with_data.hash_kv(0).await).await;
    start_empty_majority(&mut cluster).await;

    // Disaster recovery forces the last member. The forced member's list lacks the others, and they still must not bootstrap.
    cluster.kill(0);
    cluster.launch_with(0, &["--force-new-cluster"]);
    cluster.wait_ready(0).await;
    start_empty_majority(&mut cluster).await;
    assert_eq!(stats(&cluster.endpoint(0)).await, expected(VERSION, "backup"));
}

/// Starts members 1 and 2, and checks that they form no cluster. Once one of them has exited, the other lacks a quorum.
async fn start_empty_majority(cluster: &mut Cluster) {
    const BOOTSTRAPS: &str = "initialized a new cluster";
    cluster.launch(1).await;
    cluster.launch(2).await;
    let ended = eventually("an empty member to exit", async || {
        let logs = [1, 2].map(|member| cluster.process(member).log());
        assert!(!logs.concat().contains(BOOTSTRAPS), "{logs:?}");
        [1, 2].into_iter().find(|member| !cluster.process(*member).is_running()).ok_or(logs)
    })
    .await;
    let log = cluster.process(ended).log();
    let last_line = log.lines().last().unwrap();
    assert!(last_line.contains("not bootstrapping a new cluster"), "{log}");
    assert!(last_line.contains(&cluster.peer_url(0)), "{log}");
    cluster.kill(1);
    cluster.kill(2);
}
