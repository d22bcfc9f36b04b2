//! A member changes its version in each state in which it can keep running, and then finds its cluster.

use std::fs;

use kvorum_tests::{Cluster, ClusterBuilder, eventually};

use super::versions::{Version, Versions};
use crate::cluster::autopilot::{wait_for_page, wait_for_readyz};

/// The texts in `/readyz` of a member that waits before it has opened its log, and after.
const SEARCHING: &str = "waits to join";
const OPEN: &str = "linearizable_read";

/// The versions of member 0, which begins with that of its peers.
const WAYS: [[Version; 3]; 2] =
    [[Version::Old, Version::New, Version::Old], [Version::New, Version::Old, Version::New]];

/// A state of member 0, and how it gets there.
struct Case {
    state: &'static str,
    has_autopilot: bool,
    /// True if the cluster has run, and has a key.
    has_key: bool,
    /// Changes the stopped member.
    prepare: fn(&mut Cluster),
    /// The text in `/readyz` once it waits.
    page: &'static str,
}

fn write(cluster: &Cluster, name: &str, text: &str) {
    fs::create_dir_all(cluster.data_dir(0).join("member")).unwrap();
    fs::write(cluster.data_dir(0).join("member").join(name), text).unwrap();
}

fn builder(has_autopilot: bool) -> ClusterBuilder {
    let builder = Cluster::of(3).as_processes();
    if has_autopilot { builder.autopilot() } else { builder }
}

async fn start_with_key(versions: &Versions, version: Version, has_autopilot: bool) -> Cluster {
    let cluster = versions.start(builder(has_autopilot), version).await;
    eventually("a put", async || cluster.endpoint(0).put("key", "value").await).await;
    cluster.wait_synced().await;
    cluster
}

async fn assert_has_key(cluster: &Cluster, member: usize) {
    let value = eventually("a get", async || cluster.endpoint(member).get("key").await).await;
    assert_eq!(value.as_deref(), Some("value"));
}

/// Runs member 0 in each version until `/readyz` has the text `page`, and checks its state after each run.
async fn assert_keeps(
    cluster: &mut Cluster,
    versions: &Versions,
    way: [Version; 3],
    flags: &[&str],
    page: &str,
    state: &str,
) {
    for version in way {
        versions.choose(0, version);
        cluster.launch_with(0, flags);
        wait_for_page(cluster, 0, "/readyz?verbose", page).await;
        cluster.kill(0);
        assert_eq!(versions.state_of(cluster, 0), state, "after {version:?} of {way:?}");
    }
}

impl Case {
    async fn run(&self, versions: &Versions, way: [Version; 3]) {
        (0..3).for_each(|member| versions.choose(member, way[0]));
        let mut cluster = match self.has_key {
            true => start_with_key(versions, way[0], self.has_autopilot).await,
            false => builder(self.has_autopilot).prepare(),
        };
        (0..3).filter(|_| self.has_key).for_each(|member| cluster.kill(member));
        (self.prepare)(&mut cluster);
        assert_keeps(&mut cluster, versions, way, &[], self.page, self.state).await;
        versions.choose(0, way[1]);
        for member in 0..3 {
            cluster.launch(member).await;
        }
        wait_for_readyz(&cluster, 0).await;
        if self.has_key {
            assert_has_key(&cluster, 0).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_member_that_waits_keeps_its_state_in_either_version() {
    let versions = Versions::new();
    let member =
        Case { state: "member", has_autopilot: false, has_key: true, prepare: |_| (), page: OPEN };
    let searching = Case { has_autopilot: true, page: SEARCHING, ..member };
    let cases = [
        Case { state: "bootstrapping", has_key: false, ..member },
        Case { state: "empty", has_key: false, ..searching },
        Case { state: "empty", prepare: |it| it.wipe(0), ..searching },
        Case { state: "outdated", prepare: |it| write(it, "outdated", "vote 999\n"), ..member },
        Case {
            state: "damaged",
            prepare: |it| write(it, "unusable", "a lost record"),
            ..searching
        },
        Case {
            state: "removed",
            prepare: |it| write(it, "removed", "member 1 was removed from cluster 1 by force\n"),
            ..searching
        },
        member,
    ];
    for case in cases {
        for way in WAYS {
            case.run(&versions, way).await;
        }
    }
}

/// One voter of five gives member 0 its id, and the two are no majority that could record its start.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_member_without_data_keeps_its_id_in_either_version() {
    let versions = Versions::new();
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "a secret for tests only").unwrap();
    let secret = format!("--autopilot-secret-file={}", secret.path().display());
    for way in WAYS {
        (0..5).for_each(|member| versions.choose(member, way[0]));
        let mut cluster = Cluster::of(5).as_processes().prepare();
        (1..4).for_each(|member| cluster.launch_with(member, &[]));
        eventually("a put", async || cluster.endpoint(1).put("key", "value").await).await;
        (2..4).for_each(|member| cluster.kill(member));
        let existing = "--initial-cluster-state=existing";
        assert_keeps(&mut cluster, &versions, way, &[existing], OPEN, "joining").await;
        write(&cluster, "unusable", "it has lost the log that a peer has seen");
        let autopilot = [existing, "--autopilot", &secret];
        assert_keeps(&mut cluster, &versions, way, &autopilot, SEARCHING, "refused").await;

        // No peer has really seen another log, so the member may still join under its id.
        versions.choose(0, way[1]);
        (2..4).for_each(|member| cluster.launch_with(member, &[]));
        cluster.launch_with(0, &[existing]);
        assert_has_key(&cluster, 0).await;
    }
}

/// With autopilot the flag counts once, whichever version has carried the force out.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_forced_member_forces_once_in_either_version() {
    let versions = Versions::new();
    for way in WAYS {
        let mut cluster = start_with_key(&versions, way[0], true).await;
        cluster.kill(0);
        cluster.wipe(1);
        cluster.wipe(2);
        cluster.launch_with(0, &["--force-new-cluster"]);
        wait_for_readyz(&cluster, 0).await;
        for member in 1..3 {
            cluster.launch(member).await;
            wait_for_readyz(&cluster, member).await;
        }
        let id = cluster.id(1).await;
        for version in &way[1..] {
            cluster.kill(0);
            assert_eq!(versions.state_of(&cluster, 0), "forced");
            versions.choose(0, *version);
            cluster.launch_with(0, &["--force-new-cluster"]);
            assert_has_key(&cluster, 0).await;
            let members = eventually("a list", async || cluster.endpoint(0).member_list().await);
            assert!(members.await.iter().any(|member| member.id == id), "{version:?} of {way:?}");
        }
    }
}

/// The release must keep the record in the file `lifecycle` as it is.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn a_member_that_remembers_a_split_brain_is_rolled_back() {
    let versions = Versions::new();
    let mut cluster = start_with_key(&versions, Version::New, false).await;
    cluster.kill(0);
    cluster.launch_with(0, &["--force-new-cluster"]);
    let record = cluster.data_dir(1).join("member/lifecycle");
    let saved = eventually("the record", async || fs::read(&record)).await;
    cluster.kill(0);
    for version in [Version::Old, Version::New] {
        cluster.kill(1);
        versions.choose(1, version);
        cluster.launch(1).await;
        assert_has_key(&cluster, 1).await;
        assert_eq!(fs::read(&record).unwrap(), saved);
    }
}
