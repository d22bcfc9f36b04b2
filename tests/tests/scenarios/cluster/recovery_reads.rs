//! Snapshots, hashes and `Status` at members that have no quorum, or have not caught up since their start.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kvorum_proto::api::etcdserverpb::{
    HashKvRequest, HashRequest, SnapshotRequest, StatusResponse,
};
use kvorum_random::Random;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::Response;

use crate::operators::control;

/// Makes the catch-up of a member take much longer than its first answer to a client.
const REPLY_DELAY: Duration = Duration::from_millis(150);

pub(crate) fn may_be_stale<T>(response: &Response<T>) -> bool {
    response.metadata().get("kvorum-may-be-stale").is_some_and(|value| value == "true")
}

async fn put(endpoint: &Endpoint) -> i64 {
    let put = eventually("a put", async || endpoint.put("key", "value").await).await;
    put.header.unwrap().revision
}

/// The first status that a starting member answers with.
async fn first_status(endpoint: &Endpoint) -> StatusResponse {
    eventually("a status", async || endpoint.status().await).await
}

/// Checks that both hashes and a snapshot are answered, and marked as possibly stale.
pub(crate) async fn assert_answered_as_stale(endpoint: &Endpoint) {
    let mut maintenance = endpoint.maintenance();
    assert!(may_be_stale(&maintenance.hash(HashRequest {}).await.unwrap()));
    assert!(may_be_stale(&maintenance.hash_kv(HashKvRequest { revision: 0 }).await.unwrap()));
    assert!(may_be_stale(&maintenance.snapshot(SnapshotRequest {}).await.unwrap()));
}

/// The whole response of the JSON gateway to a request for a hash.
fn hash_by_json(endpoint: &Endpoint) -> String {
    let address = endpoint.url().strip_prefix("http://").unwrap();
    let mut connection = TcpStream::connect(address).unwrap();
    let headers = format!("Host: {address}\r\nConnection: close\r\nContent-Length: 2");
    write!(connection, "POST /v3/maintenance/hash HTTP/1.1\r\n{headers}\r\n\r\n{{}}").unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).unwrap();
    response.to_lowercase()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_snapshots_and_hashes_say_that_they_may_be_stale() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let survivor = cluster.endpoint(0);
    put(&survivor).await;
    cluster.kill(1);
    cluster.kill(2);
    assert_answered_as_stale(&survivor).await;
    let response = hash_by_json(&survivor);
    assert!(response.contains("grpc-metadata-kvorum-may-be-stale: true"), "{response}");

    let folder = tempfile::tempdir().unwrap();
    let save = format!("snapshot save {}", folder.path().join("backup").display());
    for line in ["endpoint hashkv", &save] {
        let said = control(&cluster, 0, line);
        assert!(said.0 == 0 && said.2.contains("cannot confirm that it is up to date"), "{said:?}");
    }
    let logged = async || cluster.process(0).log().find("no quorum answers").ok_or("no warning");
    eventually("the warning", logged).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_followers_hang_says_that_its_snapshots_and_hashes_may_be_stale() {
    let builder = Cluster::of(3).as_processes().flags(["--election-timeout=5000"]);
    let mut cluster = builder.start().await;
    let leader = cluster.leader().await;
    cluster.pause((leader + 1) % 3);
    cluster.pause((leader + 2) % 3);
    assert_answered_as_stale(&cluster.endpoint(leader)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joined_member_that_restarts_without_a_quorum_answers_the_reads_of_a_recovery() {
    let mut cluster = Cluster::of(2).as_processes().start().await;
    let joined = cluster.add_member(false).await;
    let survivor = cluster.endpoint(joined);
    put(&survivor).await;
    for member in 0..cluster.len() {
        cluster.kill(member);
    }
    cluster.launch(joined).await;
    let status = first_status(&survivor).await;
    assert!(status.errors.iter().any(|error| error.contains("still catching up")), "{status:?}");
    assert_answered_as_stale(&survivor).await;
}

/// Tools compute with the revision of a status. For example, they compact up to it.
#[tokio::test(flavor = "multi_thread")]
async fn a_joining_member_shows_no_revision_from_before_it_was_added() {
    let mut cluster = Cluster::of(1).as_processes().with_links().start().await;
    let revision = put(&cluster.endpoint(0)).await;
    cluster.endpoint(0).compact(revision).await.unwrap();
    let joining = cluster.announce_member(true).await;
    for member in 0..cluster.len() {
        cluster.delay_replies(member, REPLY_DELAY);
    }
    cluster.launch(joining).await;
    let status = first_status(&cluster.endpoint(joining)).await;
    assert!(status.header.unwrap().revision >= revision, "{status:?}");
}

/// On a busy machine the catch-up may take too long. The status then says so, and the test tries again.
#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_a_restarted_member_waits_for_its_catch_up() {
    let mut cluster = Cluster::of(3).as_processes().with_links().start().await;
    for member in 0..cluster.len() {
        cluster.delay_replies(member, REPLY_DELAY);
    }
    let restarted = (cluster.leader().await + 1) % 3;
    eventually("a first status without errors", async || {
        cluster.kill(restarted);
        let revision = put(&cluster.endpoint((restarted + 1) % 3)).await;
        cluster.launch(restarted).await;
        let status = first_status(&cluster.endpoint(restarted)).await;
        if !status.errors.is_empty() {
            return Err(status.errors);
        }
        assert!(status.header.unwrap().revision >= revision, "{status:?}");
        Ok(())
    })
    .await;
}

/// Regression test: the snapshot waited without a limit, and etcd's clients set no deadline for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_fails_at_a_restarted_member_that_cannot_catch_up() {
    let builder = Cluster::of(3).on_faulty_disks().configure(|member| {
        member.wal_options(kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() })
    });
    let mut cluster = builder.start().await;
    let leader = cluster.leader().await;
    let stuck = (leader + 1) % 3;
    cluster.disk(stuck).set_capacity(Some(16 << 20));
    let mut random = Random::new(1);
    for number in 0..200 {
        // Values that compress would fit on the small disk.
        let mut value = vec![0; 100_000];
        random.fill(&mut value);
        let put =
            async || cluster.endpoint(leader).put(format!("key{number}"), value.clone()).await;
        eventually("a put", put).await;
    }
    // On a busy machine the quorum may answer too late. The member then falls back to its own state, and the test tries again.
    eventually("a snapshot that times out", async || {
        cluster.kill(stuck);
        cluster.launch(stuck).await;
        let mut maintenance = cluster.endpoint(stuck).maintenance();
        let passing_time = async {
            for _ in 0..5 {
                tokio::time::sleep(Duration::from_secs(2)).await;
                cluster.clock(stuck).leap(Duration::from_secs(120));
            }
        };
        tokio::select! {
            saved = maintenance.snapshot(SnapshotRequest {}) => match saved {
                Err(status) if status.message().contains("waiting for the applied index") => Ok(()),
                other => Err(format!("{:?}", other.map(|response| may_be_stale(&response)))),
            },
            () = passing_time => Err("it still waits".to_owned()),
        }
    })
    .await;
}
