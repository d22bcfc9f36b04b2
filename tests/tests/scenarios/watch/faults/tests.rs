//! A test for each kind of fault, and one with all of them.

use kvorum_random::Random;
use kvorum_server::Builder;
use kvorum_server::config::Limits;
use kvorum_tests::{Cluster, ClusterBuilder, eventually, named_seed};

use super::scenario::{Plan, Scenario, rest};

/// The seeds of a test's rounds, each with new members. `KVORUM_TEST_SEED` sets the first one,
/// `KVORUM_TEST_WATCH_ROUNDS` their number.
fn seeds(first: u64) -> impl Iterator<Item = u64> {
    let rounds = std::env::var("KVORUM_TEST_WATCH_ROUNDS").ok();
    let rounds =
        rounds.map_or(1, |rounds| rounds.parse().expect("KVORUM_TEST_WATCH_ROUNDS is a number"));
    let first = named_seed().unwrap_or(first);
    (0..rounds).map(move |round: u64| first.wrapping_add(round))
}

/// Settings with frequent progress, and with responses so small that some are split.
fn watched(builder: Builder) -> Builder {
    let limits = Limits { max_request_bytes: 64 << 10, ..Default::default() };
    builder.limits(limits).watch_progress_notify_interval(std::time::Duration::from_millis(200))
}

/// Members that quickly purge log entries that a lagging member needs.
fn members_with_small_logs() -> ClusterBuilder {
    Cluster::of(3).with_links().configure(|builder| {
        let wal = kvorum_wal::Options { segment_bytes: 256 << 10, ..Default::default() };
        let builder = builder.wal_options(wal).checkpoint_bytes(32 << 10);
        watched(builder.snapshot_catchup_entries(10))
    })
}

