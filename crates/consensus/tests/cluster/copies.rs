//! Copies of a member's disk that run beside the original, and quorums that return on stale disks.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_consensus::{FatalError, Settings};
use kvorum_disk::FaultyDisk;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use kvorum_wal::{Vote, Wal};

use crate::harness::{
    CLUSTER, Cluster, Node, PATIENCE, Plan, body_of, eventually, simulate, timeout,
};

/// A cluster with a key that all members have applied, its leader, and its followers.
async fn cluster_with_key() -> (Cluster, MemberId, [MemberId; 2]) {
    let cluster = Cluster::announced(Plan::members(3)).await;
    let leader = cluster.leader().await;
    cluster.node(leader).put("key", "first").await.expect("a put");
    cluster.agree().await;
    let follower = cluster.other_than(leader).id;
    let followers = [follower, cluster.third(leader, follower)];
    (cluster, leader, followers)
}

/// Starts a copy of a running member's disk. It reaches the members, and they reach the original.
async fn start_copy(cluster: &Cluster, id: MemberId, adjust: fn(&mut Settings)) -> Node {
    let plan = Plan { adjust, ..cluster.plan.clone() };
    let disk = cluster.node(id).disk.fork();
    Node::start(&plan, id, &cluster.network.for_copies(), disk).await.expect("a copy starts")
}

fn move_away(settings: &mut Settings) {
    settings.peer_urls = vec!["http://staging:2380".to_owned()];
}

async fn await_wait_reason(node: &Node, text: &str) {
    eventually(text, || node.member.wait_reason().is_some_and(|it| it.contains(text))).await;
}

/// Stops the leader, and restarts each follower, so that it asks the other about its disk.
async fn assert_followers_take_over(
    mut cluster: Cluster,
    leader: MemberId,
    followers: [MemberId; 2],
) {
    cluster.take(leader).stop().await;
    cluster.all_serve().await;
    for id in followers {
        let disk = cluster.take(id).stop().await;
        cluster.restart(id, disk).await;
        cluster.all_serve().await;
    }
    cluster.stop().await;
}

/// Regression: the peers remembered the copy's higher run number, and the original then exited as a stale disk.
#[test]
fn copies_with_the_flags_of_running_members_are_refused_and_leave_no_trace() {
    simulate(|| async {
        let (cluster, leader, followers) = cluster_with_key().await;
        for id in followers {
            let copy = start_copy(&cluster, id, |_| {}).await;
            await_wait_reason(&copy, "another process").await;
            assert!(!copy.member.has_caught_up());
            copy.stop().await;
        }
        assert_followers_take_over(cluster, leader, followers).await;
    });
}

#[test]
fn a_copy_at_another_address_calls_no_peer_while_the_original_runs() {
    simulate(|| async {
        let (cluster, leader, followers) = cluster_with_key().await;
        for id in [leader, followers[0]] {
            let copy = start_copy(&cluster, id, move_away).await;
            await_wait_reason(&copy, "is a copy of member").await;
            copy.stop().await;
        }
        assert_eq!(cluster.network.calls_of_copies(), 0);
        assert_followers_take_over(cluster, leader, followers).await;
    });
}

#[test]
fn a_copy_at_another_address_counts_as_moved_once_the_original_is_unresponsive() {
    simulate(|| async {
        let (mut cluster, _, [id, _]) = cluster_with_key().await;
        let copy = start_copy(&cluster, id, move_away).await;
        await_wait_reason(&copy, "is a copy of member").await;
        cluster.take(id).stop().await;
        eventually("it calls its peers", || cluster.network.calls_of_copies() > 0).await;
        eventually("it stops waiting", || copy.member.wait_reason().is_none()).await;
        copy.stop().await;
        cluster.stop().await;
    });
}

