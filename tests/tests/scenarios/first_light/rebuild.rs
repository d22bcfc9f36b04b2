//! Lost or corrupt state is rebuilt from a checkpoint and the log.

use std::fs;
use std::path::Path;

use kvorum_tests::{Cluster, Endpoint, eventually};

use crate::damage::files::{
    damage_manifest, damage_manifests, short_segments, state_contents, state_files,
};

/// True if the beginning of a member's log was purged.
fn is_purged(data_dir: &Path) -> bool {
    !data_dir.join("member/wal/0000000000000001.wal").exists()
}

fn cut_in_half(file: &Path) {
    let length = fs::metadata(file).unwrap().len();
    fs::OpenOptions::new().write(true).open(file).unwrap().set_len(length / 2).unwrap();
}

fn flip_many_bytes(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    bytes.iter_mut().step_by(97).for_each(|byte| *byte ^= 0x55);
    fs::write(file, bytes).unwrap();
}

fn remove(file: &Path) {
    fs::remove_file(file).unwrap();
}

async fn write_history(endpoint: &Endpoint) {
    for number in 0..400 {
        let value = format!("{number}-{}", "x".repeat(1000));
        endpoint.put(format!("key{:03}", number % 150), value).await.unwrap();
    }
    endpoint.delete("key000").await.unwrap();
    endpoint.compact(100).await.unwrap();
    endpoint.put("last", "of all").await.unwrap();
}

/// A killed cluster of one, and the hash of its state. It has two checkpoints, entries after them, and little of the
/// log before them.
async fn killed_member() -> (Cluster, u32) {
    let small = |builder: kvorum_server::Builder| {
        let wal = kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() };
        builder.wal_options(wal).checkpoint_bytes(64 << 10).snapshot_catchup_entries(10)
    };
    let mut cluster = Cluster::of(1).configure(small).start().await;
    let endpoint = cluster.endpoint(0);
    write_history(&endpoint).await;
    let data_dir = cluster.data_dir(0).to_owned();
    eventually("two checkpoints and a purged log", async || {
        // Each put makes the log longer, until the next checkpoint is due.
        endpoint.put("filler", "x".repeat(1000)).await.unwrap();
        let found = state_files(&data_dir, "manifest-");
        if found.len() < 2 || !is_purged(&data_dir) { Err(found) } else { Ok(()) }
    })
    .await;
    let hash = endpoint.hash_kv(0).await.unwrap().hash;
    cluster.kill(0);
    (cluster, hash)
}

async fn assert_comes_back(cluster: &mut Cluster, hash: u32) {
    cluster.restart(0).await;
    let endpoint = cluster.endpoint(0);
    assert_eq!(endpoint.get("last").await.unwrap().as_deref(), Some("of all"));
    assert_eq!(endpoint.hash_kv(0).await.unwrap().hash, hash);
    // The member accepts writes again.
    endpoint.put("after", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_log_replaces_segments_or_manifests_that_are_lost() {
    let mut cluster = Cluster::of(1).configure(short_segments).start().await;
    write_history(&cluster.endpoint(0)).await;
    let corruptions = [
        ("segment-", remove as fn(&Path)),
        ("segment-", cut_in_half),
        ("segment-", flip_many_bytes),
        ("manifest-", remove),
    ];
    for (prefix, corrupt) in corruptions {
        let hash = cluster.endpoint(0).hash_kv(0).await.unwrap().hash;
        cluster.stop(0).await;
        let files = state_files(cluster.data_dir(0), prefix);
        assert!(!files.is_empty(), "there is no {prefix}*");
        files.iter().for_each(|file| corrupt(file));
        assert_comes_back(&mut cluster, hash).await;
    }
}

/// Checks that the older checkpoint and the log after it give the same state as the newest one.
async fn assert_falls_back(corrupt: impl Fn(&Path)) {
    let (mut cluster, hash) = killed_member().await;
    let found = state_files(cluster.data_dir(0), "manifest-");
    assert!(found.len() >= 2, "one to damage and one to fall back on: {found:?}");
    corrupt(found.last().unwrap());
    assert_comes_back(&mut cluster, hash).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_with_a_flipped_bit_is_not_used() {
    for in_header in [false, true] {
        assert_falls_back(|manifest| damage_manifest(manifest, in_header)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_that_is_truncated_or_gone_is_not_missed() {
    assert_falls_back(cut_in_half).await;
    assert_falls_back(remove).await;
}

/// Checks that a single member does not start after this corruption of its data directory, and keeps its files.
async fn assert_lost(corrupt: impl Fn(&Path)) {
    let (mut cluster, _) = killed_member().await;
    corrupt(cluster.data_dir(0));
    let before = state_contents(cluster.data_dir(0));
    let error = cluster.try_launch(0).await.expect_err("the beginning of the log is gone");
    let text = error.to_string();
    assert!(text.contains("the state is lost and no peer gave a snapshot of it"), "{text}");
    assert!(text.contains("there is no other member"), "{text}");
    assert!(state_contents(cluster.data_dir(0)) == before, "the refused start changed a file");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_without_an_intact_manifest_is_not_made_up() {
    assert_lost(|dir| damage_manifests(dir, false)).await;
    assert_lost(|dir| state_files(dir, "manifest-").iter().for_each(|file| remove(file))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_without_its_segments_is_not_made_up() {
    assert_lost(|dir| state_files(dir, "segment-").iter().for_each(|file| remove(file))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_fell_behind_the_log_gets_a_snapshot() {
    let small = |builder: kvorum_server::Builder| {
        let wal = kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() };
        builder.wal_options(wal).checkpoint_bytes(64 << 10).snapshot_catchup_entries(10)
    };
    let mut cluster = Cluster::of(3).configure(small).start().await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.kill(follower);
    let endpoint = cluster.endpoint(leader);
    for number in 0..1000 {
        let value = format!("{number}-{}", "x".repeat(1000));
        endpoint.put(format!("key{:03}", number % 150), value).await.unwrap();
    }
    cluster.restart(follower).await;
    assert_eq!(
        cluster.endpoint(follower).get("key149").await.unwrap().map(|v| v.len()),
        Some(1004)
    );
    cluster.assert_members_agree().await;
}
