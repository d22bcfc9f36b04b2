//! Elections that begin before the election timeout, and faults that must not cause one.

use std::time::Duration;

use kvorum_consensus::Lane;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use tokio::sync::mpsc;

use crate::harness::{Blocked, Cluster, PATIENCE, Plan, body_of, simulate, sleep, timeout};

/// Members whose election timeout is longer than any test waits. They bootstrap with the usual one, which ends a split vote.
async fn patient_cluster() -> Cluster {
    let mut cluster = Cluster::start(Plan::members(3)).await;
    cluster.plan.adjust = |it| it.election_timeout = 3 * PATIENCE;
    for id in cluster.ids() {
        cluster.all_serve().await;
        let disk = cluster.take(id).stop().await;
        cluster.all_serve().await;
        cluster.restart(id, disk).await;
    }
    cluster.all_serve().await;
    cluster
}

#[test]
fn a_dead_leader_is_replaced_in_one_term_without_the_election_timeout() {
    simulate(|| async {
        let mut cluster = patient_cluster().await;
        for _ in 0..3 {
            let old = cluster.leader().await;
            let term = cluster.node(old).member.status().term;
            let revision = cluster.node(old).put("key", "old").await.expect("a put");
            let disk = cluster.take(old).kill().await;
            assert_eq!(cluster.nodes[0].put("key", "value").await.expect("no error"), revision + 1);
            assert_eq!(cluster.nodes[0].member.status().term, term + 1);
            cluster.restart(old, disk).await;
            cluster.all_serve().await;
        }
        cluster.stop().await;
    });
}

#[test]
fn the_voter_with_the_best_log_stands() {
    simulate(|| async {
        for is_lowest_behind in [false, true] {
            let mut cluster = patient_cluster().await;
            let old = cluster.leader().await;
            let one = cluster.other_than(old).id;
            let other = cluster.third(old, one);
            let (behind, ahead) = if is_lowest_behind { (one, other) } else { (other, one) };
            cluster.network.set_filter(move |from, to, lane, _| {
                (from, to, lane) != (old, behind, Lane::Append)
            });
            cluster.node(old).put("key", "value").await.expect("two are a quorum");
            let term = cluster.node(old).member.status().term;
            cluster.take(old).kill().await;
            assert_eq!(cluster.node(behind).get("key").await.as_deref(), Some("value"));
            assert_eq!(
                (cluster.leader().await, cluster.node(ahead).member.status().term),
                (ahead, term + 1)
            );
            cluster.stop().await;
        }
    });
}

/// For one follower the leader looks dead. The other hears it, though it cannot connect to it either.
#[test]
fn a_leader_that_a_quorum_hears_stays() {
    simulate(|| async {
        let cluster = patient_cluster().await;
        let leader = cluster.leader().await;
        let term = cluster.node(leader).member.status().term;
        let cut = cluster.other_than(leader).id;
        let (questions, mut asked) = mpsc::unbounded_channel::<MemberId>();
        cluster.network.observe(move |from, _, _, message| {
            if matches!(body_of(message), Body::ProbeRequest(it) if it.lost_leader.is_some()) {
                let _ = questions.send(from);
            }
        });
        cluster.network.block(cluster.third(leader, cut), leader, Blocked::Refused);
        cluster.network.block(cut, leader, Blocked::Refused);
        cluster.network.block(leader, cut, Blocked::Refused);
        for _ in 0..10 {
            cluster.node(leader).put("key", "value").await.expect("two are a quorum");
            assert_eq!(timeout(PATIENCE, asked.recv()).await, Ok(Some(cut)));
            sleep(Duration::from_millis(10)).await;
        }
        assert!(cluster.nodes.iter().all(|node| node.member.status().term == term));
        cluster.stop().await;
    });
}
