//! A TTL runs only while a keep-alive could succeed.

use std::time::Duration;

use kvorum_consensus::Settings;
use kvorum_simulation::location::Trouble;
use kvorum_types::{LeaseId, MemberId};

use crate::harness::{Cluster, Plan, SimMember, eventually, grant, now, simulate, sleep, spawn};

const LEASE: LeaseId = LeaseId(1);
const TTL: i64 = 4;

/// An outage that is far longer than the TTL.
const OUTAGE: Duration = Duration::from_secs(20);

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A cluster whose leader has just granted the lease, and that leader, which is member 1.
async fn with_lease(plan: Plan) -> (Cluster, MemberId) {
    let cluster = Cluster::announced(plan).await;
    cluster.wait_for_vote(MemberId(1)).await;
    sleep(Duration::from_secs(5)).await;
    let leader = cluster.leader().await;
    grant(&cluster.node(leader).member, LEASE.0, TTL).await.expect("a grant");
    (cluster, leader)
}

fn followers(cluster: &Cluster, leader: MemberId) -> Vec<MemberId> {
    cluster.ids().into_iter().filter(|id| *id != leader).collect()
}

async fn freeze(cluster: &Cluster, members: &[MemberId], time: Duration) {
    members.iter().for_each(|id| cluster.network.set_paused(*id, true));
    sleep(time).await;
    members.iter().for_each(|id| cluster.network.set_paused(*id, false));
}

fn has_lease(member: &SimMember) -> bool {
    member.reader().leases().get(LEASE).is_some()
}

/// Checks that the lease has outlasted an outage without the help of an election, and that it still expires.
async fn assert_survived(cluster: Cluster, leader: MemberId, term: u64) {
    let member = &cluster.node(leader).member;
    member.read_barrier().await.expect("the outage is over");
    sleep(millis(300)).await;
    assert_eq!(member.keep_alive(LEASE).await, Ok(TTL));
    assert_eq!(member.status().term, term, "a new leader renews all leases");
    eventually("the expiry", || !has_lease(member)).await;
    cluster.stop().await;
}

/// Members that start no election within a test's outage, unless they are member 1.
fn patient_followers(settings: &mut Settings) {
    if settings.id != MemberId(1) {
        settings.election_timeout = 2 * OUTAGE;
    }
}

#[test]
fn a_lease_survives_a_lost_quorum() {
    simulate(|| async {
        for member_count in [2, 3, 5] {
            let plan = Plan { adjust: patient_followers, ..Plan::members(member_count) };
            let (cluster, leader) = with_lease(plan).await;
            let term = cluster.node(leader).member.status().term;
            freeze(&cluster, &followers(&cluster, leader), OUTAGE).await;
            assert_survived(cluster, leader, term).await;
        }
    });
}

#[test]
fn a_lease_survives_while_the_follower_and_the_witness_are_both_lost() {
    simulate(|| async {
        let plan = Plan { has_witness: true, ..Plan::members(2) };
        let (cluster, leader) = with_lease(plan).await;
        let term = cluster.node(leader).member.status().term;
        cluster.network.disturb_location(leader, Trouble::Cut);
        cluster.network.set_paused(cluster.other_than(leader).id, true);
        sleep(OUTAGE).await;
        assert_eq!(cluster.node(leader).member.status().leader, None);
        cluster.network.heal();
        let member = &cluster.node(leader).member;
        eventually("the hold", || member.status().is_leader).await;
        cluster.network.set_paused(cluster.other_than(leader).id, false);
        assert_survived(cluster, leader, term).await;
    });
}

#[test]
fn a_lease_survives_a_frozen_leader() {
    simulate(|| async {
        for member_count in [1, 3] {
            let plan = Plan { adjust: patient_followers, ..Plan::members(member_count) };
            let (cluster, leader) = with_lease(plan).await;
            let term = cluster.node(leader).member.status().term;
            freeze(&cluster, &[leader], OUTAGE).await;
            assert_survived(cluster, leader, term).await;
        }
    });
}

