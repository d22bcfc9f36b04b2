//! Requests and checkpoints that are in flight when a member stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use kvorum_disk::OpKind;
use kvorum_tests::{Cluster, eventually};

/// Regression: a write that waited for the next leader, or for a disk, failed with `server stopped`.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_outlasts_the_time_for_other_requests_is_answered() {
    // The time for writes grows with the election timeout.
    let slow_elections =
        Cluster::of(1).configure(|it| it.election_timeout(Duration::from_secs(50)));
    let mut cluster = slow_elections.start().await;
    let endpoint = cluster.endpoint(0);
    cluster.slow_disk(0, Duration::from_secs(2));
    let writing = tokio::spawn(async move { endpoint.put("a", "1").await });
    eventually("the write is proposed", async || {
        let page = cluster.server(0).metrics().await.unwrap();
        let is_pending = page.contains("etcd_server_proposals_pending 1");
        if is_pending || writing.is_finished() { Ok(()) } else { Err(()) }
    })
    .await;
    cluster.slow_disk(0, Duration::ZERO);
    cluster.stop(0).await;
    writing.await.unwrap().expect("the member waits for the write");
}

/// Regression: a worker counted as hung after 5 s, although it made progress.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_waits_for_its_checkpoint_on_a_slow_disk() {
    const SLOW_COUNT: u32 = 4;
    let mut cluster = Cluster::of(1).on_faulty_disks().start().await;
    cluster.endpoint(0).put("a", "1").await.unwrap();
    let write_count = Arc::new(AtomicU32::new(0));
    let counted = write_count.clone();
    cluster.disk(0).set_hook(move |op| {
        if matches!(op.kind, OpKind::Write | OpKind::Sync)
            && op.path.to_string_lossy().contains("/state/")
            && counted.fetch_add(1, Ordering::SeqCst) < SLOW_COUNT
        {
            std::thread::sleep(Duration::from_millis(1400));
        }
    });
    cluster.try_stop(0).await.unwrap();
    assert!(write_count.load(Ordering::SeqCst) >= SLOW_COUNT);
}

/// Regression: the process exited after 1.9 s.
#[tokio::test(flavor = "multi_thread")]
async fn the_executable_completes_a_slow_stop() {
    let mut cluster =
        Cluster::of(2).as_processes().flags(["--election-timeout=4000"]).start().await;
    let leader = cluster.leader().await;
    // The leadership transfer waits for this member.
    cluster.process(1 - leader).pause();
    assert!(cluster.process(leader).terminate().0.success());
    let log = cluster.process(leader).log();
    assert!(!log.contains("shutdown took too long"), "{log}");
}
