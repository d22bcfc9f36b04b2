//! Members whose data differs from that of the others. They are made by replacing a restored member's data with a
//! backup of another cluster.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_disk::RealDisk;
use kvorum_machine::{BackupCheck, BackupFile, Bootstrap, Checkpoints, MemberSeed};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_server::config::CorruptionChecks;
use kvorum_server::config::InitialCluster;
use kvorum_server::{Builder, CorruptionStats};
use kvorum_tests::{Cluster, Endpoint, eventually, executable};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tonic::Code;

use crate::backup::saved::{restore, save, start, token};
use crate::operators::doctor::finding;
use crate::upgrade::make_leader;

const CHECKS: CorruptionChecks = CorruptionChecks {
    interval: Some(Duration::from_millis(100)),
    compaction_interval: None,
    at_start: false,
};

const AT_COMPACTIONS: CorruptionChecks = CorruptionChecks {
    interval: None,
    compaction_interval: Some(Duration::from_millis(100)),
    at_start: false,
};

const NEVER: CorruptionChecks =
    CorruptionChecks { interval: None, compaction_interval: None, at_start: false };

fn checking(checks: CorruptionChecks) -> impl Fn(Builder) -> Builder + Send + Sync + 'static {
    move |builder| builder.corruption_checks(checks)
}

/// A backup of a cluster with one key that was overwritten a few times.
async fn backup(dir: &TempDir, value: &str) -> PathBuf {
    backup_of_history(dir, &[value; 5]).await
}

/// A backup of a cluster with one key that has had these values.
async fn backup_of_history(dir: &TempDir, values: &[&str]) -> PathBuf {
    let cluster = Cluster::of(1).start().await;
    for value in values {
        cluster.endpoint(0).put("key", *value).await.unwrap();
    }
    let path = dir.path().join(values.concat());
    std::fs::write(&path, save(&cluster.endpoint(0)).await.bytes).unwrap();
    path
}

/// A cluster of three members, one of which has other data.
async fn with_a_bad_member(dir: &TempDir, bad: usize, checks: CorruptionChecks) -> Cluster {
    let (good_backup, bad_backup) = (backup(dir, "good").await, backup(dir, "evil").await);
    let cluster = Cluster::of(3).configure(checking(checks)).prepare();
    restore(&cluster, &good_backup, &[]);
    corrupt(&cluster, bad, &bad_backup);
    cluster
}

/// Replaces the data that a member was restored from with another backup.
fn corrupt(cluster: &Cluster, member: usize, backup: &Path) {
    let (disk, member_dir) = (Arc::new(RealDisk::new()), cluster.data_dir(member).join("member"));
    let restored =
        Checkpoints::find(disk.clone(), &member_dir, Default::default()).unwrap().latest().unwrap();
    let token = token(cluster);
    let seeds = (0..cluster.len()).map(|member| {
        let url = cluster.peer_url(member);
        let name = format!("m{member}");
        let listed = InitialCluster::new([(name.clone(), vec![url.parse().unwrap()])]);
        MemberSeed {
            id: listed.member_ids(&token)[&name],
            name,
            peer_urls: vec![url],
            is_learner: false,
        }
    });
    let new_cluster = Bootstrap {
        membership: restored.membership.unwrap().1,
        members: seeds.collect(),
        bump_revision: 0,
        mark_compacted: false,
    };
    let other = BackupFile::verify(&*disk, backup, BackupCheck::Digest).unwrap();
    other.bootstrap(disk, &member_dir, new_cluster).unwrap();
}

async fn alarms(endpoint: &Endpoint) -> Result<Vec<pb::AlarmMember>, tonic::Status> {
    let request = pb::AlarmRequest::default();
    Ok(endpoint.maintenance().alarm(request).await?.into_inner().alarms)
}

/// Waits until there is exactly one alarm, for this member.
async fn wait_for_alarm(cluster: &Cluster, endpoint: &Endpoint, bad: usize) -> pb::AlarmMember {
    wait_for_alarm_of(endpoint, cluster.server(bad).status().id.0).await
}

