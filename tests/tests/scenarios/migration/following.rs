//! A member that follows a running cluster and takes over from it. The source is a kvorum, which speaks etcd's protocol;
//! `tests/etcd/compat/take-overs` does the same with etcds under load.

use std::fs;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use kvorum_client::WatchOptions;
use kvorum_client::admin::{MeasureRequest, Quota};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::errors::EtcdError;
use kvorum_tests::{Cluster, Endpoint, Port, eventually};

use super::follower::Follower;
use crate::tls::member::logged;

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

pub(super) fn is_refused<T: std::fmt::Debug>(result: Result<T, tonic::Status>) -> bool {
    let error = result.expect_err("the cluster takes no writes");
    EtcdError::from_message(error.message()) == Some(EtcdError::Corrupt)
}

fn put(key: &str, value: &str) -> pb::RequestOp {
    let put = pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..pb::PutRequest::default()
    };
    pb::RequestOp { request: Some(Request::RequestPut(put)) }
}

fn delete(key: &str, range_end: &str) -> pb::RequestOp {
    let delete = pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        range_end: range_end.to_owned().into(),
        ..pb::DeleteRangeRequest::default()
    };
    pb::RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

fn txn(success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest { success, ..pb::TxnRequest::default() }
}

/// Writes revisions of every kind: several changes, a key that is put and deleted at once, many deletions, leases.
pub(super) async fn write_everything(source: &Endpoint, round: i64) {
    let key = |name: &str| format!("{name}{round}");
    source.txn(txn(vec![put(&key("a"), "1"), put(&key("b"), "1")])).await.unwrap();
    source.put(key("a"), "2").await.unwrap();
    source.txn(txn(vec![delete(&key("a"), ""), put(&key("c"), "1")])).await.unwrap();
    let nested =
        |operation| pb::RequestOp { request: Some(Request::RequestTxn(txn(vec![operation]))) };
    let twice = vec![nested(put(&key("d"), "1")), nested(delete(&key("d"), ""))];
    source.txn(txn(twice)).await.unwrap();
    for first in (0..1500).step_by(100) {
        let puts = (first..first + 100).map(|number| put(&key(&format!("many/{number:04}/")), "x"));
        source.txn(txn(puts.collect())).await.unwrap();
    }
    // More deletions than a transaction may list, and too few to be joined.
    source.txn(txn(vec![delete("many/0100", "many/0400")])).await.unwrap();
    // One key in the middle stays.
    source.delete(key("many/0700/")).await.unwrap();
    source.put(format!("many/0700/{round}/stays"), "x").await.unwrap();
    let (first, last) = (delete("many/", "many/0700/"), delete("many/0701", "many0"));
    source.txn(txn(vec![first, last])).await.unwrap();
    for (id, key) in [(round * 10 + 1, key("leased")), (round * 10 + 2, key("ended"))] {
        source.grant(id, 500 + round).await.unwrap();
        source.put_leased(key, "1", id).await.unwrap();
    }
    source.revoke(round * 10 + 2).await.unwrap();
    source.grant(round * 10 + 3, 700).await.unwrap();
}

