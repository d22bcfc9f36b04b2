//! A cluster that is upgraded member by member, and downgraded again, while clients use it.
//!
//! `make upgrade` builds the last release and runs these tests with it. Each member is a process of one of two versions.
//! The checkers are those of `tests/tests/scenarios/outside`.

mod authentication;
mod autopilot;
mod cluster_versions;
mod data;
mod pauses;
mod states;
mod versions;
mod witness;

use kvorum_tests::{Cluster, Registers, eventually, seed};

use crate::outside::load::Load;
use crate::upgrade::pauses::Pauses;
use crate::upgrade::versions::{Version, Versions};

/// The number of responses between two replacements.
const ANSWERS_BETWEEN: u64 = 100;

/// An upgrade to the current version, a downgrade to the released one, and another upgrade.
const WAY: [Version; 3] = [Version::New, Version::Old, Version::New];

/// Starts three members of the released version.
async fn start(versions: &Versions) -> Cluster {
    (0..3).for_each(|member| versions.choose(member, Version::Old));
    Cluster::of(3).as_processes().start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_tells_its_version_of_kvorum() {
    let cluster = Cluster::of(1).start().await;
    let (status, version) = cluster.client().status_with_version().await.expect("a status");
    assert_eq!(version.as_deref(), Some(env!("CARGO_PKG_VERSION")));
    assert!(status.version.starts_with("3."), "tools compare {} with etcd's", status.version);
}

/// Transfers the leadership to a member, so that each version leads the other one.
pub async fn make_leader(cluster: &Cluster, member: usize) {
    let id = cluster.id(member).await;
    // Under load a transfer may time out.
    eventually("the member to lead", async || match cluster.leader().await {
        leader if leader == member => Ok(()),
        leader => Err(cluster.endpoint(leader).move_leader(id).await),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn clients_get_right_answers_while_members_are_replaced() {
    let versions = Versions::new();
    let mut cluster = start(&versions).await;
    let load = Load::start(cluster.endpoints(), seed());
    load.wait_for(ANSWERS_BETWEEN).await;
    for version in WAY {
        for member in 0..cluster.len() {
            // A downgrade may happen in a hurry, without an orderly stop.
            match version {
                Version::Old => cluster.kill(member),
                Version::New => cluster.stop(member).await,
            }
            versions.choose(member, version);
            load.starts(member);
            cluster.restart(member).await;
            load.wait_for(ANSWERS_BETWEEN).await;
            make_leader(&cluster, member).await;
            load.wait_for(ANSWERS_BETWEEN).await;
        }
    }
    load.finish("upgrade").await;
    cluster.assert_members_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the released version: make upgrade"]
async fn writes_pause_for_no_longer_than_an_election() {
    let versions = Versions::new();
    let mut cluster = start(&versions).await;
    let load = Registers::start(cluster.endpoints(), 6, "load/", seed());
    let pauses = Pauses::start(cluster.endpoints());
    load.wait_for_progress(ANSWERS_BETWEEN).await;
    for version in WAY {
        for member in 0..cluster.len() {
            make_leader(&cluster, member).await;
            load.wait_for_progress(ANSWERS_BETWEEN).await;
            pauses.say(&format!("member {member} leads"));
            cluster.stop(member).await;
            versions.choose(member, version);
            cluster.restart(member).await;
            load.wait_for_progress(ANSWERS_BETWEEN).await;
            pauses.say(&format!("member {member} is replaced by {version:?}"));
        }
    }
    let report = load.finish().await;
    eprintln!("{report:?}");
    pauses.finish().await;
    cluster.assert_members_agree().await;
}
