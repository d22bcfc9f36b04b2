//! Two members with a witness in a folder, whose versions change while one of them holds the witness.

use std::path::Path;

use kvorum_tests::{Cluster, eventually, seed};

use super::versions::{Version, Versions};
use super::{ANSWERS_BETWEEN, WAY};
use crate::cluster::autopilot::wait_for_page;
use crate::outside::load::Load;
use crate::released::sockets::{wait_for_release, witness_holder};

/// Kills `victim` at a moment when it does not hold the witness, so that the other member can continue alone.
async fn kill_without_hold(cluster: &mut Cluster, load: &Load, location: &Path, victim: usize) {
    let id = cluster.id(victim).await;
    loop {
        wait_for_release(location).await;
        cluster.kill(victim);
        // On a busy machine a leader takes the witness whenever its follower is slow, even just before the kill.
        if witness_holder(location).await != Some(id) {
            return;
        }
        load.starts(victim);
        cluster.restart(victim).await;
    }
}

/// Each member changes its version while it holds the witness and its peer is dead. So each version reads the record that the
/// other one has written, and each version is the holder for a follower of the other one. The load's checkers find
/// a write that was acknowledged during a hold and is lost afterwards.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn the_holder_of_a_witness_changes_its_version_and_serves_alone() {
    let versions = Versions::new();
    let location = tempfile::tempdir().unwrap();
    let location = location.path();
    (0..2).for_each(|member| versions.choose(member, Version::Old));
    let flags = [format!("--witness-url=file://{}", location.display())];
    let mut cluster = Cluster::of(2).as_processes().flags(flags).start().await;
    for member in 0..2 {
        wait_for_page(&cluster, member, "/metrics", "\nkvorum_witness_has_vote 1").await;
    }
    let load = Load::start(cluster.endpoints(), seed());
    load.wait_for(ANSWERS_BETWEEN).await;

    for version in WAY {
        for (holder, peer) in [(0, 1), (1, 0)] {
            let id = cluster.id(holder).await;
            kill_without_hold(&mut cluster, &load, location, peer).await;
            eventually("a hold", async || match witness_holder(location).await {
                Some(found) if found == id => Ok(()),
                other => Err(other),
            })
            .await;
            load.wait_for(ANSWERS_BETWEEN).await;

            cluster.stop(holder).await;
            versions.choose(holder, version);
            load.starts(holder);
            cluster.restart(holder).await;
            load.wait_for(ANSWERS_BETWEEN).await;

            load.starts(peer);
            cluster.restart(peer).await;
        }
    }
    wait_for_release(location).await;
    load.finish("upgrade with a witness").await;
    cluster.assert_members_agree().await;
}
