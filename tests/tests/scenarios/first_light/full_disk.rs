//! Disks that fill up or fail.

use std::io::ErrorKind;

use kvorum_disk::OpKind;
use kvorum_tests::{Cluster, eventually};

use crate::first_light::FIRST_LOG_FILE;
use crate::first_light::api::*;

/// A member that disarms its own alarms: on a slow machine the full disk may raise one, and nobody else would disarm
/// it.
fn one_member() -> kvorum_tests::ClusterBuilder {
    Cluster::of(1).on_faulty_disks().configure(|builder| {
        let wal = kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() };
        builder.wal_options(wal).checkpoint_bytes(1 << 30).auto_disarm()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_refuses_writes_serves_reads_and_recovers() {
    let cluster = one_member().start().await;
    let endpoint = cluster.endpoint(0);
    endpoint.put("first", "1").await.unwrap();
    cluster.disk(0).set_capacity(Some(2 << 20));
    let mut written = 0;
    let refusal = loop {
        match endpoint.put(format!("key{written:04}"), "x".repeat(10_000)).await {
            Ok(_) => written += 1,
            Err(status) => break status,
        }
        assert!(written < 1000, "a disk of 2 MiB took {written} values of 10 kB");
    };
    assert_eq!(
        (refusal.code(), refusal.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
    // Everything acknowledged is there, and the member is healthy.
    assert_eq!(endpoint.get("first").await.unwrap().as_deref(), Some("1"));
    let found = endpoint.range(range("key", "kez")).await.unwrap();
    assert!(found.count >= written, "{} of {written}", found.count);
    cluster.disk(0).set_capacity(None);
    eventually("room again", async || endpoint.put("last", "1").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_or_sync_that_fails_stops_the_member_until_it_is_started_again() {
    let mut cluster = one_member().start().await;
    for (kind, error) in [(OpKind::Sync, ErrorKind::Other), (OpKind::Write, ErrorKind::Other)] {
        let endpoint = cluster.endpoint(0);
        endpoint.put("a", "1").await.unwrap();
        cluster.disk(0).fail_next_on(FIRST_LOG_FILE, kind, error);
        let status = endpoint.put("a", "2").await.unwrap_err();
        assert_eq!(status.code(), Code::Unavailable, "{kind:?} {error}: {status:?}");
        let ended = cluster.server(0).wait().await;
        assert!(ended.unwrap_err().to_string().contains("log"));
        // The write was not acknowledged, so it may or may not survive a restart. Earlier writes must.
        cluster.kill(0);
        cluster.restart(0).await;
        let found = cluster.endpoint(0).get("a").await.unwrap().unwrap();
        assert!(found == "1" || found == "2", "{found}");
        cluster.endpoint(0).put("a", "3").await.unwrap();
        assert_eq!(cluster.endpoint(0).get("a").await.unwrap().as_deref(), Some("3"));
    }
}

/// A file system without preallocation reports a full disk only at the write, or at its sync.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_or_sync_that_finds_no_space_is_retried() {
    let cluster = one_member().start().await;
    let endpoint = cluster.endpoint(0);
    let failures = [
        (OpKind::Sync, ErrorKind::StorageFull),
        (OpKind::Write, ErrorKind::StorageFull),
        (OpKind::Write, ErrorKind::QuotaExceeded),
    ];
    for (kind, error) in failures {
        // Writes are refused for a moment after the previous failure.
        eventually("a write", async || endpoint.put("a", "1").await).await;
        cluster.disk(0).fail_next_on(FIRST_LOG_FILE, kind, error);
        eventually("the next write", async || endpoint.put("a", "2").await).await;
        assert_eq!(endpoint.get("a").await.unwrap().as_deref(), Some("2"), "{kind:?} {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_fails_stops_and_the_others_go_on() {
    let mut cluster = Cluster::of(3).on_faulty_disks().start().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.disk(follower).fail_next_on(FIRST_LOG_FILE, OpKind::Sync, ErrorKind::Other);
    cluster.endpoint(leader).put("a", "1").await.unwrap();
    assert!(cluster.server(follower).wait().await.is_err());
    cluster.kill(follower);
    cluster.endpoint(leader).put("a", "2").await.unwrap();
    cluster.restart(follower).await;
    cluster.assert_members_agree().await;
}
