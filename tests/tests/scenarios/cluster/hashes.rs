//! HashKV at the revisions of compactions.

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint, eventually};

/// The revision of the deletion that `write` ends with.
async fn write(endpoint: &Endpoint) -> i64 {
    for key in ["a", "b", "b", "c"] {
        endpoint.put(key, "value").await.unwrap();
    }
    endpoint.delete("a").await.unwrap().header.unwrap().revision
}

async fn compact(endpoint: &Endpoint, revision: i64) {
    let request = pb::CompactionRequest { revision, physical: true };
    endpoint.kv().compact(request).await.unwrap();
}

fn hash_fields(answer: &pb::HashKvResponse) -> (u32, i64, i64) {
    (answer.hash, answer.compact_revision, answer.hash_revision)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hash_at_a_revision_stays_when_that_is_compacted() {
    let cluster = Cluster::of(1).configure(kvorum_server::Builder::in_memory).start().await;
    let endpoint = cluster.endpoint(0);
    let mut before = Vec::new();
    for _ in 0..2 {
        let deleted = write(&endpoint).await;
        // First a compaction at a deletion, then one at a put of a key that had been put before.
        for revision in [deleted, deleted + 1] {
            if revision > deleted {
                endpoint.put("b", "newer").await.unwrap();
            }
            before.push(endpoint.hash_kv(revision).await.unwrap());
            compact(&endpoint, revision).await;
        }
        let newest = endpoint.hash_kv(0).await.unwrap();
        assert_eq!(newest.compact_revision, deleted + 1);
    }
    for before in &before {
        let after = endpoint.hash_kv(before.hash_revision).await.unwrap();
        assert_eq!(hash_fields(&after), hash_fields(before));
    }
}

/// A member that started after a compaction cannot know the hash from before. Its compaction revision says so.
#[tokio::test(flavor = "multi_thread")]
async fn members_agree_on_what_is_left_however_they_came_to_it() {
    let mut cluster = Cluster::of(3).start().await;
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    let endpoint = cluster.endpoint(leader);
    cluster.stop(late).await;
    let revision = write(&endpoint).await;
    let before = endpoint.hash_kv(revision).await.unwrap();
    compact(&endpoint, revision).await;
    cluster.launch(late).await;
    cluster.wait_ready(late).await;
    cluster.assert_members_agree().await;
    for member in 0..3 {
        let endpoint = cluster.endpoint(member);
        eventually("the compaction is applied", async || {
            let now = endpoint.hash_kv(0).await.map_err(|status| status.to_string())?;
            if now.compact_revision == revision { Ok(()) } else { Err(format!("{now:?}")) }
        })
        .await;
        let found = endpoint.hash_kv(revision).await.unwrap();
        // Hashes are comparable if the compaction revision is equal.
        if found.compact_revision == before.compact_revision {
            assert_eq!(found.hash, before.hash, "member {member}");
        } else {
            assert_eq!(
                hash_fields(&found),
                hash_fields(&endpoint.hash_kv(0).await.unwrap()),
                "member {member}"
            );
        }
    }
}