pub(super) async fn hash(endpoint: &Endpoint) -> (i64, i64, u32) {
    let found = endpoint.hash_kv(0).await.unwrap();
    (found.hash_revision, found.compact_revision, found.hash)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_takes_over_from_a_running_cluster_with_equal_revisions() {
    let mut cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    write_everything(&source, 1).await;
    // More than what is compared at a time.
    for number in 0..3 {
        source.put(format!("large/{number}"), "x".repeat(1 << 20)).await.unwrap();
    }
    let mut new = Follower::of(&source);
    new.start();
    new.wait_until_ready().await;
    write_everything(&source, 2).await;
    new.kill();
    write_everything(&source, 3).await;
    source.compact(30).await.unwrap();
    new.start();
    new.wait_until_ready().await;

    let taken = new.ask("take-over");
    assert!(taken.status.success(), "{taken:?}");
    assert!(text(&taken.stdout).contains("nobody accepted writes for"), "{taken:?}");
    assert_eq!(hash(&new.endpoint).await, hash(&source).await);
    let mut leases = new.endpoint.leases().await.unwrap();
    leases.sort_unstable();
    assert_eq!(leases, [11, 13, 21, 23, 31, 33]);
    let lease = new.endpoint.time_to_live(31).await.unwrap();
    assert_eq!((lease.granted_ttl, &lease.keys[..]), (503, &["leased3".into()][..]));
    assert!(lease.ttl > 450, "{lease:?}");

    // The old cluster takes no writes, also after a restart.
    assert!(is_refused(source.put("late", "1").await));
    cluster.kill(0);
    cluster.restart(0).await;
    assert!(is_refused(cluster.endpoint(0).put("late", "1").await));
    let last = hash(&cluster.endpoint(0)).await.0;
    let written = new.endpoint.put("after", "1").await.unwrap();
    assert_eq!(written.header.unwrap().revision, last + 1);

    // The command may be repeated, as a supervisor does.
    new.kill();
    new.start();
    eventually("it serves again", async || new.endpoint.get("after").await).await;
    new.endpoint.put("after", "2").await.unwrap();
    assert!(!new.ask("take-over").status.success(), "it follows nobody");
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_and_sums_are_refused_until_the_take_over() {
    let cluster = Cluster::of(1).start().await;
    let new = Follower::started(&cluster.endpoint(0)).await;
    let client = new.client();
    let quota = Quota { prefix: "/a/".into(), key_count_max: Some(1), ..Quota::default() };
    let call_all = async || {
        [
            client.measure(MeasureRequest::default()).await.map(drop),
            client.count_leases(Default::default()).await.map(drop),
            client.set_quota(quota.clone()).await.map(drop),
            client.delete_quota("/a/").await,
        ]
    };
    for result in call_all().await {
        let error = result.expect_err("the member follows").to_string();
        assert!(error.contains("not served during a live migration"), "{error}");
    }

    let taken = new.ask("take-over");
    assert!(taken.status.success(), "{taken:?}");
    for result in call_all().await {
        result.expect("the migration is over");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lacks_compacted_changes_starts_again_from_another_backup() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    source.put("a", "1").await.unwrap();
    let mut new = Follower::of(&source);
    new.start();
    new.wait_until_ready().await;
    new.kill();
    for value in 2..10 {
        source.put("a", value.to_string()).await.unwrap();
    }
    source.compact(9).await.unwrap();
    new.start();
    new.wait_until_ready().await;
    assert!(new.ask("take-over --force").status.success());
    assert_eq!(hash(&new.endpoint).await, hash(&source).await);
}

/// Regression: a client that stayed at the etcd read old data after the take-over, and its watch got no events.
#[tokio::test(flavor = "multi_thread")]
async fn a_take_over_is_refused_while_the_source_has_clients() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let new = Follower::started(&source).await;
    let mut watch = cluster.client().watch("a", WatchOptions::new());
    watch.created().await.unwrap();
    let refused = text(&new.ask("take-over").stderr);
    assert!(
        refused.contains("clients still use the etcd") && refused.contains("watchers: 2"),
        "{refused}"
    );
    source.put("a", "1").await.expect("the source takes writes as before");
    assert_eq!(new.endpoint.get("a").await.unwrap().as_deref(), Some("1"));

    assert!(new.ask("take-over --force").status.success());
    assert!(is_refused(source.put("late", "1").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_that_stops_the_source_runs_in_the_pause_and_its_failure_is_told() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let new = Follower::started(&source).await;
    let [begun, end] = ["begun", "end"].map(|name| new.dir.path().join(name));
    let stop = format!(
        "touch {}; until [ -e {} ]; do sleep 0.01; done; exit 7",
        begun.display(),
        end.display()
    );
    let mut taking_over = new.command("take-over");
    let taking_over =
        taking_over.args(["--stop-etcd", &stop]).stderr(Stdio::piped()).spawn().unwrap();
    eventually("the command runs", async || fs::metadata(&begun)).await;
    assert!(is_refused(source.put("late", "1").await));
    let writer = new.endpoint.clone();
    let waiting = tokio::spawn(async move { writer.put("waited", "1").await });
    fs::write(&end, "").unwrap();
    waiting.await.unwrap().expect("a write waits through the pause");
    let ended = taking_over.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(3), "{ended:?}");
    assert!(text(&ended.stderr).contains("has taken over, but"), "{ended:?}");
    assert_eq!(source.get("waited").await.unwrap(), None);
}

/// Regression: Ctrl-C ended the command, and the take-over went on unseen.
#[tokio::test(flavor = "multi_thread")]
async fn a_take_over_whose_command_is_gone_before_the_pause_is_aborted() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let new = Follower::started(&source).await;
    let process = new.process.as_ref().unwrap();
    process.pause();
    let mut command = UnixStream::connect(new.data_dir().join("migrate.sock")).unwrap();
    command.write_all(b"take-over\n").unwrap();
    drop(command);
    process.resume();
    logged(process, &["the command was ended before the pause"]).await;
    source.put("a", "1").await.expect("the source is not fenced");
}

/// Regression: an etcd has no hash at the revision of its compaction, so the take-over was refused.
#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_source_that_is_compacted_at_its_newest_revision_is_taken_over() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    source.put("a", "1").await.unwrap();
    source.put("b", "1").await.unwrap();
    source.compact(source.delete("b").await.unwrap().header.unwrap().revision).await.unwrap();
    let new = Follower::started(&source).await;
    let taken = new.ask("take-over --force");
    assert!(taken.status.success(), "{taken:?}");
    assert_eq!(new.endpoint.put("c", "1").await.unwrap().header.unwrap().revision, 5);
}

/// Nobody could end the alarm of the quota: `alarm disarm` lets clients write as well, so that the new member was lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_with_too_small_a_quota_goes_on_with_a_larger_one() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    source.put("a", "x".repeat(2000)).await.unwrap();
    let mut new = Follower::of(&source);
    new.arguments.extend(["--quota-backend-bytes", "1000"].map(str::to_owned));
    new.start();
    eventually("the new member ends", async || {
        source.put("a", "x".repeat(2000)).await.unwrap();
        let log = new.process.as_ref().unwrap().log();
        if log.contains("with a larger --quota-backend-bytes") { Ok(()) } else { Err(log) }
    })
    .await;
    new.kill();

    *new.arguments.last_mut().unwrap() = "1000000000".to_owned();
    new.start();
    new.wait_until_ready().await;
    let taken = new.ask("take-over --force");
    assert!(taken.status.success(), "{taken:?}");
    new.endpoint.put("after", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_stops_the_new_member_is_found_before_the_backup() {
    let cluster = Cluster::of(1).start().await;
    let new = Follower::of(&cluster.endpoint(0));
    let data_dir = new.dir.path().join("data");

    let said = text(&new.ask("status").stderr);
    assert!(said.contains("start `kvorum migrate --from URL"), "{said}");

    let taken = new.ports[1].listen();
    let said = new.fail();
    assert!(said.contains(&format!("cannot listen on {}", new.ports[1].url())), "{said}");
    assert!(!data_dir.exists(), "no backup was made");
    drop(taken);

    // As another `kvorum migrate` does while it receives a backup.
    fs::create_dir(&data_dir).unwrap();
    let lock = fs::File::create(data_dir.join("LOCK")).unwrap();
    lock.lock().unwrap();
    let said = new.fail();
    assert!(said.contains("is locked: another process"), "{said}");
    let said = text(&new.ask("status").stderr);
    assert!(said.contains("still being received"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_follows_only_the_cluster_that_it_was_made_for() {
    let cluster = Cluster::of(1).start().await;
    let source = cluster.endpoint(0);
    let mut new = Follower::of(&source);
    new.start();
    new.wait_until_ready().await;
    new.kill();
    let data_dir = new.dir.path().join("data");
    // An earlier run was killed before it had deleted these.
    fs::write(data_dir.join("etcd-backup.db"), "x").unwrap();
    fs::create_dir_all(data_dir.join("member.deleted/wal")).unwrap();
    // The autopilot has set this aside.
    fs::create_dir_all(data_dir.join("member.old/wal")).unwrap();
    new.start();
    new.wait_until_ready().await;
    assert!(!data_dir.join("etcd-backup.db").exists() && !data_dir.join("member.deleted").exists());
    assert!(data_dir.join("member.old/wal").exists());
    new.kill();

    let other = Cluster::of(1).start().await;
    let url = other.endpoint(0).url().to_owned();
    let from = std::mem::replace(&mut new.arguments[2], url);
    assert!(new.fail().contains("this member follows"), "{}", new.fail());
    new.arguments[2] = from;

    // Nothing tells a kvorum that never followed an etcd from one that has taken over, but this file.
    fs::remove_file(data_dir.join("followed-etcd")).unwrap();
    assert!(new.fail().contains("a kvorum that follows no etcd"), "{}", new.fail());
}

#[tokio::test]
async fn a_source_that_does_not_answer_is_named_with_the_reason() {
    // Nobody listens on a port that is only reserved.
    let port = Port::reserve();
    let said = Follower::of(&Endpoint::new(&port.url())).fail();
    assert!(said.contains(&port.url()) && said.contains("Connection refused"), "{said}");
}
