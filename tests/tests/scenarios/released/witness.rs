//! Two members of a release with their witness. `m0` holds the witness, and has writes that `m1` lacks.

use std::fs;

use kvorum_tests::eventually;

use super::sockets::{AUTOPILOT, SocketCluster, WITNESS_FOLDER, wait_for_release, witness_holder};
use super::{CLUSTERS, RECORDS, Release, answers, files_below, write_sparse};

fn unpacked(release: Release) -> SocketCluster {
    let cluster = SocketCluster::new(&["m0", "m1"]);
    write_sparse(files_below(&release.path("witness/data"), &cluster.path("")));
    cluster
}

async fn assert_has_data(release: Release, cluster: &SocketCluster, name: &str) {
    let endpoint = cluster.ready(name).await;
    // A linearizable request fails while the leader changes.
    let data = eventually("the data", async || answers::data(&endpoint).await).await;
    assert_eq!(data, release.text("witness/answers.txt"), "{name}");
    let members = eventually("the members", async || answers::cluster(&endpoint).await).await;
    assert_eq!(members, release.text("witness/cluster.txt"), "{name}");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn the_holder_of_a_release_serves_alone_until_its_peer_has_caught_up() {
    for release in CLUSTERS {
        let mut cluster = unpacked(release);
        let location = cluster.path(WITNESS_FOLDER);
        let holder = witness_holder(&location).await.expect("the release has left a holder");
        cluster.launch_with_witness("m0");
        assert_has_data(release, &cluster, "m0").await;
        let endpoint = cluster.endpoint("m0");
        let put = eventually("a put", async || endpoint.put("owner", "upgraded").await).await;
        assert_eq!(put.header.unwrap().member_id, holder);

        cluster.launch_with_witness("m1");
        wait_for_release(&location).await;
        let follower = cluster.ready("m1").await;
        let owner = eventually("a read", async || follower.get("owner").await).await;
        assert_eq!(owner.as_deref(), Some("upgraded"));
        let held = eventually("a read", async || follower.get("keys/held").await).await;
        assert_eq!(held.as_deref(), Some("held"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_member_waits_for_the_holder_in_the_record_of_a_release() {
    for release in CLUSTERS {
        let mut cluster = unpacked(release);
        cluster.launch_with_witness("m1");
        cluster.wait_for_page("m1", "/readyz?verbose", "(m0) holds the witness").await;
        cluster.launch_with_witness("m0");
        assert_has_data(release, &cluster, "m1").await;
    }
}

/// `m1` stays down. It was away for the whole hold, so it cannot recognise the older record, and could be elected with it.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn the_witness_file_of_a_release_exposes_a_record_that_was_rolled_back() {
    for release in CLUSTERS {
        let mut cluster = unpacked(release);
        let location = cluster.path(WITNESS_FOLDER);
        fs::remove_dir_all(&location).unwrap();
        write_sparse(files_below(&release.path("witness/older-record"), &location));
        cluster.launch_with_witness("m0");
        let reason = "the record is older than one that was seen";
        cluster.wait_for_page("m0", "/readyz?verbose", reason).await;
    }
}

/// At the new URL the member would find its own record, with itself as the holder. But that record could be an outdated copy.
#[tokio::test(flavor = "multi_thread")]
async fn the_holder_of_a_release_does_not_use_its_witness_at_another_url() {
    for release in RECORDS {
        let mut cluster = unpacked(release);
        let witness = format!("--witness-url=file://{}", cluster.path(WITNESS_FOLDER).display());
        cluster.launch("m0", &[&AUTOPILOT[..], &[&witness]].concat());
        cluster.wait_for_page("m0", "/readyz?verbose", "its --witness-url has changed").await;
    }
}
