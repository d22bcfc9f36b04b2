//! Two or four members with a witness.

use std::time::Duration;

use kvorum_consensus::Settings;
use kvorum_simulation::location::Trouble;
use kvorum_types::MemberId;

use crate::harness::{
    Cluster, Node, Plan, STRICT, eventually, files, remove, simulate, sleep, timeout,
};

/// Longer than any election with the scripts' timeouts.
const ELECTIONS: Duration = Duration::from_secs(4);

/// The cluster with its leader and a follower, once the witness is ready.
async fn start(plan: Plan) -> (Cluster, MemberId, MemberId) {
    let cluster = Cluster::announced(Plan { has_witness: true, ..plan }).await;
    wait_until_whole(&cluster).await;
    let leader = cluster.leader().await;
    let follower = cluster.other_than(leader).id;
    (cluster, leader, follower)
}

/// Returns the id of the witness.
async fn wait_until_whole(cluster: &Cluster) -> u64 {
    let state = |node: &Node| {
        node.member.witness().filter(|it| it.has_vote && it.is_usable && it.holder.is_none())
    };
    eventually("a usable witness", || cluster.nodes.iter().all(|node| state(node).is_some())).await;
    state(&cluster.nodes[0]).unwrap().id
}

async fn wait_for_new_witness(cluster: &Cluster, old: u64) {
    let has_new = |node: &Node| node.member.witness().is_some_and(|it| it.has_vote && it.id != old);
    eventually("a new witness", || cluster.nodes.iter().all(has_new)).await;
    wait_until_whole(cluster).await;
}

async fn assert_waits(node: &Node, reason: &str) {
    eventually(reason, || node.member.doubt().is_some_and(|doubt| doubt.contains(reason))).await;
    let read = timeout(ELECTIONS, node.member.read_barrier()).await;
    assert!(!matches!(read, Ok(Ok(()))), "{} serves a read", node.id);
}

#[test]
fn either_member_goes_on_alone_as_soon_as_the_other_serves_again() {
    simulate_with(2, async |mut cluster, leader, follower| {
        for (round, lost) in [follower, leader, leader, follower].into_iter().enumerate() {
            let disk = cluster.take(lost).lose_power(1).await;
            cluster.nodes[0].put("round", &round.to_string()).await.expect("a delay, and no error");
            cluster.restart(lost, disk).await;
            cluster.node(lost).member.caught_up().await.unwrap();
            assert_eq!(cluster.node(lost).get_here("round"), Some(round.to_string()));
        }
        assert_eq!(cluster.nodes[0].member.reader().members().len(), 2);
        assert_eq!(cluster.nodes[0].member.reader().cluster_version(), 3);
        cluster
    });
}

#[test]
fn a_member_that_was_away_waits_for_the_holder_whatever_happens_to_the_record() {
    simulate_with(2, async |mut cluster, holder, away| {
        let stale = cluster.take(away).kill().await;
        cluster.node(holder).put("key", "only copy").await.unwrap();
        let newest = cluster.take(holder).kill().await;
        cluster.restart(away, stale).await;
        let location = cluster.network.location();
        let (id, held) = location.records()[0];
        for counter in [held.counter, 0] {
            assert_waits(cluster.node(away), &format!("(m{holder}) holds the witness")).await;
            let stale = cluster.take(away).lose_power(1).await;
            location.put_back(id, counter);
            cluster.restart(away, stale).await;
        }
        assert_waits(cluster.node(away), "holds the witness").await;
        cluster.restart(holder, newest).await;
        assert_eq!(cluster.node(away).get("key").await.as_deref(), Some("only copy"));
        wait_for_new_witness(&cluster, id.0).await;
        cluster
    });
}

#[test]
fn after_a_cut_the_side_that_reaches_the_location_goes_on() {
    simulate_with(2, async |cluster, leader, follower| {
        cluster.network.disturb_location(leader, Trouble::Cut);
        cluster.network.isolate(leader, &[follower]);
        cluster.node(follower).put("key", "new").await.unwrap();
        assert_waits(cluster.node(leader), "cannot use the witness").await;
        cluster.network.location().repair(|_, _| true);
        assert_waits(cluster.node(leader), "holds the witness").await;
        cluster.network.heal();
        assert_eq!(cluster.node(leader).get("key").await.as_deref(), Some("new"));
        cluster
    });
}

