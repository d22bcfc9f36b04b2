//! The choice among the clusters in a location: successors, copies, members that are restored late, and `snapshot prune`.

use std::path::Path;

use kvorum_tests::{Cluster, eventually};

use super::Folder;
use crate::backup::saved::{restore, restore_member, token};
use crate::cluster::autopilot::{wait_for_page, wait_for_readyz};

/// Lets a cluster write its name and upload that, and kills it. It is restored with `flags`, or else new. Returns its id.
async fn run(folder: &Folder, name: &str, flags: Option<&[&str]>) -> String {
    let mut cluster = folder.processes(1).prepare();
    if let Some(flags) = flags {
        tokio::task::block_in_place(|| restore(&cluster, Path::new(&folder.url()), flags));
    }
    cluster.restart(0).await;
    let id =
        cluster.endpoint(0).put("owner", name.to_owned()).await.unwrap().header.unwrap().cluster_id;
    cluster.client().save_backup().await.unwrap();
    cluster.kill(0);
    format!("{id:x}")
}

/// Lets a new cluster upload two days ago, and kills it. Returns its id.
async fn run_long_ago(folder: &Folder) -> String {
    let mut old = folder.cluster(1, |_| {}).prepare();
    old.set_wall_clock(0, std::time::SystemTime::now() - 2 * super::DAY);
    old.restart(0).await;
    let id = old.endpoint(0).put("owner", "old").await.unwrap().header.unwrap().cluster_id;
    folder.save(&old).await;
    old.kill(0);
    format!("{id:x}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recorded_successor_is_followed_a_copy_is_not_and_a_prune_leaves_the_successor() {
    let folder = Folder::new();
    let first = run_long_ago(&folder).await;
    let production = run(&folder, "production", Some(&["--as-successor"])).await;
    assert_eq!(folder.owner(&[]).await, "production");
    let copy = run(&folder, "copy", Some(&["--backup-cluster", &first])).await;
    let refusal = folder.refusal(&[]);
    assert!(refusal.contains(&production) && refusal.contains(&copy), "{refusal}");
    assert!(folder.tool("prune", &["--yes"]).unwrap_err().contains("--backup-cluster"));

    let named = ["--backup-cluster", &production];
    let objects = folder.objects("");
    let preview = folder.tool("prune", &named).unwrap();
    let decision = |id: &str| preview.lines().find(|line| line.starts_with(id)).unwrap().to_owned();
    assert!(decision(&first).contains("to remove") && decision(&copy).contains("may still run"));
    assert_eq!(folder.objects(""), objects);
    folder.tool("prune", &[&named[..], &["--yes"]].concat()).unwrap();
    assert_eq!(folder.timeline_count(), 2);
    assert_eq!(folder.owner(&named).await, "production");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_restored_after_the_others_have_uploaded_is_told_how_to_join_them() {
    let folder = Folder::new();
    let old = run(&folder, "old", None).await;
    let mut cluster = folder.processes(3).prepare();
    let url = folder.url();
    let restore_one = |cluster: &Cluster, member, flags: &[&str]| {
        tokio::task::block_in_place(|| restore_member(cluster, member, Path::new(&url), flags));
    };
    for member in 0..2 {
        restore_one(&cluster, member, &["--as-successor"]);
        cluster.launch(member).await;
    }
    eventually("a backup", async || cluster.client_of(0).save_backup().await).await;

    let members: Vec<String> = (0..3).map(|it| format!("m{it}={}", cluster.peer_url(it))).collect();
    let refusal = folder.refusal(&[
        "--as-successor",
        "--name=m2",
        &format!("--initial-cluster={}", members.join(",")),
        &format!("--initial-cluster-token={}", token(&cluster)),
        &format!("--initial-advertise-peer-urls={}", cluster.peer_url(2)),
    ]);
    assert!(refusal.contains(&format!("add --backup-cluster {old}-")), "{refusal}");
    restore_one(&cluster, 2, &["--as-successor", "--backup-cluster", &old]);
    cluster.restart(2).await;
    cluster.endpoint(2).put("owner", "new").await.unwrap();
    folder.save(&cluster).await;
    assert_eq!(folder.owner(&[]).await, "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_automatic_restore_waits_while_the_newest_state_is_too_old() {
    let folder = Folder::new();
    run_long_ago(&folder).await;
    let names = || {
        let entries = walkdir::WalkDir::new(folder.path()).sort_by_file_name().into_iter();
        entries.map(|entry| entry.unwrap().into_path()).collect::<Vec<_>>()
    };
    let before = names();
    let flags = ["--restore-from", &folder.url()];
    let mut cluster = Cluster::of(1).as_processes().autopilot().flags(flags).prepare();
    cluster.launch_with(0, &["--restore-max-age=24h"]);
    wait_for_page(&cluster, 0, "/readyz", "--restore-max-age allows 86400 s").await;
    cluster.kill(0);
    cluster.launch_with(0, &["--restore-max-age=72h"]);
    wait_for_readyz(&cluster, 0).await;
    assert_eq!(cluster.endpoint(0).get("last").await.unwrap().as_deref(), Some("write"));
    assert!(cluster.process(0).log().contains("age_seconds"));
    assert_eq!(names(), before, "it uploads elsewhere, so it is a copy");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_flags_give_the_same_cluster_while_the_old_one_goes_on() {
    let folder = Folder::new();
    let old = folder.cluster(1, |_| {}).start().await;
    folder.save(&old).await;
    let restore = |flags: &[&str]| {
        let dir = tempfile::tempdir().unwrap();
        let command =
            ["snapshot", "restore", &folder.url(), "--data-dir", dir.path().to_str().unwrap()];
        let (code, _, said) = crate::operators::run("kvorum", &[&command, flags].concat(), &[]);
        assert_eq!(code, 0, "{said}");
        let row = |label| said.lines().find_map(|it| it.strip_prefix(label)).unwrap().to_owned();
        [row("  cluster    "), row("  others     restore them with ")]
    };
    let first = restore(&[]);
    old.endpoint(0).grant(1, 3600).await.unwrap();
    old.client().save_backup().await.unwrap();
    folder.save(&old).await;
    assert_eq!(restore(&first[1].split(' ').collect::<Vec<_>>()), first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_that_is_lost_before_its_first_backup_is_restored_from_its_parent() {
    let folder = Folder::new();
    run(&folder, "old", None).await;
    let successor = folder
        .restored(&["--as-successor", "--bump-revision=1000000000", "--mark-compacted"])
        .await;
    let lost = successor.endpoint(0).put("owner", "heir").await.unwrap().header.unwrap();
    let refusal =
        folder.refusal(&["--as-successor", "--bump-revision=1000000001", "--mark-compacted"]);
    assert!(refusal.contains("may have been used"), "{refusal}");
    let cluster = folder.restoring(1).start().await;
    assert!(folder.save(&cluster).await > lost.revision);
    assert_eq!(folder.owner(&[]).await, "old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_as_successor_that_fails_leaves_the_current_timeline_as_it_is() {
    let folder = Folder::new();
    run(&folder, "old", None).await;
    let names = || {
        let top = folder.objects("full")[0].ancestors().nth(2).unwrap().read_dir().unwrap();
        std::collections::BTreeSet::from_iter(top.map(|entry| entry.unwrap().file_name()))
    };
    let before = names();
    let bump = format!("--bump-revision={}", i64::MAX / 2);
    let refusal = folder.refusal(&["--as-successor", &bump, "--mark-compacted"]);
    assert!(refusal.contains("raises revision"), "{refusal}");
    assert_eq!(names(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_automatic_restore_waits_beside_a_copy_and_the_flag_that_it_advises_works() {
    let folder = Folder::new();
    run(&folder, "production", None).await;
    let copy = run(&folder, "copy", Some(&[])).await;
    let mut cluster = folder.restoring(1).prepare();
    cluster.launch(0).await;
    wait_for_page(&cluster, 0, "/readyz", &format!("--restore-ignore {copy}")).await;
    cluster.kill(0);
    cluster.launch_with(0, &["--restore-ignore", &copy]);
    wait_for_readyz(&cluster, 0).await;
    assert_eq!(cluster.endpoint(0).get("owner").await.unwrap().as_deref(), Some("production"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folder_of_a_cluster_does_not_pass_for_an_empty_location() {
    let folder = Folder::new();
    run(&folder, "old", None).await;
    let url = format!("file://{}", folder.objects("full")[0].parent().unwrap().display());
    let mut cluster = Cluster::of(1).as_processes().autopilot().prepare();
    cluster.launch_with(0, &["--restore-from", &url, "--allow-empty-start"]);
    wait_for_page(&cluster, 0, "/readyz", &format!("use {}, with", folder.url())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_restore_of_a_state_reuses_neither_the_id_nor_the_revisions_of_the_first() {
    let folder = Folder::new();
    let old = run(&folder, "old", None).await;
    let flags = ["--as-successor", "--to-revision=2", "--mark-compacted", "--bump-revision=1000"];
    let mut successor = folder.processes(1).prepare();
    tokio::task::block_in_place(|| restore(&successor, Path::new(&folder.url()), &flags));
    successor.restart(0).await;
    folder.save(&successor).await;
    let id = successor.endpoint(0).status().await.unwrap().header.unwrap().cluster_id;
    successor.kill(0);

    let same_member = [
        "--name=m0",
        &format!("--initial-cluster=m0={}", successor.peer_url(0)),
        &format!("--initial-cluster-token={}", token(&successor)),
        &format!("--initial-advertise-peer-urls={}", successor.peer_url(0)),
        &format!("--backup-cluster={id:x}"),
    ];
    let refusal = folder.refusal(&[&flags[..], &same_member].concat());
    assert!(refusal.contains("a new cluster needs a new --initial-cluster-token"), "{refusal}");
    let refusal = folder.refusal(&[&flags[..], &["--backup-cluster", &old]].concat());
    assert!(refusal.contains("has replaced the named one"), "{refusal}");
    assert!(refusal.contains("take --bump-revision 2001"), "{refusal}");
    run(&folder, "second", Some(&[&flags[..3], &["--bump-revision=2001"]].concat())).await;
    assert_eq!(folder.owner(&[]).await, "second");
}
