//! A cluster that was restored from a copy, follows the kvorum and takes over from it. It is a kvorum, which speaks etcd's
//! protocol; `tests/etcd/compat/take-overs` does the same with etcds under load.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_client::WatchOptions;
use kvorum_client::admin::Quota;
use kvorum_proto::api::etcdserverpb::{AlarmMember, AlarmType};
use kvorum_tests::{Cluster, Endpoint, eventually, executable};
use tempfile::TempDir;
use tokio::task::{JoinSet, spawn_blocking};

use super::create;
use super::follower::Follower;
use super::following::{hash, is_refused, text, write_everything};
use crate::operators::control;
use crate::tls::member::logged;

/// Runs `kvorum migrate back` to a URL or a file.
fn back(source: &Endpoint, to: &str, flag: &str) -> Output {
    let mut command = Command::new(executable());
    command.args(["migrate", "back", "--from", source.url(), "--to", to, flag]).output().unwrap()
}

/// Starts a cluster from a file.
async fn restore(file: &Path) -> Cluster {
    let mut cluster = Cluster::of(1).prepare();
    assert!(create(&cluster, &["snapshot", "restore", &file.display().to_string()]));
    cluster.launch(0).await;
    cluster
}

/// A process that has taken over from a cluster in which a user has come and gone, as after an earlier way back.
async fn taken_over() -> Follower {
    let old = Cluster::of(1).start().await;
    old.client().user_add("root", "gone").await.unwrap();
    old.client().user_delete("root").await.unwrap();
    let new = Follower::started(&old.endpoint(0)).await;
    assert!(new.ask("take-over --force").status.success());
    new
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_handed_over_passes_everything_on_also_after_a_restart() {
    let mut kvorum = taken_over().await;
    let (source, file) = (kvorum.endpoint.clone(), kvorum.dir.path().join("copy.db"));
    source.grant(7, 500).await.unwrap();
    assert!(back(&source, &file.display().to_string(), "--follow").status.success());
    let copy = restore(&file).await;
    let target = copy.endpoint(0);
    // Regression: the user that was gone counted, so the copy had no guard.
    target.put("early", "1").await.expect_err("clients cannot write before the take-over");
    let mut watch = kvorum.client().watch("a", WatchOptions::new());
    watch.created().await.unwrap();

    let taken = back(&source, target.url(), "--yes");
    assert!(text(&taken.stdout).contains("passes all requests on"), "{taken:?}");
    assert!(copy.client().user_list().await.unwrap().users.is_empty());
    for value in ["1", "2"] {
        target.put("a", value).await.unwrap();
        assert_eq!(source.get("a").await.unwrap().as_deref(), Some(value));
        assert_eq!(
            watch.next().await.unwrap().unwrap().events[0].kv.as_ref().unwrap().value,
            value
        );
        source.put_leased("b", value, 7).await.unwrap();
        assert_eq!(target.get("b").await.unwrap().as_deref(), Some(value));
        kvorum.kill();
        kvorum.start();
        kvorum.wait_until_ready().await;
        eventually("the test's connection", async || source.status().await).await;
    }
    assert!(text(&back(&source, target.url(), "--yes").stdout).contains("already"));

    // It follows as any other, so it can take over again.
    assert!(kvorum.ask("take-over --force").status.success());
    assert!(is_refused(target.put("late", "1").await));
    source.put("again", "1").await.unwrap();
    eventually("the order is deleted", async || {
        match kvorum.data_dir().join("upstream").exists() {
            true => Err(()),
            false => Ok(()),
        }
    })
    .await;
}

/// Some writes are on their way to the log when the pause begins. Its alarm refuses them, and they must be routed again.
#[tokio::test(flavor = "multi_thread")]
async fn no_write_fails_during_a_hand_over() {
    let kvorum = taken_over().await;
    let source = kvorum.endpoint.clone();
    let file = kvorum.dir.path().join("copy.db");
    assert!(back(&source, &file.display().to_string(), "--follow").status.success());
    let copy = restore(&file).await;
    let is_done = Arc::new(AtomicBool::new(false));
    let mut writers = JoinSet::new();
    for _ in 0..16 {
        let source = source.clone();
        let is_done = is_done.clone();
        writers.spawn(async move {
            // Such a delete passes the log but makes no revision, so the copy keeps up with any number of them.
            while !is_done.load(Ordering::Relaxed) {
                source.delete("missing").await.expect("a write waits for its side");
            }
        });
    }

    let target = copy.endpoint(0).url().to_owned();
    let taken = spawn_blocking(move || back(&source, &target, "--yes")).await.unwrap();
    is_done.store(true, Ordering::Relaxed);
    assert!(text(&taken.stdout).contains("passes all requests on"), "{taken:?}");
    writers.join_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_ends_a_pause_whose_command_is_gone_and_no_write_fails() {
    let mut kvorum = taken_over().await;
    let paused = AlarmMember {
        member_id: u64::from_be_bytes(*b"\0\0kvwait"),
        alarm: AlarmType::Corrupt.into(),
    };
    kvorum.client().alarm_raise(paused).await.unwrap();
    kvorum.kill();
    kvorum.start();
    let client = kvorum.client();
    eventually("a read during the pause", async || client.get("a").await).await;
    client.put("a", "1").await.expect("a write waits");
    assert_eq!(client.alarm_list().await.unwrap().alarms, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_with_other_users_does_not_take_over() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("copy.db");
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    cluster.client().user_add("ada", "old").await.unwrap();
    assert!(back(&source, &file.display().to_string(), "--follow").status.success());
    let copy = restore(&file).await;
    cluster.client().user_change_password("ada", "new").await.unwrap();
    let refused = back(&source, copy.endpoint(0).url(), "--yes");
    assert!(text(&refused.stderr).contains("users or roles"), "{refused:?}");
    source.put("a", "1").await.unwrap();
}

/// Regression: the command enabled authentication there, and so locked everybody out.
#[tokio::test(flavor = "multi_thread")]
async fn neither_the_kvorum_itself_nor_the_cluster_that_it_came_from_is_changed() {
    let cluster = Cluster::of(1).start().await;
    let old = cluster.endpoint(0);
    let kvorum = Follower::started(&old).await;
    assert!(kvorum.ask("take-over --force").status.success());
    for (target, reason) in [(&kvorum.endpoint, "the same cluster"), (&old, "refuses writes")] {
        let refused = back(&kvorum.endpoint, target.url(), "--yes");
        assert!(text(&refused.stderr).contains(reason), "{refused:?}");
        target.get("a").await.expect("its clients are not locked out");
    }
}

/// An embedded member passes nothing on, so it is fenced.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_follows_and_takes_over_with_equal_revisions() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("copy.db");
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    write_everything(&source, 1).await;
    let saved = back(&source, &file.display().to_string(), "--follow");
    assert!(saved.status.success(), "{saved:?}");
    let copy = restore(&file).await;
    let target = copy.endpoint(0);
    write_everything(&source, 2).await;
    for number in 0..200 {
        source.put(format!("key{}", number % 7), number.to_string()).await.unwrap();
    }
    target.put("early", "1").await.expect_err("clients cannot write before the take-over");

    let taken = back(&source, target.url(), "--yes");
    assert!(text(&taken.stdout).contains("nobody accepted writes for"), "{taken:?}");
    assert_eq!(hash(&target).await, hash(&source).await);
    assert!(is_refused(source.put("late", "1").await));

    // Whoever runs it again neither locks the clients out nor lets the old cluster accept writes.
    target.put("after", "1").await.unwrap();
    let again = back(&source, target.url(), "--yes");
    assert!(again.status.success() && text(&again.stdout).contains("already"), "{again:?}");
    target.put("after", "2").await.unwrap();
    assert!(is_refused(source.put("late", "1").await));

    let refused = back(&source, &dir.path().join("other.db").display().to_string(), "--follow");
    assert!(text(&refused.stderr).contains("accepts no writes"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unrelated_cluster_is_left_alone() {
    let (cluster, other) = (Cluster::of(1).start().await, Cluster::of(1).start().await);
    let (source, other) = (cluster.endpoint(0), other.endpoint(0));
    for value in ["1", "2"] {
        source.put("a", value).await.unwrap();
    }
    other.put("b", "1").await.unwrap();
    let refused = back(&source, other.url(), "--yes");
    assert!(text(&refused.stderr).contains("holds other data"), "{refused:?}");
    other.put("b", "2").await.expect("its clients are not locked out");
    source.put("a", "3").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_and_the_member_warn_that_etcds_format_drops_quotas() {
    let dir = TempDir::new().unwrap();
    let mut cluster = Cluster::of(1).as_processes().start().await;
    let quota = Quota { prefix: "/a/".into(), key_count_max: Some(1), ..Quota::default() };
    eventually("the quota", async || cluster.client().set_quota(quota.clone()).await).await;
    let file = dir.path().join("copy.db").display().to_string();
    let saved = back(&cluster.endpoint(0), &file, "--follow");
    assert!(text(&saved.stderr).contains("that of \"/a/\" is dropped"), "{saved:?}");
    logged(cluster.process(0), &["etcd's format has no quotas", "quota_count=1"]).await;
    let said = control(&cluster, 0, &format!("snapshot save --format etcd {file}"));
    assert!(said.0 == 0 && said.2.contains("etcd's format has no quotas"), "{said:?}");
}
