//! Quota, alarms, defragmentation, automatic compaction, and downgrades.

use std::io;
use std::time::Duration;

use kvorum_disk::{Disk, OpenMode};
use kvorum_proto::admin::DefragmentationRequest;
use kvorum_proto::admin::data_client::DataClient;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::downgrade_request::DowngradeAction;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_server::config::AutoCompaction;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::{Code, Status};

use crate::gateway::http::{authority, send};

const QUOTA_BYTES: u64 = 1 << 20;
const NO_SPACE: (Code, &str) =
    (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");

fn code_and_message(status: &Status) -> (Code, &str) {
    (status.code(), status.message())
}

async fn alarm(
    endpoint: &Endpoint,
    action: AlarmAction,
    alarm: pb::AlarmType,
    member_id: u64,
) -> Vec<pb::AlarmMember> {
    let request = pb::AlarmRequest { action: action.into(), member_id, alarm: alarm.into() };
    endpoint.maintenance().alarm(request).await.expect("an answer").into_inner().alarms
}

async fn alarms(endpoint: &Endpoint) -> Vec<pb::AlarmMember> {
    alarm(endpoint, AlarmAction::Get, pb::AlarmType::None, 0).await
}

/// Puts until the quota is reached. Returns the number of keys.
async fn fill(endpoint: &Endpoint) -> usize {
    let value = "v".repeat(64 << 10);
    for number in 0..40 {
        if let Err(status) = endpoint.put(format!("big/{number:02}"), value.clone()).await {
            assert_eq!(code_and_message(&status), NO_SPACE);
            return number;
        }
    }
    panic!("the quota is never reached");
}

fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

async fn delete_all_and_compact(endpoint: &Endpoint) {
    let delete = pb::DeleteRangeRequest {
        key: "big/".into(),
        range_end: "big0".into(),
        ..Default::default()
    };
    let request = pb::TxnRequest {
        success: vec![operation(Request::RequestDeleteRange(delete))],
        ..Default::default()
    };
    let deleted = endpoint.txn(request).await.expect("what only deletes is taken");
    endpoint.compact(deleted.header.unwrap().revision).await.expect("a compaction");
}

/// Regression test: a follower that had just caught up raised the alarm, and so stopped the writes of a cluster that had space.
#[tokio::test(flavor = "multi_thread")]
async fn history_that_is_compacted_but_not_swept_yet_does_not_count_against_the_quota() {
    let an_hour = Duration::from_secs(3600);
    let cluster = Cluster::of(1)
        .configure(move |b| b.quota_backend_bytes(Some(QUOTA_BYTES)).compaction_steps(1, an_hour));
    let cluster = cluster.start().await;
    let endpoint = cluster.endpoint(0);
    let value = "v".repeat(QUOTA_BYTES as usize / 4);
    for _ in 0..8 {
        let revision = endpoint.put("key", value.clone()).await.unwrap().header.unwrap().revision;
        endpoint.compact(revision).await.unwrap();
    }
    let in_use_bytes = endpoint.status().await.unwrap().db_size_in_use;
    assert!(in_use_bytes > QUOTA_BYTES as i64, "the sweep has not stalled: {in_use_bytes} bytes");
    assert_eq!(alarms(&endpoint).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_quota_puts_are_refused_everywhere_until_the_alarm_is_ended() {
    let cluster = Cluster::of(3).configure(|b| b.quota_backend_bytes(Some(QUOTA_BYTES)));
    let cluster = cluster.start().await;
    let (first, other) = (cluster.endpoint(0), cluster.endpoint(1));
    let keys = fill(&first).await;
    assert!((8..=16).contains(&keys), "{keys} keys");
    let (raised, own) = (alarms(&first).await, cluster.id(0).await);
    assert!(raised.iter().any(|alarm| alarm.member_id == own), "who is refused sees why");
    eventually("the alarm on the others", async || match other.put("small", "1").await {
        Err(status) if code_and_message(&status) == NO_SPACE => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    let raised = alarms(&other).await;
    assert!(raised.iter().all(|a| a.alarm == pb::AlarmType::Nospace as i32), "{raised:?}");
    assert_eq!(code_and_message(&other.grant(0, 10).await.unwrap_err()), NO_SPACE);
    let put =
        operation(Request::RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() }));
    let txn = pb::TxnRequest { failure: vec![put], ..Default::default() };
    assert_eq!(code_and_message(&other.txn(txn.clone()).await.unwrap_err()), NO_SPACE);
    let nested = operation(Request::RequestTxn(txn));
    let nesting = pb::TxnRequest { success: vec![nested], ..Default::default() };
    assert_eq!(code_and_message(&other.txn(nesting).await.unwrap_err()), NO_SPACE);
    assert!(other.get("big/00").await.unwrap().is_some(), "reads go on");
    let status = other.status().await.unwrap();
    let named = format!("memberID:{} alarm:NOSPACE", raised[0].member_id);
    assert!(status.errors.contains(&named), "{:?}", status.errors);
    assert_eq!(status.db_size_quota, i64::try_from(QUOTA_BYTES).unwrap());

    delete_all_and_compact(&other).await;
    eventually("all members to have room", async || {
        for number in 0..3 {
            let status = cluster.endpoint(number).status().await?;
            if status.db_size_in_use > 200_000 {
                return Err(Status::unavailable(format!("{} bytes", status.db_size_in_use)));
            }
        }
        Ok(())
    })
    .await;
    // As in etcd, free space alone does not disarm the alarm.
    assert_eq!(code_and_message(&other.put("small", "1").await.unwrap_err()), NO_SPACE);
    for raised in alarms(&first).await {
        let kind = pb::AlarmType::Nospace;
        let ended = alarm(&first, AlarmAction::Deactivate, kind, raised.member_id).await;
        assert_eq!(ended, [raised]);
    }
    other.put("small", "1").await.expect("there is room, and no alarm");
    assert!(alarms(&first).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_auto_disarm_disarms_its_alarm() {
    let cluster = Cluster::of(1)
        .configure(|builder| builder.quota_backend_bytes(Some(QUOTA_BYTES)).auto_disarm());
    let cluster = cluster.start().await;
    let endpoint = cluster.endpoint(0);
    fill(&endpoint).await;
    eventually("the alarm", async || match alarms(&endpoint).await.len() {
        1 => Ok(()),
        other => Err(other),
    })
    .await;
    delete_all_and_compact(&endpoint).await;
    eventually("a put to be taken again", async || endpoint.put("small", "1").await).await;
    assert!(alarms(&endpoint).await.is_empty());
}

/// The members that a status reports for a full disk.
async fn full_disks(endpoint: &Endpoint) -> Vec<String> {
    let errors = endpoint.status().await.expect("a status").errors;
    errors.into_iter().filter(|error| error.ends_with("has a full disk")).collect()
}

/// Makes a member's disk so small that it allocates its ballast, and waits for that.
pub(crate) async fn fill_ballast(cluster: &Cluster, member: usize) {
    let disk = cluster.disk(member);
    let dir = cluster.data_dir(member);
    disk.set_capacity(Some(1 << 30));
    eventually("the ballast", async || {
        let ballast = disk.open(&dir.join("member/ballast"), OpenMode::Read)?;
        if ballast.len()? > 0 { Ok(()) } else { Err(io::Error::other("it is empty")) }
    })
    .await;
}

/// Lets a foreign file take all of a member's disk but its ballast.
async fn fill_beside_ballast(cluster: &Cluster, member: usize) {
    fill_ballast(cluster, member).await;
    let disk = cluster.disk(member);
    let dir = cluster.data_dir(member);
    disk.set_capacity(Some(disk.total_bytes(dir).unwrap() - disk.available_bytes(dir).unwrap()));
}

/// Regression test: the others committed the put, and its client got a timeout.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_any_reserve_refuses_the_puts_of_its_clients() {
    let cluster = Cluster::of(3).on_faulty_disks().start().await;
    let leader = cluster.wait_leader().await;
    let full = (leader + 1) % 3;
    cluster.disk(full).set_capacity(Some(0));
    let refusal = eventually("a refusal", async || {
        cluster.endpoint(full).put("key", "1").await.err().ok_or("it takes puts")
    })
    .await;
    let refusal = match code_and_message(&refusal) == NO_SPACE {
        true => refusal,
        // That put was on its way when the member saw its disk.
        false => cluster.endpoint(full).put("key", "1").await.unwrap_err(),
    };
    assert_eq!(code_and_message(&refusal), NO_SPACE);
    cluster.endpoint(leader).put("key", "2").await.expect("a majority has free space");
}

/// A full disk raises no alarm, so no operator has to disarm one.
#[tokio::test(flavor = "multi_thread")]
async fn full_disks_stop_writes_only_while_no_majority_has_space() {
    let cluster = Cluster::of(3).on_faulty_disks().start().await;
    let first = cluster.endpoint(0);
    first.put("big/0", "1").await.unwrap();
    fill_beside_ballast(&cluster, 1).await;
    let named = format!("member {:x} has a full disk", cluster.id(1).await);
    for number in 0..3 {
        let endpoint = cluster.endpoint(number);
        eventually("the full disk to be known", async || match full_disks(&endpoint).await {
            full if full == [named.clone()] => Ok(()),
            other => Err(other),
        })
        .await;
        endpoint.put("big/1", "1").await.expect("a majority has free space");
        assert!(endpoint.get("big/1").await.unwrap().is_some());
    }
    assert!(alarms(&first).await.is_empty());

    fill_beside_ballast(&cluster, 2).await;
    for number in 0..3 {
        eventually("puts to be refused", async || {
            match cluster.endpoint(number).put("small", "1").await {
                Err(status) if code_and_message(&status) == NO_SPACE => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }
    assert!(first.get("big/0").await.unwrap().is_some(), "reads go on");
    delete_all_and_compact(&cluster.endpoint(1)).await;
    assert!(first.get("big/0").await.unwrap().is_none());
    assert!(alarms(&first).await.is_empty());

    cluster.disk(1).set_capacity(None);
    eventually("a put to be taken again", async || cluster.endpoint(2).put("small", "1").await)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_alarm_stops_writes_and_not_reads() {
    let cluster = Cluster::of(3).start().await;
    let (first, other) = (cluster.endpoint(0), cluster.endpoint(2));
    first.put("a", "1").await.unwrap();
    let kind = pb::AlarmType::Corrupt;
    let raised = alarm(&first, AlarmAction::Activate, kind, 77).await;
    assert_eq!(raised, [pb::AlarmMember { member_id: 77, alarm: kind.into() }]);
    let corrupt = (Code::DataLoss, "etcdserver: corrupt cluster");
    assert_eq!(code_and_message(&other.put("a", "2").await.unwrap_err()), corrupt);
    assert_eq!(code_and_message(&other.delete("a").await.unwrap_err()), corrupt);
    assert_eq!(code_and_message(&other.compact(1).await.unwrap_err()), corrupt);
    assert_eq!(code_and_message(&other.grant(0, 10).await.unwrap_err()), corrupt);
    assert_eq!(other.get("a").await.unwrap().as_deref(), Some("1"));
    alarm(&other, AlarmAction::Deactivate, kind, 77).await;
    first.put("a", "2").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_defragmented_while_it_is_written() {
    let cluster = Cluster::of(3).start().await;
    let endpoint = cluster.endpoint(0);
    for number in 0..200 {
        endpoint.put(format!("k{}", number % 20), "x".repeat(4000)).await.unwrap();
    }
    let writing = {
        let endpoint = cluster.endpoint(1);
        tokio::spawn(async move {
            for number in 0..200 {
                endpoint.put(format!("w{number}"), "y".repeat(2000)).await.unwrap();
            }
        })
    };
    for _ in 0..3 {
        let at_once = [endpoint.clone(), endpoint.clone()].map(|endpoint| async move {
            endpoint.maintenance().defragment(pb::DefragmentRequest {}).await
        });
        let mut data = DataClient::new(endpoint.channel());
        let stats = data.defragmentation(DefragmentationRequest {}).await.unwrap().into_inner();
        assert!(stats.total_bytes > 0, "{stats:?}");
        for defragmented in futures_util::future::join_all(at_once).await {
            defragmented.expect("both take their turn");
        }
    }
    writing.await.unwrap();
    let revision = endpoint.status().await.unwrap().header.unwrap().revision;
    let mut hashes = Vec::new();
    for number in 0..3 {
        let endpoint = cluster.endpoint(number);
        endpoint.get("k0").await.unwrap();
        hashes.push(endpoint.hash_kv(revision).await.unwrap().hash);
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    // Members with equal content also have equal hashes of the whole store.
    let mut wholes = Vec::new();
    for number in 0..3 {
        let hashing = cluster.endpoint(number).maintenance().hash(pb::HashRequest {}).await;
        wholes.push(hashing.unwrap().into_inner().hash);
    }
    assert!(wholes.iter().all(|hash| *hash == wholes[0]), "{wholes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted_automatically() {
    let second = Duration::from_secs(1);
    let cluster = Cluster::of(1)
        .configure(move |builder| builder.auto_compaction(AutoCompaction::Periodic(second)));
    let cluster = cluster.start().await;
    let endpoint = cluster.endpoint(0);
    for number in 0..10 {
        endpoint.put("a", number.to_string()).await.unwrap();
    }
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    eventually("the old revisions to be gone", async || {
        let request = pb::RangeRequest { key: "a".into(), revision: 5, ..Default::default() };
        match endpoint.range(request).await {
            Err(status) if status.message() == compacted => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert_eq!(endpoint.get("a").await.unwrap().as_deref(), Some("9"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_is_checked_noted_and_taken_back_as_in_etcd() {
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    let ask = async |action: i32, version: &str| {
        let request = pb::DowngradeRequest { action, version: version.to_owned() };
        let answered = endpoint.maintenance().downgrade(request).await;
        answered.map(|answer| answer.into_inner().version)
    };
    let [validate, enable, cancel] =
        [DowngradeAction::Validate, DowngradeAction::Enable, DowngradeAction::Cancel]
            .map(|action| action as i32);
    let refusals = [
        (validate, "3", Code::InvalidArgument, "etcdserver: wrong downgrade target version format"),
        (enable, "3.5.0", Code::InvalidArgument, "etcdserver: invalid downgrade target version"),
        (9, "3.6.0", Code::Unknown, "etcdserver: unknown method"),
    ];
    for (action, version, code, text) in refusals {
        let refused = ask(action, version).await.unwrap_err();
        assert_eq!(code_and_message(&refused), (code, text));
    }
    assert_eq!(ask(validate, "3.6").await.unwrap(), "3.7");
    assert_eq!(ask(cancel, "").await.unwrap(), "3.7", "there is nothing to take back");
    assert!(!endpoint.status().await.unwrap().downgrade_info.unwrap().enabled);
    ask(enable, "3.6.0").await.unwrap();
    let noted = endpoint.status().await.unwrap().downgrade_info.unwrap();
    assert_eq!((noted.enabled, &*noted.target_version), (true, "3.6.0"));
    let again = ask(enable, "3.6.0").await.unwrap_err();
    let text = "etcdserver: cluster has a downgrade job in progress";
    assert_eq!(code_and_message(&again), (Code::FailedPrecondition, text));
    ask(cancel, "").await.unwrap();
    assert!(!endpoint.status().await.unwrap().downgrade_info.unwrap().enabled);
}

/// Runbooks wait for this after `downgrade enable`.
#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_lowers_the_cluster_version_until_it_is_cancelled() {
    let cluster = Cluster::of(1).start().await;
    let url = cluster.client_urls().remove(0);
    let steps = [(DowngradeAction::Enable, "3.7", "3.6"), (DowngradeAction::Cancel, "3.6", "3.7")];
    for (action, before, after) in steps {
        let request = pb::DowngradeRequest { action: action.into(), version: "3.6".to_owned() };
        let answer = cluster.endpoint(0).maintenance().downgrade(request).await.unwrap();
        assert_eq!(answer.into_inner().version, before);
        let page = send(authority(&url), "GET", "/version", "", "").await.text().await;
        let expected = format!(r#""etcdcluster":"{after}.0","storage":"{after}.0""#);
        assert!(page.contains(&expected), "{page}");
        let lines = [(before, 0), (after, 1)]
            .map(|(version, value)| format!("{{cluster_version=\"{version}\"}} {value}\n"));
        eventually("the metric", async || {
            let page = cluster.server(0).metrics().await.unwrap();
            if lines.iter().all(|line| page.contains(line)) { Ok(()) } else { Err(page) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_many_concurrent_downgrades_one_is_accepted() {
    let cluster = Cluster::of(3).start().await;
    let enable = DowngradeAction::Enable.into();
    let asked = (0..12).map(|number| {
        let endpoint = cluster.endpoint(number % 3);
        async move {
            let request = pb::DowngradeRequest { action: enable, version: "3.6.0".to_owned() };
            endpoint.maintenance().downgrade(request).await
        }
    });
    let answers = futures_util::future::join_all(asked).await;
    let (done, refused): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    assert_eq!(done.len(), 1);
    let text = "etcdserver: cluster has a downgrade job in progress";
    for status in refused.into_iter().filter_map(Result::err) {
        assert_eq!(code_and_message(&status), (Code::FailedPrecondition, text));
    }
}

/// As in etcd, an invalid version is refused without a quorum.
#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_version_is_refused_without_a_majority() {
    let mut cluster = Cluster::of(2).start().await;
    cluster.kill(1);
    for action in [DowngradeAction::Validate, DowngradeAction::Enable] {
        let request = pb::DowngradeRequest { action: action.into(), version: "3".to_owned() };
        let asked = cluster.endpoint(0).maintenance().downgrade(request).await;
        let text = "etcdserver: wrong downgrade target version format";
        assert_eq!(code_and_message(&asked.unwrap_err()), (Code::InvalidArgument, text));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn made_up_members_do_not_take_the_alarms_of_members() {
    let cluster = Cluster::of(1).start().await;
    let endpoint = cluster.endpoint(0);
    let raise = async |member_id: u64| {
        let action = AlarmAction::Activate.into();
        let request = pb::AlarmRequest { action, member_id, alarm: pb::AlarmType::Nospace.into() };
        endpoint.maintenance().alarm(request).await.map(|answer| answer.into_inner().alarms)
    };
    let mut refused = None;
    for made_up in 1..=2_000 {
        refused = raise(made_up).await.err();
        if refused.is_some() {
            break;
        }
    }
    let refused = refused.expect("there is a bound");
    assert_eq!(
        code_and_message(&refused),
        (Code::ResourceExhausted, "etcdserver: too many alarms")
    );
    let own = cluster.id(0).await;
    let raised = raise(own).await.unwrap();
    assert_eq!(raised, [pb::AlarmMember { member_id: own, alarm: pb::AlarmType::Nospace.into() }]);
}
