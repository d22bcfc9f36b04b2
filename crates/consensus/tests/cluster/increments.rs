//! Snapshots that continue the receiver's state, and the cases in which a whole one is sent instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_consensus::Channel;
use kvorum_disk::{FaultyDisk, OpKind};
use kvorum_mvcc::Config;
use kvorum_proto::peer::SnapshotHeader;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;
use parking_lot::Mutex;

use crate::harness::files::{segments, used_bytes};
use crate::harness::{Cluster, Plan, body_of, eventually, noise, simulate, sleep};
use crate::snapshots::write_past_a_checkpoint;

/// A follower that has stopped.
struct Away {
    id: MemberId,
    disk: FaultyDisk,
    revision: i64,
}

/// Puts keys with the prefix `old`, and stops a follower that has them all.
async fn stop_follower(cluster: &mut Cluster, count: usize, value_bytes: usize) -> Away {
    let leader = cluster.leader().await;
    cluster.node(leader).put_noise("old", count, value_bytes).await;
    cluster.agree().await;
    let id = cluster.other_than(leader).id;
    let revision = cluster.node(id).revision();
    Away { id, disk: cluster.take(id).stop().await, revision }
}

/// Starts the follower, and waits until it agrees with the others. Returns the header of each transfer that began.
async fn catch_up(cluster: &mut Cluster, away: &Away) -> Vec<SnapshotHeader> {
    // A checkpoint that ends during a transfer would purge the entries after it, and cause a second one.
    sleep(Duration::from_millis(100)).await;
    let begun = Arc::new(Mutex::new(Vec::new()));
    let (seen, mut last) = (begun.clone(), None);
    cluster.network.observe(move |_, _, channel, message| {
        match (channel == Channel::Snapshot).then(|| body_of(message)) {
            Some(Body::SnapshotHeader(header)) => last = Some(header),
            Some(Body::SnapshotChunk(_)) => seen.lock().extend(last.take()),
            _ => {}
        }
    });
    cluster.restart(away.id, away.disk.clone()).await;
    cluster.agree().await;
    std::mem::take(&mut begun.lock())
}

fn bases(headers: &[SnapshotHeader]) -> Vec<i64> {
    headers.iter().map(|header| header.since_revision).collect()
}

#[test]
fn a_lagging_member_gets_only_what_it_missed_and_never_holds_two_copies() {
    simulate(|| async {
        const VALUE_BYTES: usize = 200 << 10;
        // A segment with one of these values is not small, so it is not joined with others.
        let mvcc = Config { batch_bytes: 8 << 10, segment_bytes: 1 << 20, ..Config::default() };
        let mut cluster = Cluster::start(Plan { mvcc, ..Plan::small_log(3) }).await;
        let away = stop_follower(&mut cluster, 15, VALUE_BYTES).await;
        let missed_bytes = write_past_a_checkpoint(&cluster, "new").await * (5 << 10);

        let (files, before) = (segments(&away.disk), used_bytes(&away.disk));
        let (disk, peak) = (away.disk.clone(), Arc::new(AtomicU64::new(before)));
        let seen = peak.clone();
        away.disk.set_hook(move |op| {
            if op.kind != OpKind::Look {
                seen.fetch_max(used_bytes(&disk), Ordering::Relaxed);
            }
        });
        let headers = catch_up(&mut cluster, &away).await;
        away.disk.clear_hook();
        assert_eq!(bases(&headers), [away.revision]);
        assert!(headers[0].bytes <= missed_bytes, "{headers:?} for {missed_bytes} bytes");
        // What it missed is in new segments, and partly in the log, which also prepares its next files.
        let grown = peak.load(Ordering::Relaxed) - before;
        assert!(grown <= 2 * missed_bytes + (256 << 10), "{grown} for {missed_bytes} bytes");
        let now = segments(&away.disk);
        assert!(files.keys().all(|name| now.contains_key(name)), "{files:?} became {now:?}");
        assert!(cluster.node(away.id).get_here("old14") == Some(noise(14, VALUE_BYTES)));
        cluster.stop().await;
    });
}

/// Deletes the follower's keys and compacts while it is away. Returns its revision and the bases of the transfers.
async fn miss_deletions(are_dropped: bool) -> (i64, Vec<i64>) {
    let tombstone_bytes_min = if are_dropped { 0 } else { u64::MAX };
    let mvcc = Config { tombstone_bytes_min, ..Config::default() };
    let mut cluster = Cluster::start(Plan { mvcc, ..Plan::small_log(3) }).await;
    let away = stop_follower(&mut cluster, 20, 100).await;
    let leader = cluster.node(cluster.leader().await);
    leader.delete("old").await;
    leader.put("later", "value").await.expect("a put");
    leader.compact().await;
    eventually("the end of the compaction", || {
        cluster.nodes.iter().map(|node| node.member.reader().store()).all(|store| {
            store.is_reclaimed_up_to(leader.revision())
                && (store.view().deletions_after() > away.revision) == are_dropped
        })
    })
    .await;
    write_past_a_checkpoint(&cluster, "new").await;
    let headers = catch_up(&mut cluster, &away).await;
    assert_eq!(cluster.node(away.id).get_here("old0"), None);

    let disk = cluster.take(away.id).lose_power(1).await;
    cluster.restart(away.id, disk).await;
    assert_eq!(cluster.node(away.id).get("old0").await, None, "a start brings it back");
    cluster.agree().await;
    cluster.stop().await;
    (away.revision, bases(&headers))
}

#[test]
fn an_increment_has_the_deletions_before_a_compaction() {
    simulate(|| async {
        let (revision, bases) = miss_deletions(false).await;
        assert_eq!(bases, [revision]);
    });
}

#[test]
fn a_whole_snapshot_is_sent_when_deletions_were_dropped() {
    simulate(|| async {
        assert_eq!(miss_deletions(true).await.1, [0]);
    });
}

#[test]
fn a_whole_snapshot_follows_an_unusable_increment() {
    simulate(|| async {
        let mut cluster = Cluster::start(Plan::small_log(3)).await;
        let away = stop_follower(&mut cluster, 20, 100).await;
        write_past_a_checkpoint(&cluster, "new").await;
        // Every increment would leave out one revision.
        cluster.network.set_rewrite(|body| match body {
            Body::SnapshotAck(ack) if ack.since_revision != 0 => ack.since_revision += 1,
            _ => {}
        });
        let headers = catch_up(&mut cluster, &away).await;
        assert_eq!(bases(&headers), [away.revision + 1, 0]);
        cluster.stop().await;
    });
}
