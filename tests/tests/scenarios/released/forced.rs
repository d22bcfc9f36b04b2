//! The autopilot's files of a release, in a cluster whose member `m0` was forced to form a new cluster.
//!
//! `m2` has joined the forced cluster. `m1` knows that the force has removed it. `m3` is an empty member that waits to join.

use std::fs;
use std::path::PathBuf;

use kvorum_tests::{WAIT_MAX, eventually};

use super::sockets::{AUTOPILOT, SocketCluster, peer_url};
use super::{CLUSTERS, Release, answers, files_below, write_sparse};
use crate::damage::files::contents;

fn unpacked(release: Release) -> SocketCluster {
    let cluster = SocketCluster::new(&["m0", "m1", "m2"]);
    write_sparse(files_below(&release.path("forced/data"), &cluster.path("")));
    cluster
}

fn launch_voters(cluster: &mut SocketCluster) {
    cluster.launch("m0", &AUTOPILOT);
    cluster.launch("m2", &AUTOPILOT);
}

/// Checks the keys and leases of a member. Returns the member's id.
async fn assert_has_data(release: Release, cluster: &SocketCluster, name: &str) -> u64 {
    let endpoint = cluster.ready(name).await;
    // A linearizable request fails while the leader changes.
    let data = eventually("the data", async || answers::data(&endpoint).await).await;
    assert_eq!(data, release.text("forced/answers.txt"), "{name}");
    endpoint.status().await.unwrap().header.unwrap().member_id
}

/// The folders in which a member keeps its data from before the force.
fn preserved(cluster: &SocketCluster, name: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.path(name)).unwrap().map(Result::unwrap);
    let is_preserved =
        |it: &fs::DirEntry| it.file_name().to_str().unwrap().starts_with("member.before-");
    entries.filter(is_preserved).map(|entry| entry.path()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_force_that_a_release_has_carried_out_is_not_repeated() {
    for release in CLUSTERS {
        let mut cluster = unpacked(release);
        let [old_data] = &preserved(&cluster, "m2")[..] else { panic!("m2 has one such folder") };
        let old_files = contents(old_data);
        let known_urls = fs::read_to_string(cluster.path("m0/member/known-urls")).unwrap();
        assert!(known_urls.starts_with("forced\n"), "{known_urls}");

        cluster.launch("m0", &[&AUTOPILOT[..], &["--force-new-cluster"]].concat());
        cluster.launch("m2", &AUTOPILOT);
        for name in ["m0", "m2"] {
            assert_has_data(release, &cluster, name).await;
        }
        let endpoint = cluster.endpoint("m0");
        let members = eventually("the members", async || answers::cluster(&endpoint).await).await;
        assert_eq!(members, release.text("forced/cluster.txt"));
        eventually("a put", async || endpoint.put("owner", "upgraded").await).await;

        assert!(cluster.take("m0").log().contains("--force-new-cluster is ignored"));
        assert_eq!(fs::read_to_string(cluster.path("m0/member/known-urls")).unwrap(), known_urls);
        assert!(contents(old_data) == old_files, "the data from before the force has changed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_a_force_has_removed_does_not_start_without_autopilot() {
    for release in CLUSTERS {
        let mut cluster = unpacked(release);
        cluster.launch("m1", &[]);
        let mut process = cluster.take("m1");
        process.wait(WAIT_MAX);
        assert!(process.log().contains("a forced member has removed this one"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_a_force_has_removed_joins_again_and_keeps_its_old_data() {
    for release in CLUSTERS {
        let mut cluster = unpacked(release);
        let old_log = contents(&cluster.path("m1/member/wal"));
        launch_voters(&mut cluster);
        cluster.launch("m1", &AUTOPILOT);
        let id = assert_has_data(release, &cluster, "m1").await;
        let old_data = cluster.path(&format!("m1/member.before-{id:x}"));
        let kept_log = contents(&old_data.join("wal"));
        assert!(kept_log.values().eq(old_log.values()), "the old log has changed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_member_of_a_release_remembers_its_id_and_the_member_with_data() {
    for release in CLUSTERS {
        let mut cluster = unpacked(release);
        let drawn_id = fs::read_to_string(cluster.path("m3/member/id")).unwrap();
        // `m3` lists only itself, so it would bootstrap a cluster if it had forgotten `m0`.
        cluster.launch("m3", &AUTOPILOT);
        cluster.wait_for_page("m3", "/readyz?verbose", &peer_url("m0")).await;
        launch_voters(&mut cluster);
        let id = assert_has_data(release, &cluster, "m3").await;
        assert_eq!(format!("{id:016x}\n"), drawn_id);
    }
}
