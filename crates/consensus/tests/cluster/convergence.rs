//! A member catches up with one snapshot however long that takes, as long as it makes progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_consensus::Channel;
use kvorum_disk::{FaultyDisk, Op, OpKind};
use kvorum_policy::doctor::Step;
use kvorum_proto::peer::CatchUpStage;
use kvorum_proto::peer::message::Body;
use kvorum_types::MemberId;

use crate::harness::files::{is_write_to, used_bytes};
use crate::harness::{Cluster, Gate, Node, Plan, block_until, eventually, now, simulate, sleep};
use crate::slow_links::examine;
use crate::snapshots::{count_snapshots, write_past_a_checkpoint};

const SECOND: Duration = Duration::from_secs(1);

/// The bytes that [`grow_log`] adds to the log at a time.
const ENTRY_BYTES: u64 = 32 << 10;

/// A cluster with a stopped follower that needs a snapshot.
struct Scene {
    cluster: Cluster,
    leader: MemberId,
    behind: MemberId,
    disk: FaultyDisk,
    offers: Arc<AtomicUsize>,
}

impl Scene {
    /// The follower misses `thousands` of small keys.
    async fn new(plan: Plan, thousands: usize) -> Scene {
        let mut cluster = Cluster::announced(plan).await;
        let leader = cluster.leader().await;
        let behind = cluster.other_than(leader).id;
        let disk = cluster.take(behind).stop().await;
        for thousand in 0..thousands {
            let pair = |number| (format!("{thousand}/{number}"), String::new());
            let pairs: Vec<_> = (0..1000).map(pair).collect();
            cluster.node(leader).put_all(&pairs).await.expect("a transaction");
        }
        write_past_a_checkpoint(&cluster, "key").await;
        let offers = count_snapshots(&cluster.network);
        Scene { cluster, leader, behind, disk, offers }
    }

    async fn start_follower(&mut self) {
        self.cluster.restart(self.behind, self.disk.clone()).await;
    }

    /// Starts the follower, and blocks its installation in the last stage.
    async fn block_installation(&mut self) -> Gate {
        let gate = Gate::before(&self.disk, |op| is_write_to(op, "new-manifest"));
        self.start_follower().await;
        gate.reached().await;
        gate
    }

    /// Starts the follower. Once it has been offered a snapshot, each read of a key table takes this long.
    async fn slow_down_indexing(&mut self, read_time: Duration) {
        self.start_follower().await;
        let offers = self.offers.clone();
        self.disk.set_hook(move |op| {
            if is_key_table_read(op) && offers.load(Ordering::Relaxed) > 0 {
                block_until(sleep(read_time));
            }
        });
    }

    fn leader(&self) -> &Node {
        self.cluster.node(self.leader)
    }

    fn offer_count(&self) -> usize {
        self.offers.load(Ordering::Relaxed)
    }

    fn has_snapshot(&self) -> bool {
        self.cluster.node(self.behind).get_here("key0").is_some()
    }

    /// Waits until the follower has everything, and returns the number of snapshots that it was offered.
    async fn finish(self) -> usize {
        self.leader().put("last", "value").await.expect("a put");
        let follower = self.cluster.node(self.behind);
        eventually("the last put", || follower.get_here("last").is_some()).await;
        let offer_count = self.offer_count();
        self.cluster.stop().await;
        offer_count
    }
}

fn is_key_table_read(op: &Op) -> bool {
    op.kind == OpKind::Read && op.offset > 0 && op.path.to_string_lossy().contains("segment-")
}

/// Segments of a few thousand small records.
fn small_segments() -> Plan {
    let mvcc = kvorum_mvcc::Config {
        batch_bytes: 16 << 10,
        segment_bytes: 64 << 10,
        ..Default::default()
    };
    Plan { mvcc, ..Plan::small_log(3) }
}

/// Adds about `bytes` to the log and nothing to the store, at 160 KiB a second.
async fn grow_log(node: &Node, bytes: u64) {
    let missing_prefix = "m".repeat(ENTRY_BYTES as usize / 2);
    for _ in 0..bytes / ENTRY_BYTES {
        node.delete(&missing_prefix).await;
        sleep(SECOND / 5).await;
    }
}

/// Regression test: the sender took the last acknowledgement for one of 0 bytes, and so for a receiver that is too slow.
#[test]
fn an_installation_of_over_30_seconds_needs_one_snapshot() {
    simulate(|| async {
        let mut scene = Scene::new(Plan::small_log(3), 0).await;
        let gate = scene.block_installation().await;
        sleep(45 * SECOND).await;
        gate.open();
        assert_eq!(scene.finish().await, 1);
    });
}

