//! Writes do not wait for the commit of earlier ones, up to a limit.

use kvorum_proto::peer::message::Body;

use crate::harness::files::is_log_sync;
use crate::harness::{Cluster, Gate, Node, Plan, body_of, pause, simulate};

/// The most entries that a member has in flight.
const ENTRIES_MAX: u64 = 32;

fn last_index(node: &Node) -> u64 {
    node.member.status().last_index.expect("it has a log")
}

#[test]
fn puts_reach_the_log_before_earlier_ones_are_committed() {
    for is_forwarded in [false, true] {
        simulate(move || async move {
            let cluster = Cluster::start(Plan::members(3)).await;
            let leader = cluster.node(cluster.leader().await);
            let origin = if is_forwarded { cluster.other_than(leader.id) } else { leader };
            origin.put("key", "value").await.expect("a put");
            let first = last_index(leader);
            let followers = cluster.nodes.iter().filter(|node| node.id != leader.id);
            let hang = |node: &Node| Gate::before(&node.disk, is_log_sync);
            let syncs: Vec<Gate> = followers.map(hang).collect();
            let mut puts = Vec::new();
            for count in 1..ENTRIES_MAX + 4 {
                puts.push(origin.begin_put("key").await);
                assert_eq!(last_index(leader) - first, count.min(ENTRIES_MAX));
            }
            assert!(puts.iter().all(|put| !put.is_finished()));
            syncs.iter().for_each(Gate::open);
            for put in puts {
                put.await.expect("no panic").expect("a put");
            }
            cluster.stop().await;
        });
    }
}

#[test]
fn a_follower_forwards_while_its_earlier_puts_have_no_answer() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.node(cluster.leader().await);
        let follower = cluster.other_than(leader.id);
        follower.put("key", "value").await.expect("a put");
        let first = leader.revision();
        follower.applier.close();
        cluster
            .network
            .set_filter(|_, _, _, message| !matches!(body_of(message), Body::ForwardReply(_)));
        let mut puts = Vec::new();
        for _ in 0..5 {
            puts.push(follower.begin_put("key").await);
        }
        pause().await;
        assert_eq!(leader.revision(), first + 5);
        follower.applier.open();
        for put in puts {
            put.await.expect("no panic").expect("a put");
        }
        cluster.stop().await;
    });
}

#[test]
fn puts_go_on_while_the_leaders_own_sync_hangs() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.node(cluster.leader().await);
        leader.put("key", "value").await.expect("a put");
        let syncs = Gate::before(&leader.disk, is_log_sync);
        for _ in 0..5 {
            leader.put("key", "value").await.expect("the followers commit it");
        }
        assert!(leader.member.status().is_leader);
        syncs.open();
        cluster.stop().await;
    });
}
