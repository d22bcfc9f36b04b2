//! The doctor, the metrics and the periodic erasure while a member catches up by a snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use kvorum_disk::{Disk, OpKind, OpenMode};
use kvorum_tests::{Cluster, eventually};

use super::control;

const HOUR: Duration = Duration::from_secs(3600);

/// Blocks a member's installation of a snapshot in its third stage, until it is dropped.
struct Blocked(Arc<AtomicBool>);

impl Drop for Blocked {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// A cluster, its leader, and a stopped follower that needs a snapshot.
async fn with_lagging_follower() -> (Cluster, usize, usize) {
    let short_log = |builder: kvorum_server::Builder| {
        let wal = kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() };
        builder.wal_options(wal).checkpoint_bytes(64 << 10).snapshot_catchup_entries(10)
    };
    let cluster = super::doctor::patient().on_faulty_disks().configure(short_log);
    let mut cluster = cluster.start().await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    cluster.stop(behind).await;
    let endpoint = cluster.endpoint(leader);
    for number in 0..20 {
        endpoint.put(format!("key{number}"), "value").await.unwrap();
    }
    endpoint.compact(5).await.unwrap();
    assert_eq!(control(&cluster, leader, "defrag").0, 0, "it purges the log");
    (cluster, leader, behind)
}

async fn block_installation(cluster: &mut Cluster, leader: usize, behind: usize) -> Blocked {
    let is_blocked = Arc::new(AtomicBool::new(true));
    let blocked = Blocked(is_blocked.clone());
    cluster.disk(behind).set_hook(move |op| {
        let is_manifest =
            op.kind == OpKind::Write && op.path.to_string_lossy().contains("new-manifest");
        while is_manifest && is_blocked.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    cluster.launch(behind).await;
    wait_for_metric(cluster, leader, "kvorum_catch_up_stage{", 3.0).await;
    blocked
}

/// Waits until the series that begin with `name` have this sum.
async fn wait_for_metric(cluster: &Cluster, member: usize, name: &str, expected: f64) {
    eventually(name, async || {
        let page = cluster.server(member).metrics().await.expect("the member runs");
        let lines = page.lines().filter(|line| line.starts_with(name));
        let sum: f64 = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
        if sum == expected { Ok(()) } else { Err(sum) }
    })
    .await;
}

fn log_holds(cluster: &Cluster, member: usize, text: &[u8]) -> bool {
    let disk = cluster.disk(member).fork();
    let dir = cluster.data_dir(member).join("member/wal");
    disk.list(&dir).unwrap().iter().any(|name| {
        let file = disk.open(&dir.join(name), OpenMode::Read).unwrap();
        let mut bytes = vec![0; file.len().unwrap().try_into().unwrap()];
        file.read_at(0, &mut bytes).unwrap();
        bytes.windows(text.len()).any(|window| window == text)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_and_the_metrics_show_the_stage_of_a_catch_up() {
    let (mut cluster, leader, behind) = with_lagging_follower().await;
    cluster.clock(leader).stand_at(cluster.clock(leader).now());
    let blocked = block_installation(&mut cluster, leader, behind).await;
    wait_for_metric(&cluster, behind, "kvorum_catch_up_stage{", 3.0).await;
    // The member that is asked knows nothing of the transfer.
    let output = eventually("the finding", async || {
        let (_, output, _) = control(&cluster, (leader + 2) % 3, "doctor");
        let finding =
            format!("member-behind on m{behind}: catches up by a snapshot, in stage 3 of 4");
        if output.contains(&finding) { Ok(output) } else { Err(output) }
    })
    .await;
    assert!(!output.contains("network"), "{output}");
    drop(blocked);
    wait_for_metric(&cluster, leader, "kvorum_catch_up_stage{", 0.0).await;
}

/// Regression test: the erasure purged the entries after the snapshot, so the follower needed another one.
#[tokio::test(flavor = "multi_thread")]
async fn the_periodic_erasure_waits_for_a_catch_up() {
    let (mut cluster, leader, behind) = with_lagging_follower().await;
    // It is the leader's turn, long after its last erasure.
    let members = cluster.endpoint(leader).member_list().await.unwrap();
    let leader_id = cluster.id(leader).await;
    let rank = members.iter().filter(|member| member.id < leader_id).count() as u32;
    cluster.set_wall_clock(leader, UNIX_EPOCH + (3_000_000 + rank) * HOUR);
    cluster.clock(leader).stand_at(HOUR - Duration::from_secs(1));
    let blocked = block_installation(&mut cluster, leader, behind).await;
    let endpoint = cluster.endpoint(leader);
    endpoint.put("key", "top-secret").await.unwrap();
    let revision = endpoint.put("key", "").await.unwrap().header.unwrap().revision;
    endpoint.compact(revision).await.unwrap();
    cluster.clock(leader).leap(Duration::from_secs(50));
    // The member reads its clock every 2 s. A slow machine can only make this pass.
    for _ in 0..50 {
        cluster.clock(leader).leap(Duration::from_millis(100));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(log_holds(&cluster, leader, b"top-secret"), "the erasure has not waited");
    drop(blocked);
    // An erasure gives followers one second for the last entries. The clock stands meanwhile, so a slow machine cannot miss it.
    eventually("the follower to apply the last put", async || {
        let applied = cluster.endpoint(behind).status().await?.header.unwrap().revision;
        if applied >= revision { Ok(()) } else { Err(tonic::Status::unavailable("behind")) }
    })
    .await;
    eventually("the erasure", async || {
        cluster.clock(leader).leap(Duration::from_millis(100));
        if log_holds(&cluster, leader, b"top-secret") {
            Err("the log has the secret")
        } else {
            Ok(())
        }
    })
    .await;
    wait_for_metric(&cluster, leader, "etcd_network_snapshot_send_success", 1.0).await;
}