/// Senders before 0.5.0 check the rate at every acknowledgement that asks for a chunk, even at the last one.
#[test]
fn the_last_acknowledgement_asks_an_older_sender_for_no_chunk() {
    simulate(|| async {
        let mut scene = Scene::new(Plan::small_log(3), 0).await;
        let gate = scene.block_installation().await;
        gate.open();
        let is_last = |body: &Body| matches!(body, Body::SnapshotAck(ack) if ack.installed && ack.next_number == u64::MAX);
        scene.cluster.network.wait_for_message(scene.behind, is_last).await;
        scene.finish().await;
    });
}

#[test]
fn indexing_may_take_over_a_minute_while_it_advances() {
    simulate(|| async {
        let mut scene = Scene::new(small_segments(), 200).await;
        let began = now();
        scene.slow_down_indexing(3 * SECOND / 4).await;
        while !scene.has_snapshot() {
            sleep(SECOND).await;
        }
        assert!(now() - began > 65 * SECOND, "the indexing took only {:?}", now() - began);
        scene.disk.clear_hook();
        assert_eq!(scene.finish().await, 1);
    });
}

/// Regression test: the acknowledgements of a receiver whose disk hung kept the transfer alive for ever.
#[test]
fn a_receiver_that_hangs_in_its_installation_is_dropped() {
    simulate(|| async {
        let mut scene = Scene::new(Plan::small_log(3), 0).await;
        let gate = scene.block_installation().await;
        sleep(70 * SECOND).await;
        assert!(scene.offer_count() > 1, "the first transfer continues");
        gate.open();
        scene.finish().await;
    });
}

#[test]
fn a_receiver_that_indexes_too_slowly_is_dropped() {
    simulate(|| async {
        let mut scene = Scene::new(small_segments(), 40).await;
        scene.slow_down_indexing(15 * SECOND).await;
        sleep(70 * SECOND).await;
        assert!(scene.offer_count() > 1 && !scene.has_snapshot(), "the first transfer continues");
        scene.disk.clear_hook();
        scene.finish().await;
    });
}

/// Regression test: the receiver threw its finished index away, and began again.
#[test]
fn an_installation_outlasts_its_connection() {
    simulate(|| async {
        let mut scene = Scene::new(Plan::small_log(3), 0).await;
        let gate = scene.block_installation().await;
        scene.cluster.network.reset(scene.leader, scene.behind);
        grow_log(scene.leader(), 1 << 20).await;
        let _loss =
            scene.cluster.network.set_filter(|_, _, channel, _| channel != Channel::Snapshot);
        sleep(2 * SECOND).await;
        gate.open();
        eventually("the snapshot", || scene.has_snapshot()).await;
        scene.cluster.network.clear_filter();
        scene.finish().await;
    });
}

/// Regression test: the snapshot was installed in the name of the leader that had sent it, so Raft ignored it.
#[test]
fn an_installation_outlasts_its_leader() {
    simulate(|| async {
        let mut scene = Scene::new(Plan::small_log(3), 0).await;
        let gate = scene.block_installation().await;
        let _loss =
            scene.cluster.network.set_filter(|_, _, channel, _| channel != Channel::Snapshot);
        scene.cluster.take(scene.leader).stop().await;
        scene.leader = scene.cluster.leader().await;
        gate.open();
        eventually("the snapshot", || scene.has_snapshot()).await;
        scene.cluster.network.clear_filter();
        // The quorum needs the follower, and the new leader still waits for an answer to its lost offer.
        sleep(20 * SECOND).await;
        scene.finish().await;
    });
}

impl Scene {
    /// Starts the follower, lets it install a snapshot while the log grows, and loses the appends after that.
    async fn block_replay(&mut self) {
        let gate = self.block_installation().await;
        grow_log(self.leader(), 512 << 10).await;
        let behind = self.behind;
        let network = &self.cluster.network;
        let loss =
            network.set_filter(move |_, to, channel, _| (to, channel) != (behind, Channel::Append));
        gate.open();
        loss.happened().await;
    }
}

