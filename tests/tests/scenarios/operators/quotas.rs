//! Quotas by prefix, and the compaction near the quota of the whole store.

use std::time::Duration;

use kvorum_client::admin::Quota;
use kvorum_machine::quota::STEP_ITEMS;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::Code;

use super::{cells, control};
use crate::backup::saved::{restore, save, start, write};

const QUOTA_BYTES: u64 = 4 << 20;

async fn assert_full(endpoint: &Endpoint) {
    let status = endpoint.put("/a/3", "v").await.unwrap_err();
    let text = "etcdserver: quota of prefix \"/a/\" exceeded: the limit is 2 keys, 2 are in use, this write would make it 3";
    assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, text));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_holds_on_every_member_after_restarts_and_in_a_restored_cluster() {
    let mut cluster = Cluster::of(3).start().await;
    cluster.endpoint(0).put("/a/1", "v").await.unwrap();
    eventually("the other members' versions", async || {
        let (code, said, error) = control(&cluster, 1, "quota set /a/ --keys 2 --bytes 1KiB");
        if code == 0 { Ok(said) } else { Err(error) }
    })
    .await;
    cluster.endpoint(2).put("/a/2", "v").await.unwrap();
    assert_eq!(
        cells(&control(&cluster, 0, "quota list").1)[1..],
        ["/a/ 2 of 2 10 B of 1.0 kB 10 B"]
    );
    for member in 0..3 {
        cluster.stop(member).await;
        cluster.restart(member).await;
        eventually("a write beside the prefix", async || {
            cluster.endpoint(member).put("/b", "v").await
        })
        .await;
        assert_full(&cluster.endpoint(member)).await;
    }
    cluster.assert_members_agree().await;
    assert_eq!(cluster.client().alarm_list().await.unwrap().alarms, []);

    let (dir, mut restored) = (tempfile::tempdir().unwrap(), Cluster::of(1).prepare());
    restore(&restored, &write(dir.path(), &save(&cluster.endpoint(0)).await.bytes), &[]);
    start(&mut restored).await;
    assert_full(&restored.endpoint(0)).await;
    assert_eq!(control(&restored, 0, "quota delete /a/").1, "Quota deleted\n");
    assert!(control(&restored, 0, "quota delete /a/").2.contains("has no quota"));
    restored.endpoint(0).put("/a/3", "v").await.unwrap();
    for line in [
        "quota set /a/",
        "quota set --keys 1",
        "quota set /a/ --bytes much",
        "quota set /a/ --keys=-1",
    ] {
        assert_ne!(control(&restored, 0, line).0, 0, "{line}");
    }
    assert_eq!(restored.client().quotas().await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_prefix_is_counted_in_several_entries() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let (endpoint, key_count) = (cluster.endpoint(0), 2 * STEP_ITEMS);
    for first in (0..key_count).step_by(100) {
        let puts = (first..first + 100)
            .map(|it| PutRequest { key: format!("a/{it}").into(), ..Default::default() });
        let success =
            puts.map(|put| RequestOp { request: Some(Request::RequestPut(put)) }).collect();
        endpoint.txn(TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    let before = endpoint.status().await.unwrap().raft_index;
    let quota = Quota { prefix: "/".into(), key_count_max: Some(key_count), ..Quota::default() };
    let usage = cluster.client().with_namespace("a").set_quota(quota).await.unwrap();
    // Two steps, and the quota.
    assert_eq!(
        (usage.key_count, endpoint.status().await.unwrap().raft_index - before),
        (key_count, 3)
    );
    assert!(endpoint.put("a/new", "").await.unwrap_err().message().contains("40000 are in use"));
}

async fn near_quota() -> Cluster {
    let cluster = Cluster::of(1);
    cluster
        .configure(|it| {
            it.quota_backend_bytes(Some(QUOTA_BYTES)).compact_near_quota().auto_disarm()
        })
        .start()
        .await
}

/// Puts keys up to the quota. Returns the revision of the last.
async fn fill(endpoint: &Endpoint, key: impl Fn(usize) -> String) -> i64 {
    for number in 0.. {
        if let Err(status) = endpoint.put(key(number), vec![b'v'; 32 << 10]).await {
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            break;
        }
    }
    endpoint.status().await.unwrap().header.unwrap().revision
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_one_key_has_filled_heals_and_keeps_most_of_its_history() {
    let cluster = near_quota().await;
    let endpoint = cluster.endpoint(0);
    let last = fill(&endpoint, |_| "one".to_owned()).await;
    eventually("a put", async || {
        cluster.leap(Duration::from_secs(5));
        endpoint.put("small", "1").await
    })
    .await;
    let in_use_bytes = eventually("a quarter to be free", async || {
        cluster.leap(Duration::from_secs(5));
        let bytes = endpoint.status().await.unwrap().db_size_in_use.unsigned_abs();
        if bytes < QUOTA_BYTES * 9 / 10 { Ok(bytes) } else { Err(bytes) }
    })
    .await;
    let compacted = endpoint.hash_kv(0).await.unwrap().compact_revision;
    assert!(
        in_use_bytes > QUOTA_BYTES * 7 / 10 && compacted < last / 3,
        "{in_use_bytes} at {compacted} of {last}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn live_data_near_the_quota_is_named_and_not_compacted() {
    let quota = format!("--quota-backend-bytes={QUOTA_BYTES}");
    let mut cluster =
        Cluster::of(1).as_processes().flags(["--compact-near-quota", &quota]).start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("/small/key", vec![b'v'; 99_990]).await.unwrap();
    fill(&endpoint, |number| format!("/large/{number}")).await;
    let process = &*cluster.process(0);
    let line = eventually("the warning", async || {
        process
            .log()
            .lines()
            .find(|line| line.contains("live data is near the quota"))
            .map(str::to_owned)
            .ok_or(())
    })
    .await;
    assert!(
        line.contains(r#"prefixes="/large/" ("#)
            && line.contains(r#"keys="/small/key" (100000 bytes"#),
        "{line}"
    );
    assert_eq!(endpoint.hash_kv(0).await.unwrap().compact_revision, -1);
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_set_names_the_limits_that_it_drops() {
    let cluster = Cluster::of(1).in_memory().start().await;
    let warning = |flags: &str| control(&cluster, 0, &format!("quota set {flags}")).2;
    assert_eq!(warning("/a/ --keys 2 --bytes 1KiB --history-bytes 0"), "");
    assert_eq!(warning("/a/b/ --keys 1"), "");
    assert!(warning("/a/ --keys 3").ends_with("has dropped --bytes 1024 --history-bytes 0\n"));
    assert_eq!(warning("/a/ --keys 4"), "");
}
