//! Deleted and compacted data leaves every file of every member.

use std::time::{Duration, SystemTime};

use kvorum_client::admin::MeasureRequest;
use kvorum_disk::Disk;
use kvorum_proto::api::etcdserverpb::DefragmentRequest;
use kvorum_random::Random;
use kvorum_tests::{Cluster, eventually};

use super::control;

/// Every password, and the name of every secret and of their folder, holds one of these.
const MARKS: [&str; 2] = ["hunter2-", "top-secret"];

/// A step of the clocks, which is longer than the interval between two checks for an erasure.
const STEP: Duration = Duration::from_secs(12 * 3600);

/// Writes secrets among other objects. They are alike, so that dictionaries are trained on them.
async fn write_objects(cluster: &Cluster) {
    let mut random = Random::new(5);
    let words: Vec<_> =
        (0..300).map(|_| format!("{:010x}", random.in_range(0..1_u64 << 40))).collect();
    let mut text = |count| {
        let chosen: Vec<_> =
            (0..count).map(|_| words[random.in_range(0..words.len())].as_str()).collect();
        chosen.join(r#"","field":""#)
    };
    let client = cluster.client();
    for batch in 0..20 {
        let pods = (0..40).map(|n| (format!("/pods/{batch}-{n}"), text(48))).collect::<Vec<_>>();
        let secrets = (0..10).map(|n| {
            (format!("/top-secret/{batch}-{n}"), format!("{},hunter2-{batch}-{n}", text(40)))
        });
        let puts = pods.into_iter().chain(secrets).map(|(key, value)| client.put(key, value));
        futures_util::future::try_join_all(puts).await.unwrap();
    }
}

/// Waits until a member's catalog has a sample with the folder of the secrets.
async fn wait_sampled(cluster: &Cluster, member: usize) {
    eventually("a sample with all keys", async || {
        cluster.leap(Duration::from_secs(300));
        let request = MeasureRequest { since_unix_seconds: u64::MAX, ..MeasureRequest::default() };
        let total = cluster.client_of(member).measure(request).await.unwrap().total.unwrap();
        if total.earlier == total.usage { Ok(()) } else { Err(total) }
    })
    .await;
}

async fn delete_secrets(cluster: &Cluster) {
    assert_eq!(control(cluster, 0, "del --prefix /top-secret/").1, "200\n");
    let endpoint = cluster.endpoint(0);
    let revision = endpoint.put("later", "").await.unwrap().header.unwrap().revision;
    endpoint.compact(revision).await.unwrap();
    cluster.wait_synced().await;
}

/// The files of a member that hold a trace of the secrets.
fn files_with_secrets(cluster: &Cluster, member: usize) -> Vec<String> {
    let entries = walkdir::WalkDir::new(cluster.data_dir(member).join("member")).into_iter();
    let holds_secret = |entry: &walkdir::DirEntry| {
        // A file may be deleted meanwhile.
        let bytes = std::fs::read(entry.path()).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        MARKS.iter().any(|mark| text.contains(mark))
    };
    entries.flatten().filter(holds_secret).map(|entry| entry.path().display().to_string()).collect()
}

async fn with_deleted_secrets(member_count: usize) -> Cluster {
    let cluster = Cluster::of(member_count).start().await;
    write_objects(&cluster).await;
    for member in 0..member_count {
        wait_sampled(&cluster, member).await;
        for dir in ["member/wal", "member/state", "member/catalog"] {
            eventually(dir, async || {
                let files = files_with_secrets(&cluster, member);
                if files.iter().any(|file| file.contains(dir)) { Ok(()) } else { Err(files) }
            })
            .await;
        }
    }
    delete_secrets(&cluster).await;
    cluster
}

/// Regression test: dictionaries kept chunks of deleted values, and passed them on to new segments.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_defragmentation_no_file_holds_a_deleted_secret() {
    let mut cluster = with_deleted_secrets(3).await;
    assert_eq!(control(&cluster, 0, "defrag --cluster").0, 0);
    for member in 0..3 {
        cluster.stop(member).await;
        assert_eq!(files_with_secrets(&cluster, member), [""; 0]);
        cluster.restart(member).await;
    }
    assert!(cluster.client().get("/pods/19-39").await.unwrap().is_some());
    cluster.assert_members_agree().await;
}

/// Regression test: it reported success, and kept the secrets.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_cannot_follow_fails_its_defragmentation() {
    let cluster = Cluster::of(3).on_faulty_disks().start().await;
    let leader = cluster.wait_leader().await;
    let full = (leader + 1) % 3;
    // That is enough for a defragmentation, and too little to follow.
    let disk = cluster.disk(full);
    let dir = cluster.data_dir(full);
    let used_bytes = disk.total_bytes(dir).unwrap() - disk.available_bytes(dir).unwrap();
    disk.set_capacity(Some(used_bytes + (48 << 20)));
    eventually("the refusal", async || {
        let _ = cluster.endpoint(leader).put("key", vec![0; 1 << 20]).await;
        match cluster.endpoint(full).maintenance().defragment(DefragmentRequest {}).await {
            Err(error) if error.message().contains("this member is behind") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_erases_deleted_secrets_by_itself() {
    let cluster = with_deleted_secrets(1).await;
    let mut now = SystemTime::now();
    eventually("two erasures", async || {
        now += STEP;
        cluster.set_wall_clock(0, now);
        cluster.leap(STEP);
        let files = files_with_secrets(&cluster, 0);
        if files.is_empty() { Ok(()) } else { Err(files) }
    })
    .await;
}