/// Regression test: the entries after a snapshot were purged while it was installed, so a busy cluster sent one after the other.
#[test]
fn the_log_is_retained_for_a_snapshot_in_flight() {
    simulate(|| async {
        let plan =
            Plan { adjust: |settings| settings.catchup_bytes = 64 << 10, ..Plan::small_log(3) };
        let mut scene = Scene::new(plan, 0).await;
        let gate = scene.block_installation().await;
        // This is far more than `catchup_bytes`, but the limit grows with the store.
        scene.leader().put_noise("meanwhile", 100, 10_000).await;
        let last_index = scene.leader().member.status().last_index;
        sleep(SECOND).await;
        gate.open();
        let leader = &scene.leader().member;
        let is_released = || leader.status().purged_index.map(|index| index + 30) > last_index;
        eventually("a purge after the catch-up", is_released).await;
        assert_eq!(scene.finish().await, 1);
    });
}

/// The follower's stream breaks while it replays the log, so Raft itself no longer protects the entries.
#[test]
fn the_log_is_retained_until_the_follower_keeps_up() {
    simulate(|| async {
        let mut scene = Scene::new(Plan::small_log(3), 0).await;
        scene.block_replay().await;
        grow_log(scene.leader(), 1 << 20).await;
        scene.cluster.network.clear_filter();
        assert_eq!(scene.finish().await, 1);
    });
}

/// Blocks an installation while the log grows by 4 MiB, and checks that the leader has stopped retaining it.
async fn assert_log_is_released(mut scene: Scene) {
    let gate = scene.block_installation().await;
    let last_index = scene.leader().member.status().last_index;
    grow_log(scene.leader(), 4 << 20).await;
    let status = scene.leader().member.status();
    assert!(status.is_leader && status.purged_index > last_index, "{status:?}");
    gate.open();
    assert_eq!(scene.finish().await, 2);
}

#[test]
fn the_log_is_retained_only_up_to_its_limit() {
    simulate(|| async {
        let plan =
            Plan { adjust: |settings| settings.catchup_bytes = 1 << 20, ..Plan::small_log(3) };
        assert_log_is_released(Scene::new(plan, 0).await).await;
    });
}

/// A full disk would move the leadership away.
#[test]
fn the_log_is_released_before_the_disk_is_full() {
    simulate(|| async {
        let scene = Scene::new(Plan { reserve_bytes: 512 << 10, ..Plan::small_log(3) }, 0).await;
        let disk = &scene.leader().disk;
        disk.set_capacity(Some(used_bytes(disk) + (3 << 20)));
        assert_log_is_released(scene).await;
    });
}

#[test]
fn the_log_is_released_when_the_follower_stops_fetching_it() {
    simulate(|| async {
        let mut scene = Scene::new(Plan::small_log(3), 0).await;
        let last_index = scene.leader().member.status().last_index;
        scene.block_replay().await;
        assert!(scene.leader().member.status().purged_index <= last_index, "it may continue");
        sleep(70 * SECOND).await;
        assert!(scene.leader().member.status().purged_index > last_index);
        scene.cluster.network.clear_filter();
        assert_eq!(scene.finish().await, 2);
    });
}

#[test]
fn both_members_and_the_doctor_show_the_progress_of_an_installation() {
    simulate(|| async {
        let mut scene = Scene::new(small_segments(), 100).await;
        let began = now();
        scene.slow_down_indexing(3 * SECOND / 4).await;
        sleep(20 * SECOND).await;
        let mut ends_at = Vec::new();
        for id in [scene.leader, scene.behind] {
            let [catch_up] = scene.cluster.node(id).member.catch_ups()[..] else {
                panic!("{id} knows no single catch-up")
            };
            let stage = catch_up.progress.map(|progress| progress.stage());
            assert_eq!((catch_up.member_id, stage), (scene.behind.0, Some(CatchUpStage::Index)));
            ends_at.push(now().as_secs() + catch_up.seconds_left.expect("an estimate"));
        }
        let findings = examine(&scene.cluster).await;
        assert!(findings.iter().any(|it| it.evidence.contains("it has indexed")), "{findings:?}");
        let is_wrong = |step: &Step| matches!(step, Step::Connect(_) | Step::Restart(_));
        assert!(!findings.iter().flat_map(|it| &it.remedy).any(is_wrong), "{findings:?}");
        while !scene.has_snapshot() {
            sleep(SECOND).await;
        }
        // The estimate expects the sorting of the keys to take as long as reading them. Here it takes no simulated time.
        let expected = (began + 2 * (now() - began)).as_secs();
        assert!(
            ends_at.iter().all(|end| end.abs_diff(expected) < 15),
            "{ends_at:?}, not {expected}"
        );
        scene.disk.clear_hook();
        let has_none = |node: &Node| node.member.catch_ups().is_empty();
        eventually("the end of the catch-up", || scene.cluster.nodes.iter().all(has_none)).await;
        scene.finish().await;
    });
}
