//! Data directories and snapshots pass between the released executable and the current one, in both directions.

use kvorum_disk::RealDisk;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint, eventually};
use kvorum_wal::inspect::{self, Summary};
use pb::auth_client::AuthClient;

use super::versions::{Version, Versions};
use crate::released::answers;

/// Writes keys, a deletion, a compaction and a lease with a key. `round` begins at 1.
async fn write_round(endpoint: &Endpoint, round: i64) {
    let mut revision = 0;
    for number in 0..20 {
        let put = endpoint.put(format!("key{}", number % 7), format!("{round}.{number}")).await;
        revision = put.unwrap().header.unwrap().revision;
    }
    endpoint.delete(format!("key{round}")).await.unwrap();
    endpoint.compact(revision - 5).await.unwrap();
    endpoint.grant(round, 10_000).await.unwrap();
    endpoint.put_leased(format!("leased{round}"), "1", round).await.unwrap();
}

async fn add_user(endpoint: &Endpoint, name: String) {
    let options = Some(kvorum_proto::api::authpb::UserAddOptions { no_password: true });
    let request = pb::AuthUserAddRequest { name, options, ..Default::default() };
    AuthClient::new(endpoint.channel()).user_add(request).await.unwrap();
}

/// The keys and leases of a member as text, and its users.
async fn content(endpoint: &Endpoint) -> (String, Vec<String>) {
    // A linearizable read makes the member catch up.
    endpoint.get("key0").await.unwrap();
    let listed = AuthClient::new(endpoint.channel()).user_list(pb::AuthUserListRequest {}).await;
    let users = listed.unwrap().into_inner().users;
    // At the revision of a compaction, the hash depends on whether the member saw that compaction.
    let data = answers::data(endpoint).await.unwrap();
    let lines = data.lines().enumerate().filter(|(number, _)| *number != 1);
    (lines.map(|(_, line)| format!("{line}\n")).collect(), users)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_stopped_or_killed_member_keeps_keys_leases_and_users_in_both_directions() {
    let versions = Versions::new();
    versions.choose(0, Version::Old);
    let mut cluster = Cluster::of(1).as_processes().start().await;
    let steps =
        [(Version::New, false), (Version::Old, false), (Version::New, true), (Version::Old, true)];
    for (round, (version, is_killed)) in (1..).zip(steps) {
        write_round(&cluster.endpoint(0), round).await;
        add_user(&cluster.endpoint(0), format!("user{round}")).await;
        let before = content(&cluster.endpoint(0)).await;
        if is_killed {
            cluster.kill(0)
        } else {
            cluster.stop(0).await
        }
        versions.choose(0, version);
        cluster.restart(0).await;
        assert_eq!(content(&cluster.endpoint(0)).await, before, "round {round}");
    }
}

/// Reads the log of a stopped member.
fn log_summary(cluster: &Cluster, member: usize) -> Summary {
    inspect::verify(&RealDisk::new(), &cluster.data_dir(member).join("member/wal")).unwrap()
}

/// Makes member 2 miss writes that the others have purged. Then it runs `receiver`, and they run `sender`.
async fn assert_snapshot_arrives(sender: Version, receiver: Version) {
    let versions = Versions::new();
    let cluster = Cluster::of(3).as_processes().flags(["--snapshot-catchup-entries=1"]);
    let mut cluster = versions.start(cluster, Version::New).await;
    write_round(&cluster.endpoint(0), 1).await;
    cluster.stop(2).await;
    let last_received = log_summary(&cluster, 2).last;
    eventually("a leader", async || cluster.endpoint(0).get("key0").await).await;
    write_round(&cluster.endpoint(0), 2).await;
    // After a compaction, a defragmentation returns once the log is purged.
    for member in 0..2 {
        cluster.endpoint(member).maintenance().defragment(pb::DefragmentRequest {}).await.unwrap();
    }
    for member in 0..2 {
        cluster.stop(member).await;
        assert!(log_summary(&cluster, member).purged > last_received, "member {member}");
        versions.choose(member, sender);
        cluster.restart(member).await;
    }
    versions.choose(2, receiver);
    cluster.restart(2).await;
    let expected = content(&cluster.endpoint(0)).await;
    assert_eq!(content(&cluster.endpoint(2)).await, expected);
    eventually("the line about the snapshot", async || {
        let log = std::fs::read_to_string(cluster.data_dir(2).with_file_name("m2.log")).unwrap();
        if log.contains("snapshot installed") { Ok(()) } else { Err(log) }
    })
    .await;
    // The snapshot is durable.
    cluster.kill(2);
    cluster.restart(2).await;
    assert_eq!(content(&cluster.endpoint(2)).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_snapshot_goes_from_the_release_to_this_version() {
    assert_snapshot_arrives(Version::Old, Version::New).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_snapshot_goes_from_this_version_to_the_release() {
    assert_snapshot_arrives(Version::New, Version::Old).await;
}
