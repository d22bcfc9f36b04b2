//! A start drops no acknowledged write, and deletes no state that nothing replaces.

use std::fs;

use kvorum_proto::api::etcdserverpb::DefragmentRequest;
use kvorum_tests::{Cluster, eventually};

use super::files::{
    contents, damage_manifests, entry_with, flip, short_segments, state_contents, zero_from,
};
use crate::released::write_all;

/// A cluster of one that was stopped cleanly after its write of `last value`.
async fn stopped_member() -> Cluster {
    let mut cluster = Cluster::of(1).configure(short_segments).start().await;
    cluster.endpoint(0).put("key", "first value").await.unwrap();
    cluster.endpoint(0).put("key", "last value").await.unwrap();
    cluster.stop(0).await;
    cluster
}

/// A stopped cluster of one with a purged log and the keys `key0` to `key149`.
pub async fn member_with_purged_log() -> Cluster {
    let small =
        |builder| short_segments(builder).checkpoint_bytes(64 << 10).snapshot_catchup_entries(10);
    let mut cluster = Cluster::of(1).configure(small).start().await;
    let (endpoint, value) = (cluster.endpoint(0), "x".repeat(1000));
    for number in 0..150 {
        endpoint.put(format!("key{number}"), value.clone()).await.unwrap();
    }
    let first_segment = cluster.data_dir(0).join("member/wal/0000000000000001.wal");
    eventually("a purged log", async || {
        endpoint.put("key1", value.repeat(8)).await.unwrap();
        if first_segment.exists() { Err("its first segment is there") } else { Ok(()) }
    })
    .await;
    cluster.stop(0).await;
    cluster
}

/// Checks that two starts are refused with this text, and change no file.
async fn assert_refused(cluster: &mut Cluster, text: &str) {
    let before = contents(cluster.data_dir(0));
    for _ in 0..2 {
        let refusal = cluster.try_launch(0).await.expect_err("a write is missing").to_string();
        assert!(refusal.contains(text) && refusal.contains("snapshot salvage"), "{refusal}");
        assert!(contents(cluster.data_dir(0)) == before, "the refused start changed a file");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_last_write_is_refused_after_a_clean_stop_without_the_state() {
    for is_zeroed in [false, true] {
        let mut cluster = stopped_member().await;
        let (segment, offset) = entry_with(cluster.data_dir(0), "last value");
        if is_zeroed {
            zero_from(&segment, offset)
        } else {
            flip(&segment, offset + 50)
        }
        for path in state_contents(cluster.data_dir(0)).keys() {
            fs::remove_file(path).unwrap();
        }
        assert_refused(&mut cluster, "is corrupt at offset").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_proves_that_the_end_of_the_log_was_synced() {
    let mut cluster = stopped_member().await;
    // A member that is killed leaves no stop mark.
    fs::remove_file(cluster.data_dir(0).join("member/wal/stopped")).unwrap();
    let (segment, offset) = entry_with(cluster.data_dir(0), "last value");
    zero_from(&segment, offset);
    assert_refused(&mut cluster, "was synced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_without_its_log_is_refused() {
    let mut cluster = stopped_member().await;
    fs::remove_dir_all(cluster.data_dir(0).join("member/wal")).unwrap();
    assert_refused(&mut cluster, "is --wal-dir right?").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_cannot_be_used_or_replaced_is_kept() {
    for in_header in [false, true] {
        let mut cluster = member_with_purged_log().await;
        damage_manifests(cluster.data_dir(0), in_header);
        let before = state_contents(cluster.data_dir(0));
        let refusal = cluster.try_launch(0).await.expect_err("no manifest verifies").to_string();
        assert!(refusal.contains("snapshot salvage"), "{refusal}");
        assert!(state_contents(cluster.data_dir(0)) == before, "the refused start changed a file");
    }
}

/// A snapshot is durable before it replaces the log. A crash in between leaves the new state beside the old log.
#[tokio::test(flavor = "multi_thread")]
async fn a_start_reports_the_snapshot_whose_install_it_completes() {
    let installs =
        |cluster: &mut Cluster| cluster.process(0).log().matches("snapshot installed").count();
    let mut cluster = Cluster::of(3).as_processes().start().await;
    // A clean stop would leave a segment. The checkpoint that frees it after the install proves the old log outdated.
    cluster.kill(0);
    let wal_dir = cluster.data_dir(0).join("member/wal");
    let old_log = contents(&wal_dir);
    // An erasure purges the entries that the member lacks.
    let endpoint = cluster.endpoint(cluster.leader().await);
    endpoint.put("key", "old").await.unwrap();
    let revision = endpoint.put("key", "new").await.unwrap().header.unwrap().revision;
    endpoint.compact(revision).await.unwrap();
    for endpoint in cluster.endpoints() {
        endpoint.maintenance().defragment(DefragmentRequest {}).await.unwrap();
    }
    cluster.restart(0).await;
    eventually("the install", async || (installs(&mut cluster) == 1).then_some(()).ok_or("none"))
        .await;
    (0..3).for_each(|member| cluster.kill(member));

    fs::remove_dir_all(&wal_dir).unwrap();
    write_all(old_log.into_iter().collect());
    cluster.launch(0).await;
    let status = eventually("a status", async || cluster.endpoint(0).status().await).await;
    assert_eq!(status.header.unwrap().revision, revision);
    assert_eq!(installs(&mut cluster), 2);
}