/// Regression: the decision came at once, and with autopilot then replaced the original.
#[test]
fn a_clone_outwaits_a_restart_of_its_original() {
    simulate(|| async {
        let mut cluster = Cluster::announced(Plan::members(3)).await;
        let leader = cluster.leader().await;
        let id = cluster.other_than(leader).id;
        let network = cluster.network.for_copies();
        let disk = cluster.node(id).disk.fork();
        cluster.node(leader).put("key", "newer").await.expect("a put");
        cluster.agree().await;
        let copy = Node::start(&cluster.plan, id, &network, disk).await.expect("a copy starts");
        await_wait_reason(&copy, "another process").await;
        copy.leap(Duration::from_secs(3_600));
        let calls = cluster.network.calls_of_copies();
        eventually("more refusals", || cluster.network.calls_of_copies() > calls + 100).await;

        let disk = cluster.take(id).stop().await;
        eventually("the peers answer the copy", || copy.member.reachable().len() == 2).await;
        let offers = Arc::new(AtomicUsize::new(0));
        let requests = Arc::new(AtomicUsize::new(0));
        let counts = (offers.clone(), requests.clone());
        cluster.network.observe(move |_, to, _, message| {
            match body_of(message) {
                Body::ReverseOffer(_) => counts.0.fetch_add(1, Ordering::Relaxed),
                Body::ProbeReply(reply) if to == id && reply.cannot_connect => {
                    counts.1.fetch_add(1, Ordering::Relaxed)
                }
                _ => 0,
            };
        });
        eventually("the peers ask for connections", || requests.load(Ordering::Relaxed) > 10).await;
        assert_eq!(offers.load(Ordering::Relaxed), 0, "the peers must keep dialing the original");
        cluster.restart(id, disk).await;
        cluster.all_serve().await;
        assert!(!copy.member.is_stopped() && copy.member.wait_reason().is_some());
        copy.stop().await;
        cluster.stop().await;
    });
}

#[test]
fn a_forced_copy_calls_no_member_of_the_original_cluster() {
    simulate(|| async {
        let (cluster, leader, followers) = cluster_with_key().await;
        let copy = start_copy(&cluster, followers[0], |it| it.force_new_cluster = true).await;
        copy.put("key", "copy").await.expect("one is enough");
        assert_eq!(copy.member.reader().members().len(), 1);
        copy.stop().await;
        assert_eq!(cluster.network.calls_of_copies(), 0);
        assert_eq!(cluster.node(leader).get("key").await.as_deref(), Some("first"));
        assert_followers_take_over(cluster, leader, followers).await;
    });
}

/// Lets the leader accept writes that copies of the followers' disks lack, stops all, and starts the followers on those
/// copies. Returns the leader, and its disk.
async fn revert_followers(plan: Plan) -> (Cluster, MemberId, FaultyDisk) {
    let mut cluster = Cluster::announced(plan).await;
    cluster.agree().await;
    let mut copies = Vec::new();
    for id in cluster.ids() {
        copies.push((id, cluster.take(id).stop().await));
    }
    // The next term is one that the copies have not seen, so they use it again.
    for (id, disk) in &copies {
        cluster.restart(*id, disk.fork()).await;
    }
    cluster.all_serve().await;
    let newer = cluster.leader().await;
    for number in 0..10 {
        cluster.node(newer).put("key", &format!("newer {number}")).await.expect("a put");
    }
    let disk = cluster.take(newer).stop().await;
    copies.retain(|(id, _)| *id != newer);
    for (id, _) in &copies {
        cluster.take(*id).stop().await;
    }
    for (id, disk) in copies {
        cluster.restart(id, disk).await;
    }
    cluster.all_serve().await;
    (cluster, newer, disk)
}

/// Starts a member whose history the others do not share, and returns its disk once it has stopped for that.
async fn stops_as_split(cluster: &mut Cluster, id: MemberId, disk: FaultyDisk) -> FaultyDisk {
    cluster.restart(id, disk).await;
    let node = cluster.take(id);
    let fatal = timeout(PATIENCE, node.member.fatal()).await.expect("it stops");
    assert!(matches!(fatal, FatalError::SplitBrain(_)), "{fatal}");
    assert!(!node.member.has_caught_up(), "it has answered no read");
    assert_eq!(node.get_here("key").as_deref(), Some("newer 9"));
    assert_eq!(node.get_here("other"), None);
    node.stop().await
}

