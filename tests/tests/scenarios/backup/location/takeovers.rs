//! Automatic restores beside a cluster that still runs, attempts that are interrupted, and the witness of the replaced cluster.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::{Cluster, eventually};
use tempfile::TempDir;

use super::Folder;
use crate::backup::saved::{save, write};
use crate::cluster::autopilot::{wait_for_page, wait_for_readyz};

async fn cluster_id(cluster: &Cluster, member: usize) -> u64 {
    cluster.endpoint(member).status().await.unwrap().header.unwrap().cluster_id
}

/// Waits until every member serves the key of the backup.
async fn wait_for_data(cluster: &Cluster) {
    for endpoint in cluster.endpoints() {
        let value = eventually("a read", async || endpoint.get("last").await).await;
        assert_eq!(value.as_deref(), Some("write"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_joins_its_paused_peers_and_restores_no_second_cluster() {
    let folder = Folder::new();
    // With the default interval, the watch is longer than any wait of this test.
    let flags = ["--backup-interval=5s", "--autopilot-voters=3"];
    let mut cluster = folder.restoring(3).flags(flags).prepare();
    // The cluster has grown from one member, whose flags still list no other.
    let alone = format!("--initial-cluster=m0={}", cluster.peer_url(0));
    cluster.launch_with(0, &[&alone, "--allow-empty-start"]);
    wait_for_readyz(&cluster, 0).await;
    cluster.endpoint(0).put("last", "write").await.unwrap();
    cluster.client_of(0).save_backup().await.unwrap();
    (1..3).for_each(|member| cluster.launch_with(member, &[]));
    for member in 1..3 {
        eventually("three voters", async || match cluster.endpoint(member).member_list().await {
            Ok(list) if list.iter().filter(|it| !it.is_learner).count() == 3 => Ok(()),
            other => Err(other),
        })
        .await;
    }
    let id = cluster_id(&cluster, 0).await;

    cluster.wipe(0);
    (1..3).for_each(|member| cluster.pause(member));
    cluster.launch_with(0, &[&alone, "--initial-cluster-state=existing"]);
    wait_for_page(&cluster, 0, "/readyz", "for 180 s, to see whether its cluster still runs").await;
    (1..3).for_each(|member| cluster.resume(member));
    wait_for_data(&cluster).await;
    assert_eq!(cluster_id(&cluster, 0).await, id);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_the_flags_of_production_waits_while_production_uploads() {
    let folder = Folder::new();
    let production = folder.processes(1).start().await;
    production.endpoint(0).put("owner", "production").await.unwrap();
    folder.save(&production).await;
    let mut copy = folder.restoring(1).prepare();
    copy.launch(0).await;
    wait_for_page(&copy, 0, "/readyz", "a cluster still uploads to timeline").await;
    assert_eq!(folder.timeline_count(), 1);
    assert_eq!(folder.owner(&[]).await, "production");
}

/// A backup file at which a restore stands still, as it does during a long download. It is a named pipe until it is released.
struct HeldFile(TempDir);

impl HeldFile {
    async fn new() -> HeldFile {
        let held = HeldFile(TempDir::new().unwrap());
        let old = Cluster::of(1).in_memory().start().await;
        old.endpoint(0).put("last", "write").await.unwrap();
        fs::rename(write(held.0.path(), &save(&old.endpoint(0)).await.bytes), held.real()).unwrap();
        assert!(Command::new("mkfifo").arg(held.path()).status().unwrap().success());
        held
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("held")
    }

    fn real(&self) -> PathBuf {
        self.0.path().join("real")
    }

    /// Starts empty members, and waits until the first one has begun to restore this file.
    async fn begin_restore(&self, member_count: usize) -> Cluster {
        let flag = format!("--restore-from={}", self.path().display());
        let mut cluster =
            Cluster::of(member_count).as_processes().autopilot().flags([flag]).prepare();
        (0..member_count).for_each(|member| cluster.launch_with(member, &[]));
        let marker = cluster.data_dir(0).join("member/restoring");
        eventually("the restore to begin", async || marker.metadata()).await;
        cluster
    }

    /// Lets the restore continue. The result has to be kept until the restore has opened the file.
    fn release(&self) -> File {
        let pipe = self.0.path().join("pipe");
        fs::hard_link(self.path(), &pipe).unwrap();
        fs::rename(self.real(), self.path()).unwrap();
        File::options().read(true).write(true).open(pipe).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_ends_although_the_waiting_members_were_recreated_meanwhile() {
    let file = HeldFile::new().await;
    let mut cluster = file.begin_restore(3).await;
    for member in 1..3 {
        cluster.wipe(member);
        cluster.launch(member).await;
    }
    let _pipe = file.release();
    wait_for_data(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_without_a_majority_takes_no_write_and_its_learner_blocks_no_second_attempt() {
    for restarts_learner in [false, true] {
        let file = HeldFile::new().await;
        let mut cluster = file.begin_restore(5).await;
        (2..5).for_each(|member| cluster.kill(member));
        let _pipe = file.release();
        for member in 0..2 {
            wait_for_page(&cluster, member, "/readyz", "serves once 3 members have caught up")
                .await;
            assert!(cluster.endpoint(member).put("last", "too early").await.is_err());
        }

        cluster.wipe(0);
        if restarts_learner {
            cluster.kill(1);
            cluster.launch(1).await;
        }
        [0, 2, 3, 4].into_iter().for_each(|member| cluster.launch_with(member, &[]));
        wait_for_data(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_has_missed_the_end_of_a_restore_serves_in_a_cluster_that_has_shrunk() {
    let file = HeldFile::new().await;
    let mut cluster = file.begin_restore(4).await;
    (1..3).for_each(|member| cluster.kill(member));
    let _pipe = file.release();
    wait_for_page(&cluster, 3, "/readyz", "serves once 3 members have caught up").await;
    cluster.kill(3);
    (1..3).for_each(|member| cluster.launch_with(member, &[]));
    wait_for_readyz(&cluster, 2).await;

    // The cluster shrinks to fewer voters than the attempt has needed, and promotes no other.
    let id = cluster.endpoint(2).status().await.unwrap().header.unwrap().member_id;
    (0..3).for_each(|member| cluster.kill(member));
    (0..2).for_each(|member| cluster.launch_with(member, &["--autopilot-voters=1"]));
    eventually("a removal", async || match cluster.endpoint(0).member_list().await {
        Ok(list) if list.iter().all(|it| it.id != id) => Ok(()),
        _ => Err(cluster.endpoint(0).member_remove(id).await),
    })
    .await;

    cluster.launch_with(3, &["--autopilot-voters=1"]);
    let value = eventually("a read", async || cluster.endpoint(3).get("last").await).await;
    assert_eq!(value.as_deref(), Some("write"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_record_of_the_attempt_is_corrupt_still_ends_it_for_the_others() {
    let file = HeldFile::new().await;
    let mut cluster = file.begin_restore(4).await;
    (1..3).for_each(|member| cluster.kill(member));
    let _pipe = file.release();
    wait_for_page(&cluster, 3, "/readyz", "serves once 3 members have caught up").await;
    cluster.kill(0);
    // A takeover has nothing to record for a file, and only removes this marker.
    fs::remove_file(cluster.data_dir(0).join("member/restoring")).unwrap();
    fs::write(cluster.data_dir(0).join("member/lifecycle"), "damaged").unwrap();
    (0..3).for_each(|member| cluster.launch_with(member, &[]));
    wait_for_data(&cluster).await;
}

/// Regression: a member read the mark of an attempt only at its start, when a member without a log cannot see it yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_without_a_record_of_the_attempt_learns_of_it_from_the_log() {
    let file = HeldFile::new().await;
    let mut cluster = file.begin_restore(4).await;
    (1..4).for_each(|member| cluster.kill(member));
    let _pipe = file.release();
    // The leader lists this learner, and cannot send it the log.
    cluster.launch_with(3, &["--listen-peer-urls=http://127.0.0.1:0"]);
    let files = cluster.data_dir(3).join("member");
    eventually("a join", async || files.join("starts").metadata()).await;
    cluster.kill(3);
    fs::write(files.join("lifecycle"), "damaged").unwrap();

    cluster.launch_with(3, &["--autopilot=false", "--restore-from="]);
    wait_for_page(&cluster, 3, "/readyz", "state restoring").await;
    assert!(cluster.endpoint(3).put("last", "too early").await.is_err());
    (1..3).for_each(|member| cluster.launch_with(member, &[]));
    wait_for_data(&cluster).await;
}

/// Regression: the learner deleted its state and kept its log, so it could not start, and no restore could begin.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_whose_saved_id_is_corrupt_gives_a_lost_attempt_up_entirely() {
    let file = HeldFile::new().await;
    let mut cluster = file.begin_restore(4).await;
    (1..3).for_each(|member| cluster.kill(member));
    let _pipe = file.release();
    let learner = cluster.data_dir(3).join("member");
    wait_for_page(&cluster, 3, "/readyz", "serves once 3 members have caught up").await;
    eventually("a state", async || {
        let mut names =
            learner.join("state").read_dir().unwrap().flatten().map(|it| it.file_name());
        names.find(|name| name.to_string_lossy().starts_with("manifest-")).ok_or("no manifest")
    })
    .await;
    fs::write(learner.join("id"), "damaged").unwrap();
    cluster.wipe(0);
    (0..3).for_each(|member| cluster.launch_with(member, &[]));
    wait_for_data(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_force_or_a_start_without_autopilot_ends_an_attempt_with_the_restored_data() {
    for is_forced in [false, true] {
        let file = HeldFile::new().await;
        let mut cluster = file.begin_restore(3).await;
        (1..3).for_each(|member| cluster.kill(member));
        let _pipe = file.release();
        wait_for_page(&cluster, 0, "/readyz", "serves once 2 members have caught up").await;
        cluster.kill(0);

        let builder = Cluster::of(1).as_processes();
        let mut alone = match is_forced {
            true => builder.autopilot().flags(["--force-new-cluster"]).prepare(),
            false => builder.prepare(),
        };
        fs::create_dir_all(alone.data_dir(0)).unwrap();
        fs::rename(cluster.data_dir(0), alone.data_dir(0)).unwrap();
        alone.restart(0).await;
        wait_for_data(&alone).await;
    }
}

fn witness_records(location: &Path, cluster: u64) -> Vec<String> {
    let names = location.read_dir().unwrap().map(|it| it.unwrap().file_name());
    let names = names.filter_map(|name| name.into_string().ok());
    names.filter(|name| name.starts_with(&format!("witness-{cluster:x}-"))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_retires_the_witness_record_of_the_old_cluster_and_a_copy_does_not() {
    let folder = Folder::new();
    let witness = TempDir::new().unwrap();
    let flag = format!("--witness-url=file://{}", witness.path().display());
    let mut cluster = folder.restoring(2).flags([&flag, "--allow-empty-start"]).start().await;
    let old = cluster_id(&cluster, 0).await;
    folder.save(&cluster).await;
    eventually("a record", async || witness_records(witness.path(), old).pop().ok_or("none")).await;
    (0..2).for_each(|member| cluster.wipe(member));
    let records = witness_records(witness.path(), old);

    let flags = [&flag, "--restore-from", &folder.url()];
    wait_for_data(&Cluster::of(2).as_processes().autopilot().flags(flags).start().await).await;
    assert_eq!(witness_records(witness.path(), old), records);

    (0..2).for_each(|member| cluster.launch_with(member, &[]));
    wait_for_data(&cluster).await;
    assert_eq!(witness_records(witness.path(), old), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_leaves_the_witness_record_of_a_cluster_that_it_has_ignored_and_so_not_watched() {
    let folder = Folder::new();
    let mut lost = folder.processes(1).start().await;
    folder.save(&lost).await;
    lost.kill(0);
    let witness = TempDir::new().unwrap();
    let flag = format!("--witness-url=file://{}", witness.path().display());
    let mut ignored = folder.restoring(2).flags([&flag]).start().await;
    let id = cluster_id(&ignored, 0).await;
    folder.save(&ignored).await;
    eventually("a record", async || witness_records(witness.path(), id).pop().ok_or("none")).await;
    // A running cluster would replace a retired record.
    (0..2).for_each(|member| ignored.kill(member));
    let records = witness_records(witness.path(), id);

    let flags = [flag, format!("--restore-ignore={id:x}")];
    wait_for_data(&folder.restoring(1).flags(flags).start().await).await;
    assert_eq!(witness_records(witness.path(), id), records);
}
