//! The record of the current timeline: `snapshot list` and `set-current`, flags that stay, clones, reverted disks and forces.

use std::path::Path;
use std::process::Command;

use kvorum_tests::{Cluster, eventually};
use serde_json::Value;

use super::Folder;
use crate::backup::saved::restore;
use crate::cluster::autopilot::{wait_for_page, wait_for_readyz};
use crate::operators::control;

/// Writes the key `owner` through member 0, and waits until the cluster calls that restorable. Returns its timeline.
async fn save_owner(cluster: &Cluster, owner: &str) -> String {
    let endpoint = cluster.endpoint(0);
    let put = eventually("a put", async || endpoint.put("owner", owner.to_owned()).await).await;
    let revision = put.header.unwrap().revision;
    eventually("a restorable revision", async || {
        let status = cluster.client_of(0).backup_status().await.map_err(|it| it.to_string())?;
        match status.restorable_revision >= revision {
            true => Ok(status.folder),
            false => Err(format!("{status:?}")),
        }
    })
    .await
}

fn copy_dir(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-r").args([from, to]).status().unwrap().success());
}

/// Waits until the doctor's findings about timelines are these, each as its severity and its kind.
async fn wait_for_findings(cluster: &Cluster, expected: &[&str]) {
    eventually(&format!("the findings {expected:?}"), async || {
        let said = control(cluster, 0, "doctor").1;
        let heads = said.lines().filter_map(|line| Some(line.split_once(':')?.0));
        let is_about_timelines = |head: &&str| {
            head.ends_with("backup-not-current") || head.ends_with("backup-ambiguous")
        };
        let found: Vec<&str> = heads.filter(is_about_timelines).collect();
        if found == expected && said.contains("backups: ") { Ok(()) } else { Err(said) }
    })
    .await;
}

