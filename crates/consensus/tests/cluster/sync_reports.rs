//! A follower commits what it and the leader have synced. Reads cover that, and continue when it never happens.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_consensus::{Channel, Freshness};
use kvorum_proto::peer;
use kvorum_proto::peer::message::Body;
use kvorum_types::{LeaseId, MemberId};

use crate::harness::files::is_log_sync;
use crate::harness::{
    Cluster, Gate, JoinHandle, NOT_STRICT, Node, Plan, PlannedFault, block_until, body_of,
    eventually, get_here, grant, pause, remove, simulate, sleep, spawn, timeout,
};
use crate::snapshots::{count_snapshots, write_past_a_checkpoint};

/// Long enough for several heartbeats, and shorter than half an election timeout.
const WHILE: Duration = Duration::from_millis(150);

/// A cluster whose leader has seen all voters keep up.
async fn start(member_count: u64) -> Cluster {
    let cluster = Cluster::start(Plan::members(member_count)).await;
    cluster.all_serve().await;
    cluster.agree().await;
    sleep(WHILE).await;
    cluster
}

/// The leader, and the followers of a cluster of three.
async fn roles(cluster: &Cluster) -> [&Node; 3] {
    let leader = cluster.leader().await;
    let follower = cluster.other_than(leader);
    [cluster.node(leader), follower, cluster.node(cluster.third(leader, follower.id))]
}

/// Loses all acknowledgements of entries, so that the leader commits nothing.
#[track_caller]
fn lose_acknowledgements(cluster: &Cluster) -> PlannedFault {
    cluster.network.set_filter(|_, _, channel, message| {
        channel != Channel::Append || !matches!(body_of(message), Body::AppendReply(_))
    })
}

fn is_report(body: &Body) -> bool {
    matches!(
        body,
        Body::AppendRequest(peer::AppendRequest { leader_synced: Some(_), .. })
            | Body::Notice(peer::Notice { leader_synced: Some(_), .. })
    )
}

/// The number of messages that `is_counted` accepts during a put at each member.
async fn count_during_puts(cluster: &Cluster, is_counted: fn(&Body) -> bool) -> u64 {
    let count = Arc::new(AtomicU64::new(0));
    let counter = count.clone();
    cluster.network.observe(move |_, _, _, message| {
        counter.fetch_add(is_counted(&body_of(message)).into(), Ordering::Relaxed);
    });
    for _ in 0..3 {
        for node in &cluster.nodes {
            node.put("key", "value").await.expect("a put");
        }
    }
    count.load(Ordering::Relaxed)
}

/// Kills a follower that has answered a put, which the leader cannot commit until the filter is cleared.
async fn block_reads(cluster: &mut Cluster, lost: MemberId, behind: MemberId) {
    cluster.network.set_filter(move |from, to, channel, _| {
        channel != Channel::Append || (to != behind && from != lost)
    });
    cluster.node(lost).put("new", "value").await.expect("a put");
    cluster.take(lost).kill().await;
}

/// Starts a linearizable read of a key.
fn begin_get(node: &Node, key: &'static str) -> JoinHandle<Option<String>> {
    let member = node.member.clone();
    spawn(async move {
        member.read_barrier().await.expect("a barrier");
        get_here(&member, key)
    })
}

#[test]
fn reads_see_a_put_that_a_follower_has_answered_before_the_leader_committed_it() {
    simulate(|| async {
        let cluster = start(3).await;
        let [leader, follower, other] = roles(&cluster).await;
        let syncs = Gate::before(&other.disk, is_log_sync);
        lose_acknowledgements(&cluster);
        timeout(WHILE, follower.put("new", "value")).await.expect("an answer").expect("a put");
        assert_eq!([leader, other].map(|node| node.get_here("new")), [None, None]);
        let reads = [leader, other].map(|node| begin_get(node, "new"));
        sleep(WHILE).await;
        assert!(reads.iter().all(|read| !read.is_finished()));
        cluster.network.clear_filter();
        syncs.open();
        for read in reads {
            assert_eq!(read.await.expect("no panic").as_deref(), Some("value"));
        }
        cluster.stop().await;
    });
}

