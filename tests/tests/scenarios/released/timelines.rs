//! A backup location of a release with four clusters: the first, its successor, a copy of the first, and an unrelated one.

use std::fs;
use std::path::Path;

use kvorum_tests::{Cluster, eventually};

use super::location::{Location, RECIPIENT};
use super::{CLUSTERS, RECORDS, Release, answers};
use crate::backup::saved::restore;
use crate::cluster::autopilot::wait_for_page;

const NAMES: [&str; 4] = ["first", "heir", "copy", "unrelated"];

fn unpacked(release: Release) -> Location {
    Location::at(release, "timelines/location")
}

/// The id of the cluster with one of [`NAMES`].
fn id(release: Release, name: &str) -> String {
    let ids = release.text("timelines/ids.txt");
    let id = ids.lines().find_map(|line| line.strip_prefix(name));
    id.expect("the cluster is listed").trim().to_owned()
}

async fn assert_has_data(release: Release, cluster: &Cluster, name: &str) {
    let data = answers::data(&cluster.endpoint(0)).await.unwrap();
    assert_eq!(data, release.text(&format!("timelines/{name}.txt")), "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_cluster_in_the_location_of_a_release_is_restored_by_its_id() {
    for release in CLUSTERS {
        let location = unpacked(release);
        for name in NAMES {
            let cluster = location.restored(&["--backup-cluster", &id(release, name)]).await;
            assert_has_data(release, &cluster, name).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_takes_the_heir_only_once_the_other_clusters_of_a_release_are_gone() {
    for release in CLUSTERS {
        let location = unpacked(release);
        let data_dir = tempfile::tempdir().unwrap();
        let flags = ["--data-dir", data_dir.path().to_str().unwrap()];
        let refusal = location.tool("restore", &flags).unwrap_err();
        for name in ["heir", "copy", "unrelated"] {
            assert!(refusal.contains(&id(release, name)), "{name} is not named: {refusal}");
        }

        let others = ["copy", "unrelated"].map(|name| id(release, name));
        for folder in fs::read_dir(location.folder.path()).unwrap().map(Result::unwrap) {
            if others.iter().any(|id| folder.file_name().to_str().unwrap().starts_with(id)) {
                fs::remove_dir_all(folder.path()).unwrap();
            }
        }
        assert_has_data(release, &location.restored(&[]).await, "heir").await;
    }
}

/// The flags of a member that restores the first cluster, as its unit file has had them since before the heir.
fn restore_flags(release: Release, location: &Location) -> Vec<String> {
    vec![
        format!("--restore-from={}", location.url()),
        format!("--backup-identity={}", location.identity),
        format!("--backup-cluster={}", id(release, "first")),
        format!("--restore-ignore={}", id(release, "copy")),
    ]
}

fn upload_flags(location: &Location) -> [String; 3] {
    [
        format!("--backup-url={}", location.url()),
        format!("--backup-recipients={RECIPIENT}"),
        "--backup-interval=50ms".to_owned(),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn an_automatic_restore_follows_the_heir_that_a_release_has_recorded() {
    for release in CLUSTERS {
        let location = unpacked(release);
        let flags = restore_flags(release, &location);
        let cluster = Cluster::of(1).as_processes().autopilot().flags(flags).start().await;
        let endpoint = cluster.endpoint(0);
        assert_eq!(endpoint.get("owner").await.unwrap().as_deref(), Some("heir"));
        assert_eq!(endpoint.get("keys/first").await.unwrap().as_deref(), Some("first"));
    }
}

/// The wait is three heartbeat intervals of the release, and that of the restoring member says nothing about them. 0.4.0 has not
/// recorded its interval, so the longest one counts. Later releases have recorded 2.4 s.
#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_watches_the_timeline_of_a_release_for_three_of_its_heartbeats() {
    for release in CLUSTERS {
        let seconds = if release.version < [0, 5, 0] { 180 } else { 7 };
        let location = unpacked(release);
        let builder = Cluster::of(1).as_processes().autopilot().flags(upload_flags(&location));
        let mut cluster = builder.flags(restore_flags(release, &location)).prepare();
        cluster.launch(0).await;
        // `/readyz` has the same reason, but only during the wait.
        let reason = format!("for {seconds} s, to see whether its cluster");
        eventually(&reason, async || match cluster.process(0).log() {
            log if log.contains(&reason) => Ok(()),
            log => Err(log),
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_replaces_the_heir_of_a_release_is_found_by_the_same_flags() {
    for release in CLUSTERS {
        let location = unpacked(release);
        let mut cluster = Cluster::of(1).as_processes().flags(upload_flags(&location)).prepare();
        let heir = id(release, "heir");
        let flags =
            ["--backup-cluster", &heir, "--backup-identity", &location.identity, "--as-successor"];
        tokio::task::block_in_place(|| restore(&cluster, Path::new(&location.url()), &flags));
        cluster.restart(0).await;
        cluster.endpoint(0).put("owner", "upgraded").await.unwrap();
        eventually("a backup", async || cluster.client().save_backup().await).await;
        cluster.stop(0).await;

        let flags = restore_flags(release, &location);
        let restored = Cluster::of(1).as_processes().autopilot().flags(flags).start().await;
        assert_eq!(restored.endpoint(0).get("owner").await.unwrap().as_deref(), Some("upgraded"));
    }
}

#[test]
fn the_record_of_a_release_names_the_current_timeline_and_the_one_that_has_ended() {
    for release in RECORDS {
        let listed = unpacked(release).tool("list", &["-w", "json"]).unwrap();
        let spans: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap();
        for (name, state) in NAMES.into_iter().zip(["ended", "current", "ambiguous", "ambiguous"]) {
            let id = id(release, name);
            let span = spans.iter().find(|span| span["cluster"].as_str().unwrap().starts_with(&id));
            assert_eq!(span.unwrap()["timeline"], state, "{name} in {listed}");
        }
    }
}

/// The heir has run with `--backup-cluster`, and has listed the timelines of that time in marker objects.
#[tokio::test(flavor = "multi_thread")]
async fn a_flag_that_a_release_has_recorded_does_not_choose_against_a_later_timeline() {
    for release in RECORDS {
        let location = unpacked(release);
        let mut later = Cluster::of(1).as_processes().flags(upload_flags(&location)).start().await;
        let header = later.endpoint(0).put("owner", "later").await.unwrap().header.unwrap();
        eventually("a backup", async || later.client().save_backup().await).await;
        later.stop(0).await;

        let flags = restore_flags(release, &location);
        let mut cluster = Cluster::of(1).as_processes().autopilot().flags(flags).prepare();
        cluster.launch(0).await;
        wait_for_page(&cluster, 0, "/readyz", &format!("{:x}-", header.cluster_id)).await;
    }
}
