//! Corrupt records that the peers no longer have.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use kvorum_consensus::{Channel, FatalError};
use kvorum_mvcc::ReadError;
use kvorum_proto::peer::message::Body;
use kvorum_types::Revision;

use crate::harness::files::{STATE, corrupt, segments};
use crate::harness::{
    Cluster, NOT_STRICT, PATIENCE, Plan, body_of, eventually, remove, simulate, timeout,
};

/// Found by the simulation: the member reported data loss, and cancelled a watcher for it.
#[test]
fn a_record_that_the_peers_have_compacted_is_not_lost_on_a_lagging_member() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::members(3)).await;
        let leader = cluster.leader().await;
        cluster.node(leader).put_noise("old", 20, 10_000).await;
        cluster.agree().await;
        let id = cluster.other_than(leader).id;
        let disk = cluster.take(id).stop().await;
        let (largest, _) = segments(&disk).into_iter().max_by_key(|(_, bytes)| *bytes).unwrap();
        corrupt(&disk, &Path::new(STATE).join(largest));
        cluster.node(leader).delete("old").await;
        cluster.node(leader).compact().await;
        for peer in [leader, cluster.third(leader, id)] {
            let store = cluster.node(peer).member.reader().store().clone();
            let is_dropped =
                || store.view().record_at(Revision::new(2, 0)).is_ok_and(|it| it.is_none());
            eventually("the end of the compaction", is_dropped).await;
        }

        let request_count = Arc::new(AtomicUsize::new(0));
        let counted = request_count.clone();
        cluster.network.set_filter(move |_, to, channel, message| {
            let is_request =
                channel == Channel::Forward && matches!(body_of(message), Body::RecordsRequest(_));
            counted.fetch_add(usize::from(is_request && to == leader), Ordering::Relaxed);
            !(to == id && channel == Channel::Append)
        });
        cluster.restart(id, disk).await;
        let member = &cluster.node(id).member;
        let Err(ReadError::Corrupt { revision }) = member.reader().store().view().hash(0) else {
            panic!("no record is corrupt");
        };
        eventually("a second round of requests", || {
            assert_eq!(member.repairs().outcome(revision), Poll::Pending);
            request_count.load(Ordering::Relaxed) >= 2
        })
        .await;

        cluster.network.clear_filter();
        eventually("the compaction", || member.repairs().outcome(revision).is_ready()).await;
        assert_eq!(member.repairs().outcome(revision), Poll::Ready(Ok(())));
        cluster.agree().await;
        cluster.stop().await;
    });
}

/// Found by the simulation: the removal came after the entry that needed the record, so the member waited for that peer for ever.
#[test]
fn an_applier_that_needs_a_lost_record_does_not_wait_for_a_removed_peer() {
    simulate(|| async {
        let mut cluster = Cluster::announced(Plan::members(4)).await;
        let leader = cluster.leader().await;
        cluster.node(leader).put_noise("old", 20, 10_000).await;
        cluster.agree().await;
        let id = cluster.other_than(leader).id;
        let disk = cluster.take(id).stop().await;
        let (largest, _) = segments(&disk).into_iter().max_by_key(|(_, bytes)| *bytes).unwrap();
        corrupt(&disk, &Path::new(STATE).join(largest));
        // This entry reads the old values, which the compaction then drops on the peers.
        let keys: Vec<String> = (0..20).map(|number| format!("old{number}")).collect();
        cluster.node(leader).touch_all(&keys).await.expect("a transaction");
        cluster.node(leader).put("later", "value").await.expect("a put");
        cluster.node(leader).compact().await;
        let removed = cluster.other_than(leader).id;
        cluster.change(leader, remove(removed), NOT_STRICT).await.expect("a removal");
        cluster.wait_for_end(removed).await;
        for peer in &cluster.nodes {
            let view = || peer.member.reader().store().view();
            let is_dropped = || view().record_at(Revision::new(2, 0)).is_ok_and(|it| it.is_none());
            eventually("the end of the compaction", is_dropped).await;
        }

        cluster.restart(id, disk).await;
        let node = cluster.take(id);
        let fatal = timeout(PATIENCE, node.member.fatal()).await.expect("it stops");
        assert!(matches!(fatal, FatalError::Machine(_)), "{fatal}");
        node.stop().await;
        cluster.stop().await;
    });
}
