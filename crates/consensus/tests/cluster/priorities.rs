//! The choice of the leader by priority, and by the speed of its disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kvorum_disk::OpKind;
use kvorum_types::MemberId;

use crate::harness::{Clocks, Cluster, PATIENCE, Plan, eventually};

const FIRST: MemberId = MemberId(3);
/// The most writes until a condition holds.
const WRITES_MAX: usize = 2_000;

/// Members whose priority is their id less one.
fn ranked() -> Plan {
    Plan {
        adjust: |it| it.leader_priority = u32::try_from(it.id.0 - 1).unwrap(),
        ..Plan::members(3)
    }
}

async fn wait_until_it_leads(cluster: &Cluster, id: MemberId) {
    eventually("it leads", || cluster.node(id).member.status().is_leader).await;
}

/// Lets each sync of a member seem to take the returned number of milliseconds longer.
fn slow_down(cluster: &Cluster, id: MemberId, millis: u64) -> Arc<AtomicU64> {
    let (clocks, delay) = (cluster.plan.clocks.clone().unwrap(), Arc::new(AtomicU64::new(millis)));
    let read = delay.clone();
    cluster.node(id).disk.set_hook(move |op| {
        if op.kind == OpKind::Sync {
            clocks.leap(id, Duration::from_millis(read.load(Ordering::Relaxed)));
        }
    });
    delay
}

/// Writes until the condition holds.
async fn write_until(cluster: &Cluster, mut is_done: impl FnMut() -> bool) {
    let mut written_at = Instant::now();
    for _ in 0..WRITES_MAX {
        if is_done() {
            return;
        }
        match cluster.nodes[0].put("key", "value").await {
            Ok(_) => written_at = Instant::now(),
            Err(error) => assert!(written_at.elapsed() < PATIENCE, "no write succeeds: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("the condition does not hold after {WRITES_MAX} writes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_highest_priority_leads_and_zero_does_not() {
    let mut cluster = Cluster::start(ranked()).await;
    wait_until_it_leads(&cluster, FIRST).await;
    let disk = cluster.take(FIRST).kill(&cluster.network).await;
    wait_until_it_leads(&cluster, MemberId(2)).await;
    cluster.restart(FIRST, disk).await;
    wait_until_it_leads(&cluster, FIRST).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_leader_hands_over_and_leads_again_when_it_has_recovered() {
    let clocks = Clocks::new();
    let cluster = Cluster::start(Plan { clocks: Some(clocks.clone()), ..ranked() }).await;
    wait_until_it_leads(&cluster, FIRST).await;
    let leads = |id| cluster.node(id).member.status().is_leader;
    let delay = slow_down(&cluster, FIRST, 40);
    write_until(&cluster, || leads(MemberId(2))).await;
    // It declines for 8 s on its own clock, which each write advances by 40 ms.
    let end = cluster.nodes[0].revision() + 300;
    write_until(&cluster, || {
        assert!(!leads(FIRST), "its disk is still slow");
        cluster.nodes[0].revision() > end
    })
    .await;
    delay.store(0, Ordering::Relaxed);
    write_until(&cluster, || leads(FIRST)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equally_slow_disks_keep_their_leader() {
    let cluster = Cluster::start(Plan { clocks: Some(Clocks::new()), ..Plan::members(3) }).await;
    let leader = cluster.node(cluster.leader().await);
    let term = leader.member.status().term;
    cluster.ids().into_iter().for_each(|id| drop(slow_down(&cluster, id, 40)));
    // Three times as long as a slow leader waits.
    write_until(&cluster, || leader.revision() > 300).await;
    assert_eq!(leader.member.status().term, term);
    cluster.stop().await;
}