#[test]
fn a_follower_answers_no_put_that_it_or_the_leader_has_not_synced() {
    for is_leaders_sync in [true, false] {
        simulate(move || async move {
            let cluster = start(3).await;
            let [leader, follower, _] = roles(&cluster).await;
            let slow = if is_leaders_sync { leader } else { follower };
            let syncs = Gate::before(&slow.disk, is_log_sync);
            lose_acknowledgements(&cluster);
            let put = follower.begin_put("new").await;
            sleep(Duration::from_millis(20)).await;
            assert!(!put.is_finished());
            syncs.open();
            timeout(WHILE, put).await.expect("an answer").expect("no panic").expect("a put");
            cluster.network.clear_filter();
            cluster.stop().await;
        });
    }
}

#[test]
fn a_put_that_only_a_follower_has_committed_survives_that_follower() {
    simulate(|| async {
        let mut cluster = start(3).await;
        let [leader, follower, other] = roles(&cluster).await.map(|node| node.id);
        cluster.network.set_filter(move |from, to, channel, _| {
            channel != Channel::Append || (from, to) == (leader, follower)
        });
        cluster.node(follower).put("new", "value").await.expect("a put");
        assert_eq!(cluster.node(leader).get_here("new"), None);
        let disk = cluster.take(leader).lose_power(1).await;
        cluster.take(follower).stop().await;
        cluster.network.clear_filter();
        cluster.restart(leader, disk).await;
        assert_eq!(cluster.node(other).get("new").await.as_deref(), Some("value"));
        cluster.stop().await;
    });
}

/// The leader's configuration may be older than the follower's.
#[test]
fn a_follower_of_five_gets_no_reports_and_commits_nothing_by_one() {
    simulate(|| async {
        let cluster = start(5).await;
        assert_eq!(count_during_puts(&cluster, is_report).await, 0);
        cluster.network.set_rewrite(|body| {
            if let Body::AppendRequest(append) = body {
                let last = append.entries.last();
                append.leader_synced =
                    last.map(|it| peer::LogId { term: it.term, index: it.index });
            }
        });
        lose_acknowledgements(&cluster);
        let put = cluster.other_than(cluster.leader().await).begin_put("new").await;
        sleep(WHILE).await;
        assert!(!put.is_finished());
        cluster.network.clear_filter();
        put.await.expect("no panic").expect("a put");
        cluster.stop().await;
    });
}

#[test]
fn reads_continue_while_no_follower_can_sync_a_reported_entry() {
    simulate(|| async {
        let cluster = start(3).await;
        let [leader, follower, other] = roles(&cluster).await;
        let syncs = [follower, other].map(|node| Gate::before(&node.disk, is_log_sync));
        let reported = cluster.network.wait_for_message(leader.id, is_report);
        let ((), put) = futures_util::join!(reported, leader.begin_put("new"));
        for node in [leader, follower] {
            assert_eq!(timeout(WHILE, node.get("new")).await.expect("a read"), None);
        }
        syncs.iter().for_each(Gate::open);
        put.await.expect("no panic").expect("a put");
        cluster.stop().await;
    });
}

/// No write follows, so the log of the next leader never reaches the reported index.
#[test]
fn a_read_does_not_wait_for_a_reported_entry_that_the_next_leader_lacks() {
    simulate(|| async {
        let mut cluster = start(3).await;
        let [leader, follower, _] = roles(&cluster).await.map(|node| node.id);
        cluster.network.set_filter(|_, _, channel, _| channel != Channel::Append);
        for _ in 0..5 {
            cluster.node(leader).begin_put("lost").await;
        }
        let is_reported =
            |body: &Body| matches!(body, Body::ReadIndexReply(reply) if reply.is_uncommitted);
        let read = begin_get(cluster.node(follower), "lost");
        cluster.network.wait_for_message(leader, is_reported).await;
        pause().await;
        cluster.take(leader).kill().await;
        cluster.network.clear_filter();
        assert_eq!(read.await.expect("no panic"), None);
        cluster.stop().await;
    });
}

