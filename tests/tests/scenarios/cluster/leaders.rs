//! Transfers of the leadership.

use kvorum_tests::{Cluster, Registers, eventually, seed};
use tonic::Status;

use crate::operators::run;

#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_moves_to_the_requested_member_under_load() {
    let cluster = Cluster::of(3).start().await;
    let load = Registers::start(cluster.endpoints(), 4, "move", seed());
    load.wait_for_progress(20).await;
    for round in 0..6 {
        let leader = cluster.leader().await;
        let target = (leader + 1 + round % 2) % 3;
        let id = cluster.id(target).await;
        let before = cluster.endpoint(leader).status().await.unwrap().raft_term;
        let moved = eventually("the leadership to be handed over", async || {
            let leader = cluster.leader().await;
            if leader == target {
                Ok(())
            } else {
                Err(cluster.endpoint(leader).move_leader(id).await)
            }
        });
        moved.await;
        assert!(cluster.endpoint(target).status().await.unwrap().raft_term > before);
        load.wait_for_progress(20).await;
    }
    // A transfer to the leader itself changes nothing.
    let leader = cluster.leader().await;
    let term = cluster.endpoint(leader).status().await.unwrap().raft_term;
    cluster.endpoint(leader).move_leader(cluster.id(leader).await).await.unwrap();
    let found: Result<_, Status> = cluster.endpoint(leader).status().await;
    assert_eq!(found.unwrap().raft_term, term);
    load.finish().await;
    cluster.assert_members_agree().await;
}

/// Regression test: the command stopped at the first endpoint that gave no status.
#[tokio::test(flavor = "multi_thread")]
async fn move_leader_finds_the_leader_behind_an_endpoint_that_does_not_answer() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let paused = (cluster.leader().await + 1) % 3;
    let target = (paused + 1) % 3;
    let id = cluster.id(target).await;
    cluster.pause(paused);
    let urls = cluster.client_urls();
    let endpoints =
        [paused, target, (target + 1) % 3].map(|member| urls[member].as_str()).join(",");
    let line = format!("--endpoints {endpoints} --command-timeout 3s move-leader {id:x}");
    let arguments: Vec<&str> = line.split(' ').collect();
    let warnings = eventually("the transfer", async || match run("kvorumctl", &arguments, &[]) {
        (0, _, warnings) => Ok(warnings),
        said => Err(said),
    })
    .await;
    assert!(warnings.contains(&format!("skipping {}", urls[paused])), "{warnings}");
}