fn processes() -> ClusterBuilder {
    let flags = ["--watch-progress-notify-interval", "200ms", "--max-request-bytes", "65536"];
    Cluster::of(3).as_processes().flags(flags)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_killed() {
    for seed in seeds(1) {
        let mut random = Random::new(seed);
        let mut cluster = processes().start().await;
        let plan = Plan { seed, has_visits: true, ..Plan::default() };
        let mut scenario = Scenario::start(&cluster, plan);
        scenario.wait_for_writes(100).await;
        for _ in 0..4 {
            let member = random.in_range(0..3);
            cluster.kill(member);
            scenario.wait_for_writes(random.in_range(1..100)).await;
            cluster.restart(member).await;
            scenario.wait_for_writes(random.in_range(1..100)).await;
        }
        for member in 0..3 {
            cluster.kill(member);
        }
        for member in 0..3 {
            cluster.launch(member).await;
        }
        scenario.wait_for_writes(100).await;
        let stats = scenario.finish(&cluster).await;
        assert!(stats.resumed > 27, "every stream was lost at least once: {stats:?}");
        assert_eq!(stats.compacted, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leaders_change() {
    for seed in seeds(2) {
        let mut random = Random::new(seed);
        let mut cluster = processes().start().await;
        let plan = Plan { seed, has_restless: true, ..Plan::default() };
        let mut scenario = Scenario::start(&cluster, plan);
        for _ in 0..2 {
            scenario.wait_for_writes(random.in_range(1..100)).await;
            // The old leader still believes that it leads when it resumes.
            let leader = cluster.leader().await;
            cluster.process(leader).pause();
            scenario.wait_for_writes(50).await;
            cluster.process(leader).resume();
            scenario.wait_for_writes(random.in_range(1..100)).await;
            let leader = cluster.leader().await;
            cluster.stop(leader).await;
            scenario.wait_for_writes(random.in_range(1..100)).await;
            cluster.restart(leader).await;
        }
        scenario.wait_for_writes(50).await;
        let stats = scenario.finish(&cluster).await;
        assert_eq!(stats.compacted, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted() {
    for seed in seeds(3) {
        let mut random = Random::new(seed);
        let cluster = Cluster::of(3).configure(watched).start().await;
        let plan = Plan { seed, has_visits: true, has_large_values: true, ..Plan::default() };
        let mut scenario = Scenario::start(&cluster, plan);
        scenario.wait_for_writes(100).await;
        for round in 0..60 {
            scenario.wait_for_writes(random.in_range(1..20)).await;
            // In turns up to the newest known revision, and to an earlier one.
            scenario.compact(&mut random, round % 3 * 10).await;
        }
        let stats = scenario.finish(&cluster).await;
        assert!(stats.compacted > 0, "some visit the past: {stats:?}");
        assert_eq!(stats.compacted_while_connected, 0, "nobody who kept up is cancelled");
        assert!(stats.fragments > 0, "{stats:?}");
        assert!(stats.previous_values > 0 && stats.progress > 0, "{stats:?}");
    }
}

/// Waits until the leader has purged entries that an isolated member needs.
async fn leave_behind(cluster: &Cluster, scenario: &mut Scenario, last_index: u64) {
    let leader = eventually("a leader", async || {
        let running = (0..3).filter(|member| cluster.is_running(*member));
        let leader = running.into_iter().find(|member| cluster.server(*member).status().is_leader);
        leader.ok_or(())
    })
    .await;
    // The member may have taken more entries between its status and its fault.
    scenario.wait_for_writes(20).await;
    let last_index = cluster.server(leader).status().last_index.max(Some(last_index));
    while cluster.server(leader).status().purged_index <= last_index {
        scenario.wait_for_writes(20).await;
    }
}

/// The number of snapshots that a member has installed since its start.
async fn install_count(cluster: &Cluster, member: usize) -> f64 {
    metric(cluster, member, "etcd_network_snapshot_receive_success").await
}

/// The sum of a metric's series.
async fn metric(cluster: &Cluster, member: usize, name: &str) -> f64 {
    let page = cluster.server(member).metrics().await.expect("the member runs");
    let lines = page.lines().filter(|line| line.starts_with(name));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

/// Waits until a member has installed more snapshots than `before`, and checks that it has measured them.
async fn wait_for_install(cluster: &Cluster, member: usize, before: f64) {
    eventually("a snapshot to be installed", async || {
        let count = install_count(cluster, member).await;
        if count > before { Ok(()) } else { Err(count) }
    })
    .await;
    for name in ["fsync", "db_fsync", "db_save_total"] {
        let name = format!("etcd_snap_{name}_duration_seconds_sum");
        assert!(metric(cluster, member, &name).await > 0.0, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_away_is_sent_a_snapshot() {
    for seed in seeds(4) {
        let mut random = Random::new(seed);
        let mut cluster = members_with_small_logs().start().await;
        let plan = Plan { seed, has_large_values: true, ..Plan::default() };
        let mut scenario = Scenario::start(&cluster, plan);
        for _ in 0..2 {
            scenario.wait_for_writes(50).await;
            let member = random.in_range(0..3);
            let last_index = cluster.server(member).status().last_index.unwrap_or_default();
            cluster.kill(member);
            leave_behind(&cluster, &mut scenario, last_index).await;
            cluster.restart(member).await;
            wait_for_install(&cluster, member, 0.0).await;
        }
        scenario.wait_for_writes(50).await;
        scenario.finish(&cluster).await;
    }
}

// etcd issue 15271: after a member had installed a snapshot, its watchers went back in time.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_15271_a_snapshot_is_installed_below_open_watchers() {
    for seed in seeds(5) {
        let mut random = Random::new(seed);
        let cluster = members_with_small_logs().start().await;
        let plan = Plan { seed, has_visits: true, has_large_values: true, ..Plan::default() };
        let mut scenario = Scenario::start(&cluster, plan);
        for round in 0..2 {
            scenario.wait_for_writes(50).await;
            let member = (cluster.leader().await + 1 + round) % 3;
            let before = install_count(&cluster, member).await;
            cluster.cut(member);
            let last_index = cluster.server(member).status().last_index.unwrap_or_default();
            leave_behind(&cluster, &mut scenario, last_index).await;
            if round == 1 {
                // Compacts the events that the isolated member's watchers have not got yet.
                scenario.compact(&mut random, 0).await;
            }
            cluster.reconnect(member);
            wait_for_install(&cluster, member, before).await;
        }
        scenario.wait_for_writes(50).await;
        scenario.finish(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_happens() {
    for seed in seeds(6) {
        let mut random = Random::new(seed);
        let mut cluster = members_with_small_logs().start().await;
        let plan = Plan { seed, has_visits: true, has_large_values: true, has_restless: true };
        let mut scenario = Scenario::start(&cluster, plan);
        for _ in 0..10 {
            scenario.wait_for_writes(random.in_range(1..100)).await;
            let member = random.in_range(0..3);
            match random.in_range(0..4) {
                0 => {
                    cluster.kill(member);
                    scenario.wait_for_writes(random.in_range(1..200)).await;
                    cluster.restart(member).await;
                }
                1 => {
                    let leader = cluster.leader().await;
                    cluster.stop(leader).await;
                    scenario.wait_for_writes(random.in_range(1..50)).await;
                    cluster.restart(leader).await;
                }
                2 => {
                    let member = (cluster.leader().await + 1) % 3;
                    cluster.cut(member);
                    scenario.wait_for_writes(random.in_range(1..200)).await;
                    scenario.compact(&mut random, 50).await;
                    cluster.reconnect(member);
                }
                _ => {
                    for _ in 0..5 {
                        scenario.compact(&mut random, 100).await;
                        rest(&mut random, 1..50).await;
                    }
                }
            }
        }
        scenario.wait_for_writes(50).await;
        scenario.finish(&cluster).await;
    }
}
