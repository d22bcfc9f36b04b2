//! Restarts of a single member, after a clean stop and after a kill.

use std::collections::BTreeMap;

use kvorum_lease::Lease;
use kvorum_types::{LeaseId, MemberId};

use crate::harness::files::{checkpoints, is_write_to, segments};
use crate::harness::{Cluster, Node, Plan, grant, put, put_leased, revoke, simulate};

const ID: MemberId = MemberId(1);

/// All leases with their keys.
fn leases(node: &Node) -> BTreeMap<LeaseId, (Lease, Vec<Vec<u8>>)> {
    let view = node.member.reader().leases();
    let keys = |id| view.keys(id).map(<[u8]>::to_vec).collect();
    view.iter().map(|(id, lease)| (id, (lease, keys(id)))).collect()
}

#[test]
fn leases_and_their_keys_come_back_from_a_checkpoint_and_the_log() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::small_log(1)).await;
        let value = "x".repeat(4 << 10);
        let mut from_the_log_alone = 0;
        for round in 0..6 {
            let node = cluster.take(ID);
            let member = &node.member;
            for number in 0..4 {
                let id = 1 + 10 * round + number;
                grant(member, id, 1000 + id).await.expect("a grant");
                for key in 0..=number {
                    put_leased(member, &format!("leased {id} {key}"), id).await.expect("a put");
                }
            }
            revoke(member, 1 + 10 * round).await.expect("a revoke");
            if round > 0 {
                revoke(member, 2 + 10 * (round - 1)).await.expect("a revoke");
            }
            // The log is purged meanwhile in some rounds only.
            for number in 0..(round % 3) * 30 {
                put(member, &format!("filling {number}"), &value).await.expect("a put");
            }
            let expected = leases(&node);
            assert_eq!(expected.len() as i64, 2 * round + 3);
            let disk = match round % 2 {
                0 => node.kill().await,
                _ => node.stop().await,
            };
            from_the_log_alone += u32::from(checkpoints(&disk).is_empty());
            cluster.restart(ID, disk).await;
            cluster.node(ID).member.read_barrier().await.expect("a barrier in time");
            assert_eq!(leases(cluster.node(ID)), expected, "round {round}");
        }
        assert_eq!(from_the_log_alone, 1);
        cluster.stop().await;
    });
}

#[test]
fn a_clean_stop_leaves_nothing_to_apply_again() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::members(1)).await;
        for round in 0..3 {
            let node = cluster.take(ID);
            node.put_noise(&format!("{round}."), 20, 1_000).await;
            let (applied, revision) = (node.member.reader().applied(), node.revision());
            let applied = applied.map(|applied| applied.index);
            assert!(checkpoints(&node.disk).last().copied() < applied, "no checkpoint was due");
            let disk = node.stop().await;
            disk.power_loss_taking_all();
            assert_eq!(checkpoints(&disk).last().copied(), applied);

            let files = segments(&disk);
            disk.list_ops();
            cluster.restart(ID, disk.clone()).await;
            let store = cluster.node(ID).member.reader().store();
            assert_eq!((store.revision(), store.sizes().tail_bytes), (revision, 0));
            assert!(!disk.take_ops().iter().any(|op| is_write_to(op, "")));
            assert_eq!(segments(&disk), files);
            cluster.leader().await;
        }
        cluster.stop().await;
    });
}
