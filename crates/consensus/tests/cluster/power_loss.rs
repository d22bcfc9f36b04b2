//! A loss of power at every disk operation of a checkpoint with its purge.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kvorum_disk::{FaultyDisk, Op, OpKind};
use kvorum_types::MemberId;
use parking_lot::Mutex;

use crate::harness::files::{
    WAL, assert_manifests_are_intact, checkpoints, corrupt, files_in, manifests,
};
use crate::harness::{
    Cluster, Network, Node, PATIENCE, Plan, eventually, grant, now, put_leased, simulate,
};

const ID: MemberId = MemberId(1);

/// A value that takes half of a file of the log.
fn value(number: usize) -> String {
    format!("{number:08}").repeat(4 << 10)
}

/// The disk after a power loss that takes all that was not synced, and after one that takes a random part.
fn after_power_loss(disk: &FaultyDisk, seed: u64) -> [FaultyDisk; 2] {
    let (all, part) = (disk.fork(), disk.fork());
    all.power_loss_taking_all();
    part.power_loss(seed);
    [all, part]
}

/// Starts the member on a copy of the disk, and checks that it has the first `count` keys. Returns the copy.
async fn assert_has_keys(disk: &FaultyDisk, count: usize, what: &str) -> FaultyDisk {
    let network = Network::default();
    let started = Node::start(&Plan::small_log(1), ID, &network, disk.fork()).await;
    let node = started.unwrap_or_else(|error| panic!("{what}: {error}"));
    node.member.read_barrier().await.expect("a barrier in time");
    for number in 0..count {
        let found = node.get_here(&format!("key{number}"));
        assert!(found == Some(value(number)), "{what}: key{number}");
    }
    assert_eq!(node.get_here("gone"), None, "{what}");
    assert_eq!(node.member.reader().leases().iter().count(), 1, "{what}");
    node.stop().await
}

/// Starts a member with a lease and a deleted key.
async fn start_member() -> Cluster {
    let cluster = Cluster::start(Plan::small_log(1)).await;
    let node = &cluster.nodes[0];
    grant(&node.member, 7, 1_000).await.expect("a grant");
    put_leased(&node.member, "leased", 7).await.expect("a put");
    node.put("gone", &value(0).repeat(2)).await.expect("a put");
    node.delete("gone").await;
    cluster
}

/// Puts keys, and counts them, until the first file of the log is gone. A compaction replaces a segment meanwhile.
async fn put_until_purged(node: &Node, count: &AtomicUsize) {
    let oldest = || files_in(&node.disk, WAL).into_iter().find(|name| name.ends_with(".wal"));
    let first = oldest();
    let begun = now();
    for number in 0.. {
        node.put(&format!("key{number}"), &value(number)).await.expect("a put");
        count.store(number + 1, Ordering::SeqCst);
        if number == 0 {
            node.compact().await;
        }
        // Without this wait the log would be longer, and with it the test.
        let applied = node.member.reader().applied().map_or(0, |applied| applied.index);
        eventually("a recent checkpoint", || {
            node.member.shorten_log(0);
            checkpoints(&node.disk).last() >= Some(&applied)
        })
        .await;
        if number >= 2 && oldest() != first {
            return;
        }
        assert!(now() - begun < PATIENCE, "nothing is purged");
    }
}

/// The newest manifest is also corrupt in each case: the log must still reach the one before it.
#[test]
fn a_checkpoint_and_its_purge_lose_nothing_at_any_operation() {
    simulate(|| async {
        let cluster = start_member().await;
        let node = &cluster.nodes[0];
        let (count, images) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Vec::new())));
        let (disk, acknowledged, taken) = (node.disk.clone(), count.clone(), images.clone());
        node.disk.set_hook(move |op| {
            if op.kind.changes() {
                let count = acknowledged.load(Ordering::SeqCst);
                taken.lock().push((op.clone(), count, disk.fork()));
            }
        });
        put_until_purged(node, &count).await;
        let disk = node.disk.clone();
        cluster.stop().await;
        disk.clear_hook();

        let images = std::mem::take(&mut *images.lock());
        let removes_manifest = |(op, ..): &(Op, _, _)| {
            op.kind == OpKind::Remove && op.path.to_string_lossy().contains("/manifest-")
        };
        assert!(images.iter().any(removes_manifest));
        for (seed, (op, count, image)) in (0..).zip(images) {
            let [all, part] = after_power_loss(&image, seed);
            assert_manifests_are_intact(&all);
            assert_manifests_are_intact(&part);
            assert_has_keys(&all, count, &format!("before {op}")).await;
            manifests(&part).last().inspect(|newest| corrupt(&part, newest));
            assert_has_keys(&part, count, &format!("before {op}, with corruption")).await;
        }
    });
}
