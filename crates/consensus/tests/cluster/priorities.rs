//! The choice of the leader by priority, and by the speed of its disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_consensus::TransferError;
use kvorum_disk::OpKind;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use parking_lot::Mutex;

use crate::harness::{
    Cluster, PATIENCE, Plan, PlannedFault, body_of, eventually, now, simulate, sleep,
};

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
    let network = cluster.network.clone();
    let delay = Arc::new(AtomicU64::new(millis));
    let read = delay.clone();
    let slow_sync = PlannedFault::here();
    cluster.node(id).disk.set_hook(move |op| {
        if op.kind == OpKind::Sync {
            slow_sync.record();
            network.leap(id, Duration::from_millis(read.load(Ordering::Relaxed)));
        }
    });
    delay
}

/// Writes until the condition holds.
async fn write_until(cluster: &Cluster, mut is_done: impl FnMut() -> bool) {
    let mut written_at = now();
    for _ in 0..WRITES_MAX {
        if is_done() {
            return;
        }
        match cluster.nodes[0].put("key", "value").await {
            Ok(_) => written_at = now(),
            Err(error) => assert!(now() - written_at < PATIENCE, "no write succeeds: {error}"),
        }
        sleep(Duration::from_millis(10)).await;
    }
    panic!("the condition does not hold after {WRITES_MAX} writes");
}

#[test]
fn the_highest_priority_leads_and_zero_does_not() {
    simulate(|| async {
        let mut cluster = Cluster::start(ranked()).await;
        wait_until_it_leads(&cluster, FIRST).await;
        let disk = cluster.take(FIRST).kill().await;
        wait_until_it_leads(&cluster, MemberId(2)).await;
        cluster.restart(FIRST, disk).await;
        wait_until_it_leads(&cluster, FIRST).await;
        cluster.stop().await;
    });
}

#[test]
fn a_slow_leader_hands_over_and_leads_again_when_it_has_recovered() {
    simulate(|| async {
        let cluster = Cluster::start(ranked()).await;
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
    });
}

#[test]
fn equally_slow_disks_keep_their_leader() {
    simulate(|| async {
        let cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.node(cluster.leader().await);
        let term = leader.member.status().term;
        cluster.ids().into_iter().for_each(|id| drop(slow_down(&cluster, id, 40)));
        // Three times as long as a slow leader waits.
        write_until(&cluster, || leader.revision() > 300).await;
        assert_eq!(leader.member.status().term, term);
        cluster.stop().await;
    });
}

/// The time of each transfer from the member `from` to `to`, by its term.
fn record_transfers(
    cluster: &Cluster,
    from: MemberId,
    to: MemberId,
) -> Arc<Mutex<BTreeMap<u64, Duration>>> {
    let transfers = Arc::new(Mutex::new(BTreeMap::new()));
    let recorded = transfers.clone();
    cluster.network.observe(move |sender, _, _, message| {
        // Only a leader names its last entry. A follower that has lost the leader does not.
        if let Body::TransferRequest(request) = body_of(message)
            && (sender, request.to) == (from, to.0)
            && request.last.is_some()
        {
            let term = request.from_leader.expect("a vote").term;
            recorded.lock().entry(term).or_insert_with(now);
        }
    });
    transfers
}

/// Regression: the lead went to the highest priority again and again, and each time no member could write.
#[test]
fn a_member_that_reaches_no_quorum_is_not_given_the_lead() {
    simulate(|| async {
        let (first, second) = (MemberId(5), MemberId(4));
        let cluster = Cluster::start(Plan { member_count: 5, ..ranked() }).await;
        wait_until_it_leads(&cluster, first).await;
        cluster.network.isolate(first, &[1, 2, 3].map(MemberId));
        eventually("it notices", || cluster.node(first).member.reachable() == [second]).await;
        wait_until_it_leads(&cluster, second).await;
        let transfers = record_transfers(&cluster, second, first);
        // Longer than the first back-off.
        sleep(Duration::from_secs(6)).await;
        let leader = &cluster.node(second).member;
        assert!(leader.reachable().contains(&first));
        assert_eq!(leader.transfer_leadership(Some(first)).await, Err(TransferError::Timeout));
        assert_eq!(transfers.lock().len(), 0);
        cluster.network.heal();
        wait_until_it_leads(&cluster, first).await;
        cluster.stop().await;
    });
}

#[test]
fn a_leader_that_is_elected_again_waits_longer_after_each_failed_transfer() {
    simulate(|| async {
        let mut cluster = Cluster::start_some(ranked(), 2).await;
        cluster.network.set_filter(|from, _, _, message| {
            from != FIRST || !matches!(body_of(message), Body::VoteRequest(_))
        });
        let transfers = record_transfers(&cluster, MemberId(2), FIRST);
        cluster.restart(FIRST, kvorum_disk::FaultyDisk::new()).await;
        for count in 1..=3 {
            eventually("another transfer", || transfers.lock().len() >= count).await;
        }
        let times: Vec<Duration> = transfers.lock().values().copied().collect();
        // The second back-off is twice the first, of 4 s.
        assert!(times[2] - times[1] > Duration::from_secs(7), "{times:?}");
        cluster.stop().await;
    });
}
