//! A cluster that grows from the data of a release, and whose members are restarted one by one under load.
//!
//! The tests in `upgrade` do this with the released executables, which take too long to build for the suite.

use kvorum_tests::{Cluster, Registers, seed};

use super::{CONVERTED, OLD_LAYOUT, Release, SEGMENTS, answers, end_alarms, unpacked};

/// The number of acknowledged writes between two restarts.
const WRITES_BETWEEN: u64 = 30;

/// Starts a member on a release's data, and adds two that get it as a snapshot.
async fn grow(release: Release) -> Cluster {
    let mut cluster = unpacked(release);
    cluster.restart(0).await;
    let first = cluster.endpoint(0);
    end_alarms(&first).await;
    let id = cluster.client().status().await.expect("a status").leader;
    first.member_update(id, &cluster.peer_url(0)).await.expect("it has another port now");
    for _ in 0..2 {
        let member = cluster.add_member(false).await;
        let data = answers::data(&cluster.endpoint(member)).await.expect("the member answers");
        // The first lines have the hash at the compaction, which a member knows only if it saw that compaction.
        let rest = |text: &str| text.splitn(3, '\n').last().map(str::to_owned);
        assert_eq!(rest(&data), rest(&release.text("answers.txt")));
    }
    cluster
}

/// Restarts each member under load. None converts its directory a second time.
async fn roll(release: Release) {
    let mut cluster = grow(release).await;
    let released = cluster.endpoint(0).hash_kv(0).await.expect("a hash");
    let load = Registers::start(cluster.endpoints(), 4, "load/", seed());
    for member in 0..cluster.len() {
        load.wait_for_progress(WRITES_BETWEEN).await;
        let conversions =
            |cluster: &mut Cluster| cluster.process(member).log().matches(CONVERTED).count();
        let before = conversions(&mut cluster);
        cluster.stop(member).await;
        cluster.restart(member).await;
        assert_eq!(conversions(&mut cluster), before);
    }
    load.wait_for_progress(WRITES_BETWEEN).await;
    load.finish().await;
    cluster.assert_members_agree().await;
    for endpoint in cluster.endpoints() {
        let now = endpoint.hash_kv(released.hash_revision).await.expect("a hash");
        assert_eq!(now.hash, released.hash);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_a_converted_layout_restarts_member_by_member() {
    for release in OLD_LAYOUT {
        roll(release).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_released_segments_restarts_member_by_member() {
    for release in SEGMENTS {
        roll(release).await;
    }
}