#[test]
fn a_location_that_is_down_stops_neither_a_holder_nor_a_whole_cluster() {
    simulate_with(2, async |mut cluster, leader, follower| {
        let disk = cluster.take(follower).kill().await;
        cluster.node(leader).put("key", "1").await.unwrap();
        cluster.ids().into_iter().for_each(|id| cluster.network.disturb_location(id, Trouble::Cut));
        sleep(Duration::from_secs(30)).await;
        cluster.node(leader).put("key", "2").await.unwrap();
        cluster.restart(follower, disk).await;
        sleep(ELECTIONS).await;
        assert_eq!(cluster.change_leader().await, follower);
        cluster.all_serve().await;
        // The record still names the old leader, which the new one may override.
        cluster.take(leader).kill().await;
        cluster.network.location().repair(|_, _| true);
        cluster.node(follower).put("key", "3").await.unwrap();
        cluster
    });
}

#[test]
fn a_holder_on_an_older_disk_is_refused_once_the_record_was_refreshed() {
    simulate_with(2, async |mut cluster, holder, away| {
        cluster.take(away).kill().await;
        cluster.node(holder).put("key", "1").await.unwrap();
        let older = cluster.node(holder).disk.fork();
        cluster.node(holder).put("key", "2").await.unwrap();
        sleep(Duration::from_secs(11)).await;
        let newer = cluster.take(holder).kill().await;
        cluster.restart(holder, older).await;
        assert_waits(cluster.node(holder), "put the newer disk back").await;
        cluster.take(holder).kill().await;
        cluster.restart(holder, newer).await;
        assert_eq!(cluster.node(holder).get("key").await.as_deref(), Some("2"));
        cluster
    });
}

#[test]
fn a_forced_member_leaves_the_record_alone_and_the_returning_holder_does_not_lead() {
    simulate_with(2, async |mut cluster, holder, away| {
        let stale = cluster.take(away).kill().await;
        cluster.node(holder).put("key", "1").await.unwrap();
        let newest = cluster.take(holder).kill().await;
        sleep(ELECTIONS).await;
        let records = cluster.network.location().records();
        cluster.plan.adjust = |settings: &mut Settings| settings.force_new_cluster = true;
        cluster.restart(away, stale).await;
        cluster.all_serve().await;
        cluster.plan.adjust = |_| {};
        cluster.restart(holder, newest).await;
        assert_waits(cluster.node(holder), &format!("member {away}")).await;
        assert!(!cluster.node(holder).member.is_stopped(), "it has the only copy of a write");
        assert_eq!(cluster.network.location().records(), records);
        cluster
    });
}

#[test]
fn the_witness_votes_only_beside_an_even_number_of_voters() {
    simulate_with(2, async |mut cluster, leader, _| {
        let location = cluster.network.location();
        let first = wait_until_whole(&cluster).await;
        cluster.grow(leader, 3, false).await;
        eventually("the record's deletion", || location.records().is_empty()).await;
        assert!(!cluster.node(leader).member.witness().unwrap().has_vote);
        cluster.change(leader, remove(MemberId(3)), STRICT).await.unwrap();
        cluster.wait_for_end(MemberId(3)).await;
        wait_for_new_witness(&cluster, first).await;
        cluster.take(leader).kill().await;
        cluster.all_serve().await;
        cluster
    });
}

#[test]
fn four_voters_make_under_500_requests_an_hour_and_survive_the_loss_of_two() {
    simulate_with(4, async |mut cluster, leader, follower| {
        let location = cluster.network.location();
        sleep(ELECTIONS).await;
        let before = location.request_count();
        for _ in 0..240 {
            cluster.node(follower).put("key", "1").await.unwrap();
            sleep(Duration::from_secs(1)).await;
        }
        let hourly = 15 * (location.request_count() - before);
        assert!((100..=500).contains(&hourly), "{hourly} requests");
        cluster.take(leader).kill().await;
        cluster.take(follower).kill().await;
        cluster.all_serve().await;
        cluster
    });
}

#[test]
fn the_log_is_purged_with_and_without_a_hold() {
    simulate(|| async {
        let (mut cluster, leader, follower) = start(Plan::small_log(2)).await;
        let outgrow_log = async |node: &Node| {
            let last = node.member.status().last_index;
            for _ in 0..10 {
                node.put_noise("key", 10, 8 << 10).await;
                sleep(Duration::from_millis(200)).await;
            }
            eventually("a purge", || files::purged(&node.disk) > last).await;
        };
        for _ in 0..2 {
            outgrow_log(cluster.node(leader)).await;
            let disk = cluster.take(follower).kill().await;
            outgrow_log(cluster.node(leader)).await;
            cluster.restart(follower, disk).await;
            wait_until_whole(&cluster).await;
        }
        cluster.stop().await;
    });
}

fn simulate_with(
    member_count: u64,
    script: impl AsyncFn(Cluster, MemberId, MemberId) -> Cluster + Copy + 'static,
) {
    simulate(move || async move {
        let (cluster, leader, follower) = start(Plan::members(member_count)).await;
        script(cluster, leader, follower).await.stop().await;
    });
}