/// The lines of the tree that `snapshot list` draws, without the ends of the timelines.
fn tree(folder: &Folder) -> Vec<String> {
    let listed = folder.tool("list", &["-w", "table"]).unwrap();
    let lines = listed.lines().skip_while(|line| *line != "Timelines:").skip(1);
    lines.map(|line| line.split(", until").next().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_draws_the_timelines_as_a_tree_and_set_current_settles_an_ambiguity() {
    let folder = Folder::new();
    let mut original = folder.processes(1).start().await;
    let first = save_owner(&original, "first").await;
    original.kill(0);
    let mut copy = folder.processes(1).prepare();
    tokio::task::block_in_place(|| restore(&copy, Path::new(&folder.url()), &[]));
    copy.restart(0).await;
    let second = save_owner(&copy, "second").await;
    assert_eq!(tree(&folder), [format!("* {first}  current"), format!("  `- {second}  ambiguous")]);
    assert!(folder.refusal(&[]).contains("the location is ambiguous"));
    wait_for_findings(&copy, &["WARNING backup-not-current"]).await;

    assert!(folder.tool("set-current", &[]).unwrap_err().contains("needs --backup-cluster"));
    let unknown = folder.tool("set-current", &["--backup-cluster=1"]).unwrap_err();
    assert!(unknown.contains("has no backups here"), "{unknown}");
    let said = folder.tool("set-current", &["--backup-cluster", &second]).unwrap();
    assert!(said.contains(&format!("{first}: ended")), "{said}");
    assert_eq!(tree(&folder), [format!("  {first}  ended"), format!("* `- {second}  current")]);
    let spans: Vec<Value> =
        serde_json::from_str(&folder.tool("list", &["-w", "json"]).unwrap()).unwrap();
    let span = spans.iter().find(|span| span["cluster"] == *second).unwrap();
    assert!(span["timeline"] == "current" && span["restored_from"] == *first, "{span}");
    assert_eq!(folder.owner(&[]).await, "second");
    wait_for_findings(&copy, &[]).await;

    original.restart(0).await;
    save_owner(&original, "first again").await;
    assert_eq!(tree(&folder), [format!("  {first}  ambiguous"), format!("* `- {second}  current")]);
    assert!(folder.refusal(&[]).contains("the location is ambiguous"));
}

/// Regression: the timeline named a parent that had never uploaded, and so lost its relation to the backup.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_is_forced_before_its_first_upload_is_a_child_of_its_backup() {
    let folder = Folder::new();
    let mut original = folder.processes(1).start().await;
    let first = save_owner(&original, "first").await;
    original.kill(0);
    let builder = Cluster::of(2).as_processes().autopilot();
    let mut restored = builder.flags(["--restore-from", &folder.url()]).start().await;
    (0..2).for_each(|member| restored.kill(member));
    let flags = ["--force-new-cluster", "--backup-url", &folder.url(), "--backup-interval=50ms"];
    restored.launch_with(0, &flags);
    wait_for_readyz(&restored, 0).await;
    let second = save_owner(&restored, "second").await;
    assert_eq!(tree(&folder), [format!("* {first}  current"), format!("  `- {second}  ambiguous")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standing_flag_does_not_bring_back_a_state_that_was_rolled_back() {
    // A file in etcd's format names no cluster, so the restored timeline has no parent.
    for format in ["etcd", "kvorum"] {
        let folder = Folder::new();
        let file = folder.0.path().join("file");
        let mut cluster = folder.restoring(1).flags(["--allow-empty-start"]).start().await;
        let save = format!("snapshot save --format {format} {}", file.display());
        assert_eq!(control(&cluster, 0, &save).0, 0);
        let flag = format!("--backup-cluster={}", save_owner(&cluster, "rolled back").await);
        cluster.wipe(0);
        let bump = ["--bump-revision=1000000", "--mark-compacted"];
        tokio::task::block_in_place(|| restore(&cluster, &file, &bump));
        cluster.launch_with(0, &[&flag]);
        let newest = save_owner(&cluster, "newest").await;

        cluster.wipe(0);
        cluster.launch_with(0, &[&flag]);
        wait_for_page(&cluster, 0, "/readyz", "change or remove --backup-cluster").await;
        folder.tool("set-current", &["--backup-cluster", &newest]).unwrap();
        // The flag leads to the current timeline only from an ancestor.
        if format == "etcd" {
            cluster.kill(0);
            cluster.launch(0).await;
        }
        wait_for_readyz(&cluster, 0).await;
        assert_eq!(cluster.endpoint(0).get("owner").await.unwrap().as_deref(), Some("newest"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_clone_has_continued_its_timeline_begins_another() {
    let folder = Folder::new();
    let mut production = folder.processes(1).start().await;
    let first = save_owner(&production, "production").await;
    // The pause makes the copy atomic, and stands for a network in which the clone does not reach its original.
    production.pause(0);
    let mut clone = folder.processes(1).prepare();
    copy_dir(production.data_dir(0), clone.data_dir(0));
    clone.launch(0).await;
    assert_eq!(save_owner(&clone, "staging").await, first, "a clone looks like a restart");
    clone.kill(0);
    production.resume(0);

    let endpoint = production.endpoint(0);
    let put = eventually("a put", async || endpoint.put("order", "paid").await).await;
    let revision = put.header.unwrap().revision;
    let status = eventually("a restorable revision", async || {
        let status = production.client().backup_status().await.unwrap();
        if status.restorable_revision >= revision { Ok(status) } else { Err(status) }
    })
    .await;
    assert_eq!(folder.owner(&["--backup-cluster", &status.folder]).await, "production");
    assert_eq!(folder.owner(&["--backup-cluster", &first]).await, "staging");
    wait_for_findings(&production, &["CRITICAL backup-not-current"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_lacks_writes_of_its_own_backups_is_a_critical_finding() {
    for has_older_disk in [true, false] {
        let folder = Folder::new();
        let older = folder.0.path().join("older");
        let mut cluster = folder.processes(1).start().await;
        save_owner(&cluster, "older").await;
        cluster.stop(0).await;
        copy_dir(cluster.data_dir(0), &older);
        cluster.restart(0).await;
        save_owner(&cluster, "only in the backups").await;
        wait_for_findings(&cluster, &[]).await;

        cluster.wipe(0);
        if has_older_disk {
            copy_dir(&older, cluster.data_dir(0));
        }
        cluster.restart(0).await;
        wait_for_findings(&cluster, &["CRITICAL backup-not-current"]).await;
        let timeline = save_owner(&cluster, "accepted").await;
        let advice = format!("set-current {} --backup-cluster {timeline}", folder.url());
        assert!(control(&cluster, 0, "doctor").1.contains(&advice));
        folder.tool("set-current", &["--backup-cluster", &timeline]).unwrap();
        wait_for_findings(&cluster, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_timeline_does_not_hide_behind_the_recorded_end_of_a_deleted_one() {
    let folder = Folder::new();
    let older = folder.0.path().join("older");
    let mut cluster = folder.processes(1).start().await;
    let first = save_owner(&cluster, "older").await;
    cluster.stop(0).await;
    copy_dir(cluster.data_dir(0), &older);
    cluster.restart(0).await;
    save_owner(&cluster, "first").await;
    let mut revert_disk = async |owner: &str| {
        cluster.wipe(0);
        copy_dir(&older, cluster.data_dir(0));
        cluster.restart(0).await;
        let timeline = save_owner(&cluster, owner).await;
        cluster.kill(0);
        timeline
    };

    let deleted = revert_disk("given up").await;
    folder.tool("set-current", &["--backup-cluster", &first]).unwrap();
    std::fs::remove_dir_all(folder.path().join(&deleted)).unwrap();
    assert_ne!(revert_disk("newest").await, deleted);
    assert!(folder.refusal(&[]).contains("the location is ambiguous"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_disk_does_not_upload_under_the_name_of_its_pruned_timeline() {
    let folder = Folder::new();
    let mut old = folder.processes(1).start().await;
    let pruned = save_owner(&old, "old").await;
    old.stop(0).await;
    let mut successor = folder.processes(1).prepare();
    tokio::task::block_in_place(|| {
        restore(&successor, Path::new(&folder.url()), &["--as-successor"])
    });
    successor.restart(0).await;
    save_owner(&successor, "successor").await;
    successor.kill(0);
    std::fs::remove_dir_all(folder.path().join(&pruned)).unwrap();

    old.restart(0).await;
    let newest = save_owner(&old, "newest").await;
    assert_ne!(newest, pruned);
    old.stop(0).await;
    old.restart(0).await;
    assert_eq!(save_owner(&old, "restarted").await, newest);
    assert!(folder.refusal(&[]).contains("the location is ambiguous"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_member_begins_one_timeline_and_keeps_it_over_a_restart() {
    let folder = Folder::new();
    let mut cluster = folder.processes(3).start().await;
    let first = save_owner(&cluster, "three").await;
    (0..3).for_each(|member| cluster.kill(member));
    cluster.launch_with(0, &["--force-new-cluster"]);
    let forced = save_owner(&cluster, "forced").await;
    cluster.kill(0);
    cluster.restart(0).await;
    assert_eq!(save_owner(&cluster, "restarted").await, forced);
    assert_eq!(tree(&folder), [format!("* {first}  current"), format!("  `- {forced}  ambiguous")]);
    assert_eq!(folder.owner(&["--backup-cluster", &first]).await, "three");
    assert_eq!(folder.owner(&["--backup-cluster", &forced]).await, "restarted");
}
