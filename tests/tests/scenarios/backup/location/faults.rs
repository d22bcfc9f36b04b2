//! Uploads beside a location that fails, a partition, clocks that jump, and a cluster that has gone back.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use kvorum_server::config::BackupOptions;
use kvorum_tests::{Cluster, eventually};

use super::{DAY, Folder, wait_for_metric};
use crate::backup::increments::content;
use crate::backup::saved::restore;

/// While this exists, the folder is away, as a missing mount is.
pub(super) struct Blocked(PathBuf);

impl Folder {
    pub(super) fn block(&self) -> Blocked {
        fs::rename(self.path(), self.path().with_extension("away")).unwrap();
        Blocked(self.path())
    }

    /// Saves a write, and takes the folder away once the uploader has reported that. A full backup can be listed before its
    /// folder is synced. If the folder went away at that moment, the upload would fail, and no chain of backups would begin.
    pub(super) async fn save_and_block(&self, cluster: &Cluster) -> Blocked {
        let revision = self.save(cluster).await;
        wait_for_metric(cluster, "saved_revision", revision as f64).await;
        self.block()
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        fs::rename(self.0.with_extension("away"), &self.0).unwrap();
    }
}

/// Makes history that a compaction frees at once.
async fn churn(cluster: &Cluster) {
    let endpoint = cluster.endpoint(0);
    for _ in 0..3 {
        endpoint.put("large", "x".repeat(100_000)).await.unwrap();
    }
    endpoint
        .compact(endpoint.put("large", "").await.unwrap().header.unwrap().revision)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_outage_leaves_the_chain_whole_and_a_long_one_shows_its_gap() {
    let folder = Folder::new();
    let cluster = folder.cluster(1, |_| {}).start().await;
    let blocked = folder.save_and_block(&cluster).await;
    churn(&cluster).await;
    wait_for_metric(&cluster, "failures_total", 3.0).await;
    drop(blocked);
    let before = folder.save(&cluster).await;
    assert_eq!(folder.spans().len(), 1);

    let folder = Folder::new();
    let cluster = folder.cluster(1, |_| {}).start().await;
    let blocked = folder.save_and_block(&cluster).await;
    churn(&cluster).await;
    // Repeated failures show that no upload from before the outage is still running. Its success would count as progress,
    // and the member would hold the compacted changes for ten more minutes.
    wait_for_metric(&cluster, "failures_total", 3.0).await;
    cluster.advance(Duration::from_secs(3600)).await;
    wait_for_metric(&cluster, "age_seconds", 3600.0).await;
    wait_for_metric(&cluster, "gaps_total", 1.0).await;
    drop(blocked);
    assert_eq!(folder.save(&cluster).await, before);
    assert_eq!(folder.spans().len(), 2);
    assert!(folder.refusal(&["--to-revision=4"]).contains("the last one before it is revision 2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_and_its_successor_make_one_chain_and_then_rest() {
    let folder = Folder::new();
    let mut cluster = folder.cluster(3, |_| {}).start().await;
    folder.save(&cluster).await;
    for round in 1..=2 {
        let endpoint = cluster.endpoint(cluster.wait_leader().await);
        endpoint.grant(round, 3600).await.unwrap();
        endpoint.put_leased("key", "old leader", round).await.unwrap();
        let old = cluster.isolate_leader().await;
        let endpoint = cluster.endpoint(cluster.wait_leader().await);
        eventually("a put", async || {
            endpoint.put_leased("other", format!("after {old}"), round).await
        })
        .await;
        cluster.heal();
    }
    let last = folder.save(&cluster).await;
    assert_eq!(folder.spans().len(), 1);
    let objects = folder.objects("");
    let restored = folder.restored(&[]).await;
    assert_eq!(
        content(&restored.endpoint(0), last).await,
        content(&cluster.endpoint(0), last).await
    );
    let term = |name: &PathBuf| name.to_str().unwrap().rsplit('-').next().map(str::to_owned);
    let newer: Vec<PathBuf> =
        folder.objects("changes").into_iter().filter(|it| !objects.contains(it)).collect();
    assert!(
        newer.iter().all(|it| objects.iter().all(|known| term(known) != term(it))),
        "an idle leader sent {newer:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn old_backups_go_only_when_both_clocks_say_so() {
    let folder = Folder::new();
    let cluster = folder.cluster(1, |options| options.days = 0).start().await;
    folder.save(&cluster).await;
    let first = folder.objects("full");
    for days in 1..=2 {
        cluster.set_wall_clock(0, SystemTime::now() + 10 * days * DAY);
        folder.save(&cluster).await;
        wait_for_metric(&cluster, "fulls_total", f64::from(1 + days)).await;
    }
    for _ in 0..60 {
        folder.save(&cluster).await;
    }
    eventually("a merge", async || folder.objects("merged").pop().ok_or("none")).await;
    assert!(first[0].exists());
    cluster.advance(2 * DAY).await;
    eventually(
        "the first backup to go",
        async || if first[0].exists() { Err("it exists") } else { Ok(()) },
    )
    .await;
    folder.tool("drill", &[]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_an_older_copy_of_its_disk_overwrites_nothing() {
    let (folder, mut options) = (Folder::new(), BackupOptions::default());
    (options.url, options.interval) = (Some(folder.url()), Duration::from_millis(50));
    let mut cluster =
        Cluster::of(1).configure(move |member| member.backup(options.clone())).start().await;
    let (dir, copy) = (cluster.data_dir(0).to_owned(), folder.0.path().join("copy"));
    cluster.stop(0).await;
    assert!(Command::new("cp").arg("-r").args([&dir, &copy]).status().unwrap().success());
    cluster.restart(0).await;
    for _ in 0..5 {
        cluster.endpoint(0).put("key", "forgotten").await.unwrap();
    }
    let forgotten = folder.save(&cluster).await;
    cluster.stop(0).await;
    fs::remove_dir_all(&dir).and_then(|()| fs::rename(&copy, &dir)).unwrap();
    cluster.restart(0).await;
    folder.save(&cluster).await;
    assert!(
        matches!(folder.spans()[..], [[_, 2], [_, to]] | [[_, to], [_, 2]] if to == forgotten),
        "{:?}",
        folder.spans()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_disk_and_its_original_keep_their_histories_apart() {
    let folder = Folder::new();
    let flags = ["--backup-url", &folder.url(), "--backup-interval=50ms"];
    let mut cluster = Cluster::of(1).as_processes().flags(flags).start().await;
    folder.save(&cluster).await;
    cluster.stop(0).await;
    let dir = cluster.data_dir(0).to_owned();
    let [other, spare] = ["other", "spare"].map(|name| folder.0.path().join(name));
    assert!(Command::new("cp").arg("-r").args([&dir, &other]).status().unwrap().success());
    let mut folders = Vec::new();
    // The original comes back with more entries than the copy has.
    for (owner, put_count) in [("original", 20), ("copy", 2), ("original", 1)] {
        cluster.restart(0).await;
        for at in 0..put_count {
            cluster.endpoint(0).put(format!("{owner}/{at}"), "").await.unwrap();
        }
        cluster.client().save_backup().await.unwrap();
        folders.push(cluster.client().backup_status().await.unwrap().folder);
        cluster.stop(0).await;
        for (from, to) in [(&dir, &spare), (&other, &dir), (&spare, &other)] {
            fs::rename(from, to).unwrap();
        }
    }
    assert!(folders[0] != folders[1] && folders[0] == folders[2], "{folders:?}");
    assert!(folder.refusal(&[]).contains("--backup-cluster"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backup_that_has_lost_its_end_is_replaced() {
    let folder = Folder::new();
    let cluster = folder.cluster(1, |_| {}).start().await;
    folder.save(&cluster).await;
    fs::File::options().write(true).open(&folder.objects("full")[0]).unwrap().set_len(100).unwrap();
    folder.save(&cluster).await;
    wait_for_metric(&cluster, "gaps_total", 1.0).await;
    assert_eq!(
        folder.restored(&[]).await.endpoint(0).get("last").await.unwrap().as_deref(),
        Some("write")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_beside_an_idle_original_is_not_taken_for_its_successor() {
    let folder = Folder::new();
    let original = folder.cluster(1, |_| {}).start().await;
    folder.save(&original).await;
    let mut copy = Cluster::of(1)
        .as_processes()
        .flags(["--backup-url", &folder.url(), "--backup-interval=50ms"])
        .prepare();
    tokio::task::block_in_place(|| restore(&copy, Path::new(&folder.url()), &[]));
    copy.restart(0).await;
    copy.endpoint(0).put("staging", "junk").await.unwrap();
    folder.save(&copy).await;
    assert!(folder.refusal(&[]).contains("--backup-cluster"));
    let named = format!("--backup-cluster={}", original.server(0).status().cluster);
    assert_eq!(folder.restored(&[&named]).await.endpoint(0).get("staging").await.unwrap(), None);
}
