//! A member without a quorum, whose users may be older than those of its cluster.

use std::fs;
use std::time::Duration;

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::{Cluster, Endpoint, eventually};

use super::client::{User, enable, members};
use crate::cluster::autopilot::wait_for_page;
use crate::operators::control;

/// The error of a snapshot. None if the member sends one.
async fn snapshot_error(endpoint: &Endpoint) -> Option<String> {
    eventually("a status", async || {
        endpoint
            .status()
            .await
            .err()
            .filter(|error| error.code() == tonic::Code::Unavailable)
            .map_or(Ok(()), Err)
    })
    .await;
    let snapshot = endpoint.maintenance().snapshot(pb::SnapshotRequest {}).await;
    snapshot.err().map(|status| status.message().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_crashes_after_auth_enable_gives_no_snapshot_to_a_client_without_a_user() {
    let mut cluster = Cluster::of(3).as_processes().flags(["--bcrypt-cost=4"]).start().await;
    let root = enable(&cluster).await;
    // The login has written the key of tokens. After this, `auth enable` is the last write.
    root.auth().auth_disable(root.request(pb::AuthDisableRequest {})).await.unwrap();
    root.auth().auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    (0..3).for_each(|member| cluster.kill(member));
    cluster.launch(0).await;
    let error = snapshot_error(&cluster.endpoint(0)).await.expect("the snapshot is refused");
    assert!(error.contains("kvorum snapshot salvage"), "{error}");
}

/// The followers may have synced the change, and a later leader may have acknowledged it.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_users_that_is_only_in_the_log_closes_a_member_without_a_quorum() {
    let mut cluster = members(3).in_memory().start().await;
    let leader = cluster.leader().await;
    let nobody = User { endpoint: cluster.endpoint(leader), token: None };
    eventually("root", async || nobody.add_user("root").await).await;
    nobody.grant_role("root", "root").await.unwrap();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.into_iter().for_each(|member| cluster.slow_disk(member, Duration::from_secs(3)));
    let mut auth = nobody.auth();
    let enabling = tokio::spawn(async move { auth.auth_enable(pb::AuthEnableRequest {}).await });
    eventually("the entry", async || {
        let status = cluster.server(leader).status();
        if status.last_index > status.applied_index { Ok(()) } else { Err(status) }
    })
    .await;
    followers.into_iter().for_each(|member| cluster.pause(member));

    let read = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    let (read, snapshot) =
        tokio::join!(nobody.endpoint.range(read), snapshot_error(&nobody.endpoint));
    assert!(read.is_err() && snapshot.is_some(), "{read:?} {snapshot:?}");
    enabling.abort();
}

/// Regression: the snapshot was refused, with the advice to stop the member, which would have lost the data.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_member_gives_its_data_to_root_alone_if_its_directory_is_deleted() {
    for count in [1, 3] {
        let mut cluster =
            Cluster::of(count).as_processes().flags(["--bcrypt-cost=4"]).start().await;
        // Nobody logs in, so the single member would have to write the key of tokens first.
        for line in ["user add root:root", "user grant-role root root", "auth enable"] {
            assert_eq!(control(&cluster, 0, line).0, 0, "{line}");
        }
        // A checkpoint may add a file meanwhile.
        eventually("the deletion", async || fs::remove_dir_all(cluster.data_dir(0))).await;
        wait_for_page(&cluster, 0, "/readyz", "was deleted or moved").await;
        (1..count).for_each(|member| cluster.kill(member));

        let saved = tempfile::tempdir().unwrap();
        let file = saved.path().join("rescued.db");
        let save =
            |user: &str| control(&cluster, 0, &format!("snapshot save {}{user}", file.display()));
        for stranger in ["", " --user root:wrong"] {
            assert_ne!(save(stranger).0, 0, "{stranger}");
        }
        assert!(!file.exists());
        let saved = save(" --user root:root");
        assert!(saved.0 == 0 && file.exists(), "{saved:?}");
    }
}