#[test]
fn reads_survive_the_loss_of_one_follower_while_the_other_is_behind() {
    simulate(|| async {
        let mut cluster = start(3).await;
        let [leader, lost, behind] = roles(&cluster).await.map(|node| node.id);
        let is_behind = move |to: MemberId, channel| (to, channel) == (behind, Channel::Append);
        cluster.network.set_filter(move |_, to, channel, _| !is_behind(to, channel));
        cluster.node(leader).put("key", "value").await.expect("a put");
        sleep(3 * WHILE).await;
        cluster.network.hold(leader, lost);
        cluster.node(leader).begin_put("new").await;
        cluster.take(lost).kill().await;
        let read = timeout(WHILE, cluster.node(leader).get("key")).await;
        assert_eq!(read.expect("a read").as_deref(), Some("value"));
        cluster.network.clear_filter();
        eventually("the put", || cluster.node(behind).get_here("new").is_some()).await;
        cluster.stop().await;
    });
}

#[test]
fn a_follower_that_takes_no_uncommitted_entry_gets_a_committed_read_index() {
    simulate(|| async {
        let cluster = start(3).await;
        let [_, follower, reader] = roles(&cluster).await;
        cluster.network.set_rewrite(|body| match body {
            Body::ReadIndexRequest(request) => request.takes_uncommitted = false,
            Body::ReadIndexReply(reply) => assert!(!reply.is_uncommitted),
            Body::VoteReply(reply) => reply.synced_index = None,
            _ => {}
        });
        let syncs = Gate::before(&reader.disk, is_log_sync);
        lose_acknowledgements(&cluster);
        follower.put("new", "value").await.expect("a put");
        let read = begin_get(reader, "new");
        sleep(WHILE).await;
        assert!(!read.is_finished());
        cluster.network.clear_filter();
        syncs.open();
        assert_eq!(read.await.expect("no panic").as_deref(), Some("value"));
        cluster.stop().await;
    });
}

#[test]
fn a_follower_whose_sync_was_slow_learns_of_the_commit_without_a_heartbeat() {
    simulate(|| async {
        let cluster = start(3).await;
        let [_, follower, other] = roles(&cluster).await;
        let other = other.id;
        let syncs = Gate::before(&follower.disk, is_log_sync);
        cluster.network.hold(other, cluster.leader().await);
        let put = follower.begin_put("new").await;
        cluster.network.set_filter(|_, _, channel, message| {
            channel != Channel::Control || !matches!(body_of(message), Body::AppendRequest(_))
        });
        sleep(WHILE).await;
        syncs.open();
        timeout(WHILE, put).await.expect("an answer").expect("no panic").expect("a put");
        cluster.stop().await;
    });
}

#[test]
fn reads_survive_the_loss_of_a_follower_some_time_after_both_disks_began_to_hang() {
    simulate(|| async {
        let cluster = start(3).await;
        let [leader, lost, other] = roles(&cluster).await;
        let syncs = [lost, other].map(|node| Gate::before(&node.disk, is_log_sync));
        let reported = cluster.network.wait_for_message(leader.id, is_report);
        let ((), put) = futures_util::join!(reported, leader.begin_put("new"));
        sleep(3 * WHILE).await;
        cluster.network.isolate(lost.id, &cluster.ids());
        assert_eq!(timeout(WHILE, leader.get("new")).await.expect("a read"), None);
        cluster.network.heal();
        syncs.iter().for_each(Gate::open);
        put.await.expect("no panic").expect("a put");
        cluster.stop().await;
    });
}

