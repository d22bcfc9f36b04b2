//! Two members of a release with authentication, autopilot and a witness, after a stop and after two kills.
//!
//! Each kill came right after a change of the auth state. That change is the last entry of both logs, and neither log marks it as
//! committed.

use kvorum_disk::RealDisk;
use kvorum_proto::entry::{CommandKind, Entry};
use kvorum_tests::eventually;
use kvorum_wal::inspect::{self, Record};
use prost::Message;

use super::sockets::SocketCluster;
use super::users::{assert_access, assert_refused, client};
use super::{RECORDS, Release, answers, files_below, write_sparse};

const MEMBERS: [&str; 2] = ["m0", "m1"];

fn unpacked(release: Release, moment: &str) -> SocketCluster {
    let cluster = SocketCluster::new(&MEMBERS);
    let data = release.path("authentication").join(moment).join("data");
    write_sparse(files_below(&data, &cluster.path("")));
    cluster
}

/// The kill is a matter of timing, so this checks that the data has the case that its tests are about.
fn assert_logs_end_with_unmarked_auth_change(cluster: &SocketCluster) {
    for name in MEMBERS {
        let mut last_payload = Vec::new();
        let log = cluster.path(name).join("member/wal");
        let summary = inspect::dump(&RealDisk::new(), &log, &mut |shown| {
            if let Record::Entry { payload, .. } = shown.record {
                last_payload = payload.to_vec();
            }
        });
        let summary = summary.unwrap();
        assert!(summary.committed.unwrap().index < summary.last.unwrap().index, "{summary:?}");
        let batches = Entry::decode(&last_payload[..]).unwrap().batches;
        let commands = batches.iter().flat_map(|batch| &batch.commands);
        let kinds: Vec<CommandKind> = commands.map(|command| command.kind()).collect();
        assert_eq!(kinds, [CommandKind::Auth], "{name}");
    }
}

/// Starts both members, and waits until each of them serves.
async fn start(cluster: &mut SocketCluster) {
    for name in MEMBERS {
        cluster.launch_with_witness(name);
    }
    for name in MEMBERS {
        cluster.wait_for_page(name, "/readyz", "200 OK").await;
    }
}

/// Checks the users at each member. Then turns authentication off, and checks the keys, leases and members.
async fn assert_has_state(release: Release, cluster: &SocketCluster, reader_password: &str) {
    let endpoints = MEMBERS.map(|name| cluster.endpoint(name));
    for endpoint in &endpoints {
        let refusal = endpoint.get("key/00").await.unwrap_err();
        assert_eq!(refusal.message(), "etcdserver: user name is empty");
        assert_access(release, endpoint, reader_password).await;
    }
    client(&endpoints[0], "root", "secret").auth_disable().await.unwrap();
    for endpoint in &endpoints {
        let data = eventually("the data", async || answers::data(endpoint).await).await;
        assert_eq!(data, release.text("authentication/answers.txt"));
        let members = eventually("the members", async || answers::cluster(endpoint).await).await;
        assert_eq!(members, release.text("authentication/cluster.txt"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_stopped_cluster_of_a_release_keeps_its_users_and_privileges() {
    for release in RECORDS {
        let mut cluster = unpacked(release, "stopped");
        start(&mut cluster).await;
        assert_has_state(release, &cluster, "password").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_cluster_of_a_release_that_was_killed_after_auth_enable_needs_a_user() {
    for release in RECORDS {
        let mut cluster = unpacked(release, "killed-after-enable");
        assert_logs_end_with_unmarked_auth_change(&cluster);
        start(&mut cluster).await;
        assert_has_state(release, &cluster, "password").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_cluster_of_a_release_that_was_killed_after_a_change_of_password_refuses_the_old_one() {
    for release in RECORDS {
        let mut cluster = unpacked(release, "killed-after-passwd");
        assert_logs_end_with_unmarked_auth_change(&cluster);
        start(&mut cluster).await;
        for name in MEMBERS {
            let outdated = client(&cluster.endpoint(name), "reader", "password");
            assert_refused(outdated.get("key/00").await, "authentication failed");
        }
        assert_has_state(release, &cluster, "changed").await;
    }
}
