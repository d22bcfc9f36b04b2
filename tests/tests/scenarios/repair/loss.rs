//! A corrupt record of which no member has a copy.

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::{Code, Status};

use super::records::{
    all_keys, corrupt, fill, key, one_key, put_if_unchanged, read, replace, revision_of, run,
    store, stream, value, without_cache,
};
use crate::operators::doctor::finding;

const KEY_COUNT: u64 = 10;
const LOST: u64 = 4;
const LOST_RECORD: &str = "the record of key \"key/004\" at revision 6";

/// A cluster whose members all have a corrupt record of one key.
async fn cluster_with_lost_record(member_count: usize) -> Cluster {
    let cluster = Cluster::of(member_count).configure(without_cache).start().await;
    fill(&cluster, KEY_COUNT).await;
    (0..member_count).for_each(|member| corrupt(&cluster, member, &value(LOST)));
    cluster
}

#[track_caller]
fn assert_data_loss<T>(result: Result<T, Status>) -> String {
    let Err(status) = result else { panic!("the call has succeeded") };
    assert_eq!(status.code(), Code::DataLoss, "{status}");
    assert!(status.message().contains(LOST_RECORD), "{status}");
    status.message().to_owned()
}

/// The first response after `created` to a watcher of a key from the first revision on.
async fn first_response(endpoint: &Endpoint, number: u64) -> pb::WatchResponse {
    let (mut watching, key) = (endpoint.watch(), key(number).into());
    watching.create(pb::WatchCreateRequest { key, start_revision: 1, ..Default::default() }).await;
    assert!(watching.response().await.created);
    watching.response().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_calls_that_need_a_lost_record_fail_until_it_is_overwritten_and_compacted() {
    let mut cluster = cluster_with_lost_record(1).await;
    let endpoint = cluster.endpoint(0);
    let expected =
        format!("etcdserver: data loss: {LOST_RECORD} is corrupt, and no other member has a copy");
    assert_eq!(assert_data_loss(read(&endpoint, one_key(LOST)).await), expected);
    assert_data_loss(read(&endpoint, all_keys()).await);
    assert_data_loss(stream(&endpoint, all_keys()).await);
    assert_data_loss(endpoint.hash_kv(0).await);
    assert_data_loss(endpoint.txn(put_if_unchanged(LOST)).await);
    let keeping =
        pb::PutRequest { key: key(LOST).into(), ignore_value: true, ..Default::default() };
    assert_data_loss(endpoint.kv().put(keeping).await);
    let canceled = first_response(&endpoint, LOST).await;
    assert!(canceled.canceled && canceled.cancel_reason.ends_with(&expected), "{canceled:?}");

    for number in (0..KEY_COUNT).filter(|number| *number != LOST) {
        assert!(read(&endpoint, one_key(number)).await.unwrap() == [value(number)]);
    }
    let keys = endpoint.range(pb::RangeRequest { keys_only: true, ..all_keys() }).await.unwrap();
    assert_eq!(keys.kvs.len() as u64, KEY_COUNT);
    let event = first_response(&endpoint, LOST + 1).await.events.remove(0);
    assert!(event.kv.unwrap().value == value(LOST + 1));
    assert!(endpoint.txn(put_if_unchanged(LOST + 1)).await.unwrap().succeeded);

    let message = assert_data_loss(endpoint.kv().put(replace(LOST)).await);
    assert!(message.contains("the write was applied"), "{message}");
    assert_eq!(endpoint.get(key(LOST)).await.unwrap().as_deref(), Some("new"));
    assert!(!endpoint.txn(put_if_unchanged(LOST)).await.unwrap().succeeded);
    let old = pb::RangeRequest { revision: revision_of(LOST), ..one_key(LOST) };
    assert_data_loss(read(&endpoint, old).await);

    endpoint.compact(store(&cluster, 0).revision()).await.unwrap();
    let hash = endpoint.hash_kv(0).await.unwrap().hash;
    eventually("the corrupt segment to be replaced", async || {
        let lost_count = cluster.server(0).lost_record_count();
        let counts = (lost_count, store(&cluster, 0).corrupt_segment_count());
        if counts == (0, 0) { Ok(()) } else { Err(counts) }
    })
    .await;
    cluster.stop(0).await;
    cluster.restart(0).await;
    assert_eq!(cluster.endpoint(0).hash_kv(0).await.unwrap().hash, hash);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_record_is_a_finding() {
    let cluster = cluster_with_lost_record(1).await;
    assert_data_loss(read(&cluster.endpoint(0), one_key(LOST)).await);
    let found = finding(&cluster, 0, "damaged-records", async || {}).await;
    assert_eq!(found.evidence, "1 corrupt record not repaired");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_corrupt_on_all_members_is_lost_and_can_be_deleted() {
    let cluster = cluster_with_lost_record(3).await;
    for endpoint in cluster.endpoints() {
        assert_data_loss(read(&endpoint, one_key(LOST)).await);
    }
    let deleted = cluster.endpoint(0).delete(key(LOST)).await.unwrap();
    cluster.endpoint(0).compact(deleted.header.unwrap().revision).await.unwrap();
    cluster.assert_members_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_that_needs_a_lost_record_stops_the_member_and_a_salvage_brings_it_back() {
    let short_log = |builder| {
        let wal = kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() };
        without_cache(builder)
            .wal_options(wal)
            .checkpoint_bytes(64 << 10)
            .snapshot_catchup_entries(1)
    };
    let mut cluster = Cluster::of(1).configure(short_log).start().await;
    fill(&cluster, KEY_COUNT).await;
    // A salvage would take the value from the log as long as that has it.
    let first_segment = cluster.data_dir(0).join("member/wal/0000000000000001.wal");
    eventually("a purged log", async || {
        cluster.endpoint(0).put("filler", [0; 16 << 10]).await.unwrap();
        if first_segment.exists() { Err("its first segment is there") } else { Ok(()) }
    })
    .await;
    cluster.stop(0).await;
    corrupt(&cluster, 0, &value(LOST));
    cluster.restart(0).await;
    cluster.endpoint(0).put("acknowledged", "1").await.unwrap();
    cluster.endpoint(0).txn(put_if_unchanged(LOST)).await.unwrap_err();
    let error = cluster.wait_stopped(0).await;
    assert!(error.contains(LOST_RECORD) && error.contains("kvorum snapshot salvage"), "{error}");
    cluster.launch(0).await;
    assert_eq!(cluster.wait_stopped(0).await, error, "the entry is not skipped after a restart");

    let dir = tempfile::tempdir().unwrap();
    let (backup, data_dir) = (dir.path().join("salvaged.db"), cluster.data_dir(0));
    let backup = backup.to_str().unwrap();
    let (code, report) =
        run("kvorum", &["snapshot", "salvage", data_dir.to_str().unwrap(), backup]);
    assert!(code == 0 && report.contains("key \"key/004\" at revision 6: it is empty"), "{report}");
    let mut restored = Cluster::of(1).prepare();
    let (data_dir, url) = (restored.data_dir(0).display(), restored.peer_url(0));
    let command = format!(
        "snapshot restore {backup} --name m0 --data-dir {data_dir} --initial-cluster m0={url} \
         --initial-advertise-peer-urls {url}"
    );
    let (code, said) = run("kvorum", &command.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{said}");
    restored.restart(0).await;
    let mut expected: Vec<_> = (0..KEY_COUNT).map(value).collect();
    expected[LOST as usize].clear();
    assert!(read(&restored.endpoint(0), all_keys()).await.unwrap() == expected);
    assert_eq!(restored.endpoint(0).get("acknowledged").await.unwrap().as_deref(), Some("1"));
}
