//! Elections among members that are far apart: how many terms they take, and who has to wait for whom.

use kvorum_consensus::Settings;
use kvorum_types::MemberId;

use crate::harness::{Cluster, Network, Node, Plan, eventually, now, simulate, sleep, timeout};
use crate::slow_links::{
    ROUND_TRIP, default_timeouts, far_cluster, move_apart, newest_term, plan, seconds,
};

#[test]
fn a_sudden_distance_costs_no_election() {
    simulate(|| async {
        let cluster = Cluster::announced(plan(3)).await;
        sleep(seconds(5)).await;
        let term = newest_term(&cluster);
        move_apart(&cluster.network, &cluster.ids());
        sleep(seconds(30)).await;
        assert_eq!(newest_term(&cluster), term);
        cluster.stop().await;
    });
}

#[test]
fn far_members_bootstrap_and_elect_a_leader() {
    simulate(|| async {
        let plan = plan(3);
        let network = Network::default();
        let ids = [1, 2, 3].map(MemberId);
        move_apart(&network, &ids);
        let mut cluster = Cluster { plan, network, nodes: Vec::new() };
        for id in ids {
            cluster.restart(id, kvorum_disk::FaultyDisk::new()).await;
        }
        cluster.all_serve().await;
        cluster.stop().await;
    });
}

/// Regression test: Raft's election timers fired while the voters tested the leader's port or nominated a candidate, and split the vote.
#[test]
fn far_members_replace_a_killed_leader_in_one_term_and_take_it_back() {
    simulate(|| async {
        let mut cluster = far_cluster(plan(3)).await;
        for round in 0..10 {
            let leader = cluster.leader().await;
            let term = newest_term(&cluster);
            let disk = cluster.take(leader).kill().await;
            cluster.all_serve().await;
            cluster.restart(leader, disk).await;
            cluster.all_serve().await;
            assert_eq!(newest_term(&cluster), term + 1, "in round {round}");
            // The restarted member measures its round trips.
            sleep(seconds(5)).await;
        }
        cluster.stop().await;
    });
}

#[test]
fn near_members_replace_a_killed_leader_without_waiting_for_a_far_one() {
    simulate(|| async {
        let mut cluster = Cluster::announced(plan(5)).await;
        let leader = cluster.leader().await;
        let far = cluster.other_than(leader).id;
        for id in cluster.ids().into_iter().filter(|id| *id != far) {
            move_apart(&cluster.network, &[far, id]);
        }
        sleep(seconds(5)).await;
        let term = newest_term(&cluster);
        let killed_at = now();
        drop(cluster.take(leader).kill().await);
        eventually("an election", || newest_term(&cluster) > term).await;
        assert!(now() - killed_at < ROUND_TRIP / 2, "after {:?}", now() - killed_at);
        cluster.stop().await;
    });
}

/// Both start at the same moment, and the third member is not there to break a tie.
#[test]
fn two_far_members_of_three_seldom_split_their_votes() {
    const ELECTIONS: u64 = 20;
    simulate(|| async {
        let mut cluster = far_cluster(plan(3)).await;
        drop(cluster.take(MemberId(3)).kill().await);
        cluster.all_serve().await;
        let first_term = newest_term(&cluster);
        for _ in 0..ELECTIONS {
            let mut disks = Vec::new();
            for id in [1, 2].map(MemberId) {
                disks.push((id, cluster.take(id).kill().await));
            }
            for (id, disk) in disks {
                cluster.restart(id, disk).await;
            }
            while !cluster.nodes.iter().any(|node| node.member.status().is_leader) {
                sleep(seconds(1)).await;
            }
            cluster.all_serve().await;
        }
        let term_count = newest_term(&cluster) - first_term;
        assert!(term_count < 3 * ELECTIONS, "{ELECTIONS} elections took {term_count} terms");
        cluster.stop().await;
    });
}

fn without_pre_vote(member_count: u64) -> Plan {
    let adjust = |settings: &mut Settings| {
        default_timeouts(settings);
        settings.pre_vote = false;
    };
    Plan { adjust, ..plan(member_count) }
}

/// Cuts the two running members apart 30 times, and returns how many terms the election after each cut has taken.
///
/// During each cut, the leader appends an entry that its follower lacks, and the follower raises its term again and again. After the cut,
/// only the former leader can win. `restore_distances` slows the healed links down again.
async fn terms_after_cuts(cluster: &Cluster, restore_distances: impl Fn()) -> Vec<u64> {
    let mut term_counts = Vec::new();
    for _ in 0..30 {
        let leader = cluster.leader().await;
        cluster.network.isolate(leader, &cluster.ids());
        drop(timeout(seconds(1), cluster.node(leader).put("key", "not committed")).await);
        sleep(seconds(5)).await;
        cluster.network.heal();
        restore_distances();
        let term_at_heal = newest_term(cluster);
        let leads = |node: &Node| {
            let status = node.member.status();
            status.is_leader && status.term >= term_at_heal
        };
        while !cluster.nodes.iter().any(leads) {
            sleep(seconds(1)).await;
        }
        cluster.all_serve().await;
        term_counts.push(newest_term(cluster) - term_at_heal);
    }
    term_counts
}

#[test]
fn a_far_candidate_with_a_shorter_log_lets_its_peer_win_without_pre_vote() {
    simulate(|| async {
        let cluster = far_cluster(without_pre_vote(2)).await;
        let restore_distances = || move_apart(&cluster.network, &cluster.ids());
        let term_counts = terms_after_cuts(&cluster, restore_distances).await;
        // An election takes about three terms, because requests are lost while the members reconnect. It takes four to six terms if both
        // members keep raising their term.
        assert!(term_counts.iter().sum::<u64>() <= 105, "{term_counts:?}");
        cluster.stop().await;
    });
}

/// The leader remembers the round trip to a dead, distant voter, and so pauses between its elections. The restarted follower does not.
#[test]
fn a_candidate_with_a_shorter_log_lets_a_slower_peer_win_without_pre_vote() {
    simulate(|| async {
        let mut cluster = Cluster::announced(without_pre_vote(3)).await;
        let leader = cluster.leader().await;
        let far = cluster.other_than(leader).id;
        for id in cluster.ids().into_iter().filter(|id| *id != far) {
            move_apart(&cluster.network, &[far, id]);
        }
        sleep(seconds(10)).await;
        drop(cluster.take(far).kill().await);
        let follower = cluster.other_than(cluster.leader().await).id;
        let disk = cluster.take(follower).kill().await;
        cluster.restart(follower, disk).await;
        cluster.all_serve().await;
        let term_counts = terms_after_cuts(&cluster, || ()).await;
        // One request of the follower may be lost, its next one is refused, and then the longer log wins.
        assert!(term_counts.iter().all(|count| *count <= 3), "{term_counts:?}");
        cluster.stop().await;
    });
}

#[test]
fn a_far_leader_hands_over() {
    simulate(|| async {
        let cluster = far_cluster(plan(3)).await;
        let leader = cluster.leader().await;
        let target = cluster.other_than(leader).id;
        cluster.node(leader).member.transfer_leadership(Some(target)).await.expect("a transfer");
        assert_eq!(cluster.leader().await, target);
        cluster.stop().await;
    });
}
