//! Periodic auto-compaction by the times of the revisions.

use std::time::Duration;

use kvorum_server::config::AutoCompaction;
use kvorum_tests::{Cluster, eventually};

use super::{put_at, set_clocks};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

async fn member_that_keeps_an_hour() -> Cluster {
    let policy = AutoCompaction::Periodic(Duration::from_secs(HOUR));
    Cluster::of(1).configure(move |builder| builder.auto_compaction(policy)).start().await
}

/// Lets the member run for some minutes by its monotonic clock, and restarts it.
async fn run_and_restart(cluster: &mut Cluster, minutes: u64) {
    cluster.leap(Duration::from_secs(minutes * MINUTE));
    cluster.stop(0).await;
    cluster.restart(0).await;
}

/// Waits for the first compaction, and returns its revision.
async fn first_compaction(cluster: &Cluster) -> i64 {
    let server = cluster.server(0);
    eventually("a compaction", async || {
        server.compact_revision().filter(|revision| *revision > 0).ok_or("none yet")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn restarts_do_not_postpone_it() {
    let mut cluster = member_that_keeps_an_hour().await;
    put_at(&cluster, 0, "a").await;
    put_at(&cluster, 0, "b").await;
    run_and_restart(&mut cluster, 1).await;
    for run in 1..=3 {
        put_at(&cluster, run * 21 * MINUTE, "young").await;
        run_and_restart(&mut cluster, 21).await;
    }
    assert_eq!(first_compaction(&cluster).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wall_clock_that_jumps_deletes_nothing_early() {
    let mut cluster = member_that_keeps_an_hour().await;
    put_at(&cluster, 0, "old").await;
    run_and_restart(&mut cluster, 1).await;
    run_and_restart(&mut cluster, 40).await;
    put_at(&cluster, 41 * MINUTE, "young").await;
    put_at(&cluster, 41 * MINUTE, "young").await;
    // By this clock all is old, in this run and in the next ones.
    set_clocks(&cluster, 1000 * HOUR).await;
    run_and_restart(&mut cluster, 1).await;
    run_and_restart(&mut cluster, 20).await;
    assert_eq!(first_compaction(&cluster).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalogs_uptime_alone_deletes_nothing() {
    let mut cluster = member_that_keeps_an_hour().await;
    put_at(&cluster, 0, "old").await;
    put_at(&cluster, 30 * MINUTE, "young").await;
    set_clocks(&cluster, 61 * MINUTE).await;
    for minutes in [1, 31, 31] {
        run_and_restart(&mut cluster, minutes).await;
    }
    assert_eq!(first_compaction(&cluster).await, 2);
}
