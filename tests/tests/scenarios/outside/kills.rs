//! Members that are killed, and members that are paused for longer than an election takes.

use std::time::Duration;

use kvorum_random::Random;
use kvorum_tests::{Cluster, seed};

use crate::outside::load::Load;
use crate::outside::rounds;

/// The number of responses between two faults.
const ANSWERS_BETWEEN: u64 = 40;

/// The duration of a pause in milliseconds, which is longer than the members' election timeout of 500 ms.
const STANDSTILL: std::ops::Range<u64> = 1_000..2_000;

/// Starts three processes, and clients that have already got some responses.
async fn start() -> (Random, Cluster, Load) {
    let seed = seed();
    let cluster = Cluster::of(3).as_processes().start().await;
    let load = Load::start(cluster.endpoints(), seed);
    load.wait_for(ANSWERS_BETWEEN).await;
    (Random::new(seed), cluster, load)
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_right_answers_while_members_are_killed() {
    let (mut random, mut cluster, load) = start().await;
    for round in 0..rounds() {
        let all = round % 3 == 2;
        let one = random.in_range(0..cluster.len());
        let killed: Vec<usize> =
            (0..cluster.len()).filter(|member| all || *member == one).collect();
        killed.iter().for_each(|member| cluster.kill(*member));
        tokio::time::sleep(Duration::from_millis(random.in_range(0..700))).await;
        for member in &killed {
            load.starts(*member);
            cluster.launch(*member).await;
        }
        for member in &killed {
            cluster.wait_ready(*member).await;
        }
        load.wait_for(ANSWERS_BETWEEN).await;
    }
    load.finish("kills").await;
    cluster.assert_members_agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_right_answers_while_members_are_paused() {
    let (mut random, mut cluster, load) = start().await;
    for round in 0..rounds() {
        let member = match round % 2 {
            0 => cluster.leader().await,
            _ => random.in_range(0..cluster.len()),
        };
        cluster.process(member).pause();
        tokio::time::sleep(Duration::from_millis(random.in_range(STANDSTILL))).await;
        cluster.process(member).resume();
        load.wait_for(ANSWERS_BETWEEN).await;
    }
    load.finish("standstills").await;
    cluster.assert_members_agree().await;
}