async fn wait_for_alarm_of(endpoint: &Endpoint, member_id: u64) -> pb::AlarmMember {
    let expected = pb::AlarmMember { member_id, alarm: pb::AlarmType::Corrupt.into() };
    eventually("the alarm", async || {
        let alarms = alarms(endpoint).await.map_err(|status| status.to_string())?;
        if alarms == [expected] { Ok(()) } else { Err(format!("{alarms:?}, wanted {expected:?}")) }
    })
    .await;
    expected
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_other_data_raises_an_alarm_that_stops_writes() {
    let dir = TempDir::new().unwrap();
    let mut cluster = with_a_bad_member(&dir, 1, CHECKS).await;
    start(&mut cluster).await;
    let endpoint = cluster.endpoint(0);
    let alarm = wait_for_alarm(&cluster, &endpoint, 1).await;
    let refused = endpoint.put("key", "more").await.expect_err("the cluster is corrupt");
    assert_eq!(refused.code(), Code::DataLoss);
    assert_eq!(refused.message(), "etcdserver: corrupt cluster");
    let read = endpoint.get("key").await.unwrap();
    assert_eq!(read.as_deref(), Some("good"));

    // The operator stops the member and disarms the alarm: again, if a comparison from before the stop raises it once more.
    cluster.kill(1);
    eventually("the end of the alarm", async || {
        let request = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Deactivate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        let ended = endpoint.maintenance().alarm(request).await;
        ended.map_err(|status| status.to_string())?;
        endpoint.put("key", "again").await.map_err(|status| status.to_string())?;
        tokio::time::sleep(4 * CHECKS.interval.unwrap()).await;
        let left = alarms(&endpoint).await.map_err(|status| status.to_string())?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_any_flag_a_compaction_shows_the_difference_and_writes_go_on() {
    let dir = TempDir::new().unwrap();
    let mut cluster = with_a_bad_member(&dir, 1, NEVER).await;
    start(&mut cluster).await;
    let endpoint = cluster.endpoint(0);
    endpoint.compact(4).await.unwrap();
    let found = finding(&cluster, 2, "data-differs", async || {}).await;
    assert!(found.member == "m1" && found.evidence.ends_with("at revision 4"), "{found:?}");
    for member in 0..3 {
        let line = format!("\nkvorum_data_differs {}\n", u8::from(member == 1));
        assert!(cluster.server(member).metrics().await.unwrap().contains(&line), "{member}");
    }
    endpoint.put("key", "more").await.unwrap();
    assert_eq!(alarms(&endpoint).await.unwrap(), []);
}

/// The output of `kvorumctl member compare`, and whether it succeeded.
fn compare(cluster: &Cluster) -> (String, bool) {
    let mut command = Command::new(executable().with_file_name("kvorumctl"));
    command.args(["--endpoints", &cluster.client_urls().join(","), "member", "compare"]);
    let compared = tokio::task::block_in_place(|| command.output());
    let compared = compared.expect("kvorumctl is built with the workspace");
    (String::from_utf8(compared.stdout).unwrap(), compared.status.success())
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_compared_when_an_operator_asks() {
    let dir = TempDir::new().unwrap();
    let mut cluster = with_a_bad_member(&dir, 1, NEVER).await;
    start(&mut cluster).await;
    assert_eq!(alarms(&cluster.endpoint(0)).await.unwrap(), []);
    let (said, succeeded) = compare(&cluster);
    assert!(!succeeded && said.matches("state: same").count() == 2, "{said}");
    let bad = cluster.server(1).status().id;
    assert!(said.contains(&format!("{:x}.state: corrupt", bad.0)), "{said}");
    wait_for_alarm(&cluster, &cluster.endpoint(0), 1).await;

    let good = Cluster::of(3).start().await;
    good.endpoint(0).put("key", "value").await.unwrap();
    let (said, succeeded) = compare(&good);
    assert!(succeeded && said.matches("state: same").count() == 3, "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_compared_after_a_compaction() {
    let dir = TempDir::new().unwrap();
    let mut cluster = with_a_bad_member(&dir, 2, AT_COMPACTIONS).await;
    start(&mut cluster).await;
    let endpoint = cluster.endpoint(0);
    tokio::time::sleep(4 * AT_COMPACTIONS.compaction_interval.unwrap()).await;
    assert_eq!(alarms(&endpoint).await.unwrap(), []);
    endpoint.compact(4).await.unwrap();
    wait_for_alarm(&cluster, &endpoint, 2).await;
}

/// Regression test: the check read all data that the compaction had left, and not the compaction's own hash.
#[tokio::test(flavor = "multi_thread")]
async fn a_difference_in_the_history_that_a_compaction_removes_raises_an_alarm() {
    let dir = TempDir::new().unwrap();
    let mut cluster = Cluster::of(3).configure(checking(AT_COMPACTIONS)).prepare();
    restore(&cluster, &backup_of_history(&dir, &["good", "last"]).await, &[]);
    corrupt(&cluster, 2, &backup_of_history(&dir, &["evil", "last"]).await);
    start(&mut cluster).await;
    let endpoint = cluster.endpoint(0);
    endpoint.compact(3).await.unwrap();
    wait_for_alarm(&cluster, &endpoint, 2).await;
}

/// Regression test: without a majority all data was compared instead, and that agreed.
#[tokio::test(flavor = "multi_thread")]
async fn a_difference_in_compacted_history_raises_an_alarm_without_a_majority_too() {
    let dir = TempDir::new().unwrap();
    let flags = ["--compact-hash-check-enabled", "--compact-hash-check-time=100ms"];
    let mut cluster = Cluster::of(2).as_processes().flags(flags).prepare();
    restore(&cluster, &backup_of_history(&dir, &["good", "last"]).await, &[]);
    corrupt(&cluster, 1, &backup_of_history(&dir, &["evil", "last"]).await);
    start(&mut cluster).await;
    let endpoint = cluster.endpoint(0);
    endpoint.compact(3).await.unwrap();
    let unknown_member = 0;
    wait_for_alarm_of(&endpoint, unknown_member).await;
}

/// Regression test: the alarm named no member, because the two hashes that were left had no majority.
#[tokio::test(flavor = "multi_thread")]
async fn the_alarm_names_the_right_member_if_another_has_lost_the_compactions_hash() {
    let dir = TempDir::new().unwrap();
    let is_checking = Arc::new(AtomicBool::new(false));
    let checks_at_start = is_checking.clone();
    let mut cluster = Cluster::of(3)
        .configure(move |builder| {
            let is_checking = checks_at_start.load(Ordering::Relaxed);
            builder.corruption_checks(if is_checking { AT_COMPACTIONS } else { NEVER })
        })
        .prepare();
    restore(&cluster, &backup(&dir, "good").await, &[]);
    corrupt(&cluster, 2, &backup(&dir, "evil").await);
    start(&mut cluster).await;

    // Only member 0 checks, and it leads only after member 1 has lost the compaction's hash.
    is_checking.store(true, Ordering::Relaxed);
    cluster.stop(0).await;
    cluster.restart(0).await;
    is_checking.store(false, Ordering::Relaxed);
    make_leader(&cluster, 2).await;
    cluster.endpoint(1).compact(4).await.unwrap();
    cluster.stop(1).await;
    cluster.restart(1).await;
    make_leader(&cluster, 0).await;
    wait_for_alarm(&cluster, &cluster.endpoint(0), 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_under_load_and_compactions_raise_no_alarm() {
    let often = Some(Duration::from_millis(10));
    let checks = CorruptionChecks { interval: often, compaction_interval: often, at_start: false };
    let cluster = Cluster::of(3).configure(checking(checks)).start().await;
    let endpoint = cluster.endpoint(0);
    let is_enough = Arc::new(AtomicBool::new(false));
    let mut load = JoinSet::new();
    for writer in 0..4 {
        let (endpoint, is_enough) = (cluster.endpoint(writer % 3), is_enough.clone());
        load.spawn(async move {
            for number in 0.. {
                let key = format!("key{}", (number * 7 + writer) % 20);
                endpoint.put(key, number.to_string()).await.unwrap();
                if number >= 200 && is_enough.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
    }
    // The members must have been compared many times by now, or the test would show nothing.
    let mut done = CorruptionStats::default();
    eventually("checks under load", async || {
        let revision = endpoint.put("now", "x").await.unwrap().header.unwrap().revision;
        endpoint.compact(revision - 1).await.unwrap();
        done = stats(&cluster);
        if done.checks >= 20 && done.compaction_checks >= 5 { Ok(()) } else { Err(done) }
    })
    .await;
    is_enough.store(true, Ordering::Relaxed);
    while let Some(ended) = load.join_next().await {
        ended.unwrap();
    }
    cluster.assert_members_agree().await;
    assert_eq!(alarms(&endpoint).await.unwrap(), []);
}

/// The checks that all members have completed as leaders without a finding.
fn stats(cluster: &Cluster) -> CorruptionStats {
    let each = (0..cluster.len()).map(|member| cluster.server(member).corruption_stats());
    each.fold(CorruptionStats::default(), |sum, one| CorruptionStats {
        checks: sum.checks + one.checks,
        compaction_checks: sum.compaction_checks + one.compaction_checks,
    })
}

/// As in etcd, a disarmed alarm comes back if the member still differs.
#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_that_a_compaction_raised_comes_again_as_long_as_members_differ() {
    let dir = TempDir::new().unwrap();
    let mut cluster = with_a_bad_member(&dir, 2, AT_COMPACTIONS).await;
    start(&mut cluster).await;
    let endpoint = cluster.endpoint(0);
    endpoint.compact(4).await.unwrap();
    for _ in 0..2 {
        let alarm = wait_for_alarm(&cluster, &endpoint, 2).await;
        let request = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Deactivate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        let ended = endpoint.maintenance().alarm(request).await.unwrap();
        assert_eq!(ended.into_inner().alarms, [alarm]);
    }
    assert_eq!(stats(&cluster).compaction_checks, 0);
}

/// As in etcd, the leader checks for extra revisions too, because a hash of the common ones does not cover them.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_ahead_raises_an_alarm() {
    let dir = TempDir::new().unwrap();
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("key", "good").await.unwrap();
    let good = dir.path().join("good");
    std::fs::write(&good, save(&endpoint).await.bytes).unwrap();
    endpoint.put("key", "more").await.unwrap();
    let ahead = dir.path().join("ahead");
    std::fs::write(&ahead, save(&endpoint).await.bytes).unwrap();
    drop(cluster);

    let mut cluster = Cluster::of(3).configure(checking(CHECKS)).prepare();
    restore(&cluster, &good, &[]);
    corrupt(&cluster, 1, &ahead);
    start(&mut cluster).await;
    // A leader that is ahead would wait for the others to reach its revision.
    let leader = cluster.leader().await;
    if leader == 1 {
        let to = cluster.id(0).await;
        cluster.endpoint(1).move_leader(to).await.unwrap();
    }
    wait_for_alarm(&cluster, &cluster.endpoint(0), 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_other_data_does_not_start_where_it_is_compared_first() {
    let dir = TempDir::new().unwrap();
    let first = CorruptionChecks { at_start: true, ..CorruptionChecks::default() };
    let mut cluster = with_a_bad_member(&dir, 2, first).await;
    for member in [0, 1] {
        cluster.launch(member).await;
    }
    for member in [0, 1] {
        cluster.wait_ready(member).await;
    }
    let refused = cluster.try_launch(2).await.expect_err("its data is not the others'");
    assert!(refused.to_string().contains("data inconsistency"), "{refused}");
    // Members with the same data start.
    cluster.kill(1);
    cluster.restart(1).await;
}