#[test]
fn a_lease_survives_while_its_keep_alives_wait_for_a_reported_entry() {
    simulate(|| async {
        const TTL: i64 = 2;
        let mut cluster = start(3).await;
        let [leader, lost, behind] = roles(&cluster).await.map(|node| node.id);
        let member = cluster.node(leader).member.clone();
        grant(&member, 1, TTL).await.expect("a grant");
        block_reads(&mut cluster, lost, behind).await;
        let blocked =
            timeout(Duration::from_secs(2 * TTL as u64), member.keep_alive(LeaseId(1))).await;
        assert!(blocked.is_err(), "{blocked:?}");
        cluster.network.clear_filter();
        assert_eq!(cluster.node(leader).get("new").await.as_deref(), Some("value"));
        sleep(WHILE).await;
        assert_eq!(member.keep_alive(LeaseId(1)).await, Ok(TTL));
        cluster.stop().await;
    });
}

#[test]
fn a_recovery_barrier_reports_staleness_or_covers_a_put_that_a_follower_has_answered() {
    simulate(|| async {
        let cluster = start(3).await;
        let [leader, follower, other] = roles(&cluster).await;
        cluster.network.hold(other.id, leader.id);
        let syncs = Gate::before(&follower.disk, is_log_sync);
        let put = follower.begin_put("new").await;
        cluster.network.hold(follower.id, leader.id);
        syncs.open();
        put.await.expect("no panic").expect("a put");
        let unconfirmed = timeout(2 * WHILE, leader.member.recovery_barrier(WHILE)).await;
        assert_eq!(unconfirmed.expect("it ends"), Ok(Freshness::MayBeStale));
        assert_eq!(leader.get_here("new"), None);
        cluster.network.heal();
        assert_eq!(leader.member.recovery_barrier(WHILE).await, Ok(Freshness::Linearizable));
        assert_eq!(leader.get_here("new").as_deref(), Some("value"));
        cluster.stop().await;
    });
}

#[test]
fn a_removal_that_followers_commit_first_hides_no_put_from_reads() {
    simulate(|| async {
        let mut cluster = Cluster::announced(Plan::members(3)).await;
        cluster.agree().await;
        sleep(WHILE).await;
        let [leader, removed, other] = roles(&cluster).await;
        let id = removed.id;
        lose_acknowledgements(&cluster);
        let member = leader.member.clone();
        let before = member.status().last_index;
        let removal = spawn(async move { member.change_members(remove(id), NOT_STRICT).await });
        eventually("the removal's entry", || leader.member.status().last_index > before).await;
        other.put("new", "value").await.expect("a put");
        assert_eq!(leader.get_here("new"), None);
        let read = begin_get(leader, "new");
        sleep(WHILE).await;
        cluster.network.clear_filter();
        assert_eq!(read.await.expect("no panic").as_deref(), Some("value"));
        removal.await.expect("no panic").expect("a removal");
        cluster.wait_for_end(id).await;
        cluster.all_serve().await;
        cluster.agree().await;
        cluster.stop().await;
    });
}

#[test]
fn a_follower_with_an_open_report_takes_a_snapshot_and_commits_early_again() {
    simulate(|| async {
        let cluster = Cluster::announced(Plan::small_log(3)).await;
        cluster.agree().await;
        sleep(WHILE).await;
        let [leader, follower, _] = roles(&cluster).await;
        lose_acknowledgements(&cluster);
        follower.put("first", "value").await.expect("a put");
        assert_eq!(leader.get_here("first"), None);
        let id = follower.id;
        cluster
            .network
            .set_filter(move |_, to, channel, _| to != id || channel == Channel::Control);
        let snapshots = count_snapshots(&cluster.network);
        write_past_a_checkpoint(&cluster, "missed").await;
        cluster.network.clear_filter();
        cluster.agree().await;
        assert_ne!(snapshots.load(Ordering::Relaxed), 0);

        cluster.all_serve().await;
        sleep(WHILE).await;
        lose_acknowledgements(&cluster);
        timeout(WHILE, follower.put("second", "value")).await.expect("an answer").expect("a put");
        let read = begin_get(leader, "second");
        cluster.network.clear_filter();
        assert_eq!(read.await.expect("no panic").as_deref(), Some("value"));
        cluster.stop().await;
    });
}

