//! A directory that `etcdutl snapshot restore --bump-revision` has made, and backups of the member that starts on it.

use std::fs;

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::Cluster;
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::{create, kept, kvorum, save_for_etcd, start, stats, unpack};

const HISTORY: &str = "3.7.4/bumped.stopped";

/// A member that is to start on the restored directory, and the revision, compaction revision and hash that etcd gave.
fn prepare() -> (Cluster, (i64, i64, u32)) {
    let cluster = Cluster::of(1).prepare();
    for entry in fs::read_dir(kept(HISTORY)).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let Some(name) = name.strip_suffix(".gz") else { continue };
        let dir = if name.ends_with(".wal") { "member/wal" } else { "member/snap" };
        unpack(HISTORY, name, &cluster.data_dir(0).join(dir).join(name));
    }
    let text = fs::read_to_string(kept(HISTORY).join("expected")).unwrap();
    let numbers: Vec<&str> = text.split_whitespace().collect();
    let number = |place: usize| numbers[place].parse::<i64>().unwrap();
    (cluster, (number(0), number(1), u32::try_from(number(2)).unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_starts_without_a_flag_and_has_etcds_hash() {
    let (mut cluster, expected) = prepare();
    let endpoint = start(&mut cluster).await;
    assert_eq!(stats(&endpoint).await, expected);
    let all = || vec![0].into();
    let request = pb::RangeRequest { key: all(), range_end: all(), ..Default::default() };
    assert_eq!(endpoint.range(request).await.unwrap().count, 4);
    cluster.kill(0);
    assert_eq!(stats(&start(&mut cluster).await).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_empty_record_of_a_raised_revision_outlives_compactions_and_backups() {
    let (dir, (mut cluster, _)) = (TempDir::new().unwrap(), prepare());
    let endpoint = start(&mut cluster).await;
    let mut revision = 0;
    for number in 0..4 {
        revision = endpoint.delete(format!("key{number}")).await.unwrap().header.unwrap().revision;
    }
    endpoint.compact(revision).await.unwrap();
    let expected = stats(&endpoint).await;
    let empty_store = stats(&Cluster::of(1).start().await.endpoint(0)).await;
    assert_ne!(expected.2, empty_store.2, "the empty record counts");

    let path = dir.path().join("for-etcd.db");
    save_for_etcd(&cluster.client(), &path).await;
    let path = path.display().to_string();
    // A drill starts a runtime of its own.
    let drilled = path.clone();
    assert!(spawn_blocking(move || kvorum(&["snapshot", "drill", &drilled])).await.unwrap());
    let mut restored = Cluster::of(1).prepare();
    assert!(create(&restored, &["snapshot", "restore", &path]));
    assert_eq!(stats(&start(&mut restored).await).await, expected);
}