/// Regression: it took the leader's entries after its own, and served other data than the rest.
#[test]
fn a_member_stops_and_keeps_its_data_when_a_quorum_has_gone_on_from_older_copies() {
    simulate(|| async {
        // The others are behind it, ahead of it, and so far ahead that it would get a snapshot.
        for (plan, count) in
            [(Plan::members(3), 0), (Plan::members(3), 30), (Plan::small_log(3), 200)]
        {
            let (mut cluster, newer, mut disk) = revert_followers(plan).await;
            let value = "x".repeat(1024);
            for _ in 0..count {
                cluster.nodes[0].put("other", &value).await.expect("a put");
            }
            for _ in 0..2 {
                disk = stops_as_split(&mut cluster, newer, disk).await;
            }
            cluster.all_serve().await;
            cluster.stop().await;
        }
    });
}

/// A handshake has only the last leaderships, and may miss a split. Then the leader's entries show it.
#[test]
fn a_leader_that_lacks_applied_entries_stops_the_member_if_no_handshake_shows_it() {
    simulate(|| async {
        let (mut cluster, newer, disk) = revert_followers(Plan::members(3)).await;
        let term = {
            let node = Node::start(&cluster.plan, newer, &Default::default(), disk.fork()).await;
            let node = node.expect("it starts");
            let term = node.member.reader().applied().expect("it has applied entries").term;
            node.stop().await;
            term
        };
        while cluster.nodes[0].member.status().term <= term {
            cluster.change_leader().await;
        }
        cluster.all_serve().await;
        cluster.network.set_handshake_rewrite(|mut handshake| {
            handshake.history = None;
            Some(handshake)
        });
        stops_as_split(&mut cluster, newer, disk).await;
        cluster.stop().await;
    });
}

/// A member has won a term, or has followed its winner, and has lost the power before it had an entry of that term. Meanwhile, a
/// quorum on older disks has used the term again. Regression: openraft's check of the votes panicked.
#[test]
fn a_second_leader_of_one_term_stops_the_member() {
    simulate(|| async {
        for has_won in [true, false] {
            let (mut cluster, leader, [id, third]) = cluster_with_key().await;
            let term = cluster.node(leader).member.status().term;
            let disk = cluster.take(id).stop().await;
            let candidate = Some(if has_won { id } else { third });
            save_vote(&disk, id, Vote { term, candidate, committed: true });

            cluster.restart(id, disk).await;
            let node = cluster.take(id);
            let fatal = timeout(PATIENCE, node.member.fatal()).await.expect("it stops");
            assert!(matches!(fatal, FatalError::SplitBrain(_)), "{fatal}");
            node.stop().await;
            cluster.node(leader).put("key", "second").await.expect("the others continue");
            cluster.stop().await;
        }
    });
}

/// A follower has voted for the leader in the next term, which the leader's older disk has forgotten. Regression: openraft
/// kept leading the old term beside the new vote, and its check of that panicked.
#[test]
fn a_leader_steps_down_at_a_later_vote_for_itself() {
    simulate(|| async {
        let (mut cluster, leader, [id, _]) = cluster_with_key().await;
        let term = cluster.node(leader).member.status().term + 1;
        let disk = cluster.take(id).stop().await;
        save_vote(&disk, id, Vote { term, candidate: Some(leader), committed: false });
        cluster.restart(id, disk).await;
        eventually("an election", || cluster.node(leader).member.status().term > term).await;
        cluster.all_serve().await;
        cluster.stop().await;
    });
}

/// Writes a vote into the log of a stopped member.
fn save_vote(disk: &FaultyDisk, id: MemberId, vote: Vote) {
    let dir = Path::new("/data/member/wal");
    let opened = kvorum_wal::open(Arc::new(disk.clone()), dir, CLUSTER, id, Default::default());
    let Wal { log, mut writer, .. } = opened.expect("the log opens");
    log.save_vote(vote, Box::new(drop));
    while !writer.step().expect("the disk works").idle {}
}