/// The near follower completes the quorum of each round, and the commit comes over a heartbeat interval later.
#[test]
fn reads_continue_beside_writes_while_one_follower_is_far_and_the_other_syncs_slowly() {
    simulate(|| async {
        const DELAY: Duration = Duration::from_millis(80);
        let cluster = start(3).await;
        let [leader, near, far] = roles(&cluster).await;
        cluster.network.slow_down(far.id, leader.id, DELAY);
        near.disk.set_hook(|op| {
            if is_log_sync(op) {
                block_until(sleep(DELAY));
            }
        });
        let reads = async {
            sleep(WHILE).await;
            for node in [leader, near, far] {
                timeout(3 * WHILE, node.get("key")).await.expect("a read");
            }
        };
        let writes = async {
            for _ in 0..300 {
                leader.begin_put("key").await;
            }
        };
        futures_util::join!(reads, writes);
        cluster.stop().await;
    });
}

#[test]
fn a_lease_survives_if_its_blocked_keep_alive_was_an_election_timeout_early() {
    simulate(|| async {
        const TTL: i64 = 2;
        let mut cluster = start(3).await;
        let [leader, lost, behind] = roles(&cluster).await.map(|node| node.id);
        let member = cluster.node(leader).member.clone();
        grant(&member, 1, TTL).await.expect("a grant");
        sleep(Duration::from_millis(1_600)).await;
        block_reads(&mut cluster, lost, behind).await;
        assert!(timeout(Duration::from_secs(1), member.keep_alive(LeaseId(1))).await.is_err());
        cluster.network.clear_filter();
        assert_eq!(member.keep_alive(LeaseId(1)).await, Ok(TTL));
        cluster.stop().await;
    });
}

#[test]
fn the_time_limit_of_a_barrier_does_not_count_the_wait_for_the_applier() {
    simulate(|| async {
        let cluster = start(3).await;
        let [leader, follower, _] = roles(&cluster).await;
        leader.applier.close();
        follower.put("new", "value").await.expect("a put");
        pause().await;
        let member = leader.member.clone();
        let read = spawn(async move {
            assert_eq!(member.recovery_barrier(WHILE).await, Ok(Freshness::Linearizable));
            get_here(&member, "new")
        });
        sleep(2 * WHILE).await;
        leader.applier.open();
        assert_eq!(read.await.expect("no panic").as_deref(), Some("value"));
        cluster.stop().await;
    });
}

#[test]
fn an_abandoned_lease_expires_although_reads_are_blocked_again_and_again() {
    simulate(|| async {
        let cluster = start(3).await;
        let [leader, follower, _] = roles(&cluster).await;
        grant(&leader.member, 1, 3).await.expect("a grant");
        for _ in 0..5 {
            lose_acknowledgements(&cluster);
            follower.put("new", "value").await.expect("a put");
            assert!(timeout(2 * WHILE, leader.member.read_barrier()).await.is_err());
            cluster.network.clear_filter();
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(leader.member.keep_alive(LeaseId(1)).await, Ok(0));
        cluster.stop().await;
    });
}

#[test]
fn a_leader_whose_reads_are_blocked_stays_confirmed_by_a_far_follower() {
    simulate(|| async {
        let mut cluster = start(3).await;
        let [leader, lost, far] = roles(&cluster).await.map(|node| node.id);
        block_reads(&mut cluster, lost, far).await;
        cluster.network.slow_down(far, leader, Duration::from_millis(115));
        for _ in 0..600 {
            let member = cluster.node(leader).member.clone();
            assert_eq!(member.status().leader, Some(leader));
            spawn(async move { member.read_barrier().await });
            pause().await;
        }
        cluster.network.clear_filter();
        cluster.stop().await;
    });
}