#[test]
fn a_lease_survives_a_leader_that_cannot_apply() {
    simulate(|| async {
        let (cluster, leader) = with_lease(Plan::members(3)).await;
        let node = cluster.node(leader);
        let term = node.member.status().term;
        node.applier.close();
        let put = node.begin_put("key").await;
        sleep(OUTAGE).await;
        node.applier.open();
        drop(put.await);
        assert_survived(cluster, leader, term).await;
    });
}

/// Regression test: after a partition the TTL ran again, while a follower still sent its keep-alives on a connection that waited
/// for TCP's next retransmission.
#[test]
fn a_lease_survives_a_stalled_connection_from_its_follower_to_the_leader() {
    simulate(|| async {
        let (cluster, leader) = with_lease(Plan::members(3)).await;
        let follower = cluster.other_than(leader);
        assert_eq!(follower.member.keep_alive(LEASE).await, Ok(TTL));
        cluster.network.stall_connections(follower.id, leader);
        for _ in 0..2 * TTL {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(follower.member.keep_alive(LEASE).await, Ok(TTL));
        }
        cluster.stop().await;
    });
}

/// The outage is too short to pause the TTL, and the deadline lies within it.
#[test]
fn a_keep_alive_that_arrives_before_the_deadline_wins_against_the_expiry() {
    simulate(|| async {
        let (cluster, leader) = with_lease(Plan::members(3)).await;
        let member = cluster.node(leader).member.clone();
        sleep(Duration::from_secs(TTL as u64) - millis(100)).await;
        let keeping = spawn(async move {
            sleep(millis(50)).await;
            member.keep_alive(LEASE).await
        });
        freeze(&cluster, &followers(&cluster, leader), millis(200)).await;
        assert_eq!(keeping.await.expect("no panic"), Ok(TTL));
        cluster.stop().await;
    });
}

#[test]
fn after_an_outage_a_client_has_an_election_timeout_to_renew() {
    simulate(|| async {
        let plan = Plan { adjust: patient_followers, ..Plan::members(3) };
        let (cluster, leader) = with_lease(plan).await;
        let term = cluster.node(leader).member.status().term;
        sleep(Duration::from_secs(TTL as u64) - millis(20)).await;
        freeze(&cluster, &followers(&cluster, leader), OUTAGE).await;
        assert_survived(cluster, leader, term).await;
    });
}

/// Each period of service is shorter than a grace period.
#[test]
fn repeated_outages_do_not_keep_an_abandoned_lease_alive() {
    simulate(|| async {
        let plan = Plan { adjust: patient_followers, ..Plan::members(3) };
        let (cluster, leader) = with_lease(plan).await;
        let member = &cluster.node(leader).member;
        let mut outage_count = 0;
        while has_lease(member) {
            outage_count += 1;
            assert!(outage_count < 30, "the lease is still there at {:?}", now());
            freeze(&cluster, &followers(&cluster, leader), Duration::from_secs(2)).await;
            sleep(millis(350)).await;
        }
        assert!(outage_count > 10, "the TTL has run during {outage_count} outages");
        cluster.stop().await;
    });
}

#[test]
fn a_lease_that_is_granted_as_an_outage_ends_does_not_live_longer_by_the_outage() {
    simulate(|| async {
        let plan = Plan { adjust: patient_followers, ..Plan::members(3) };
        let (cluster, leader) = with_lease(plan).await;
        let member = cluster.node(leader).member.clone();
        let granting = spawn(async move { grant(&member, 2, TTL).await });
        freeze(&cluster, &followers(&cluster, leader), 3 * OUTAGE / 2).await;
        granting.await.expect("no panic").expect_err("the grant has waited for too long");
        let member = &cluster.node(leader).member;
        let lease = member.time_to_live(LeaseId(2)).await.expect("an answer");
        assert!(lease.expect("the grant is applied after all").ttl <= TTL);
        cluster.stop().await;
    });
}
