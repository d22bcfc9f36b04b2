//! Members with autopilot that are wiped under load, with other faults in between. Nobody types a command, and no
//! acknowledged write is lost.

use std::time::{Duration, Instant};

use kvorum_random::Random;
use kvorum_tests::{Cluster, Registers, seed};

use super::autopilot::wait_for_readyz;
use super::grow::{count, tell};

const CLIENT_COUNT: usize = 16;

/// Acknowledged writes between two faults.
const WRITES_BETWEEN: u64 = 50;

/// `KVORUM_TEST_WIPES` sets their number, and `KVORUM_TEST_WIPE_MB` the size of the data.
#[tokio::test(flavor = "multi_thread")]
async fn wiped_members_come_back_alone_and_lose_no_write() {
    let seed = seed();
    let mut random = Random::new(seed);
    let mut cluster = Cluster::of(3).as_processes().autopilot().start().await;
    for number in 0..10 * count("KVORUM_TEST_WIPE_MB", 1) {
        let value: Vec<u8> = (0..100_000).map(|_| random.in_range(0..256_u64) as u8).collect();
        cluster.client().put(format!("bulk/{number}"), value).await.unwrap();
    }
    let load = Registers::start(cluster.endpoints(), CLIENT_COUNT, "wipe", seed);
    let (began, wipes, mut times) = (Instant::now(), count("KVORUM_TEST_WIPES", 3), Vec::new());
    for _ in 0..wipes {
        let (wiped, other) = (random.in_range(0..3), random.in_range(0..3));
        cluster.wipe(wiped);
        let started = Instant::now();
        cluster.launch(wiped).await;
        // This may hit the joining member, or the leader that admits it.
        let pause = Duration::from_millis(random.in_range(0..400));
        tokio::time::sleep(pause).await;
        let fault = random.in_range(0..4_u64);
        if fault == 0 {
            cluster.kill(other);
            cluster.launch(other).await;
        } else if fault == 1 {
            cluster.pause(other);
            tokio::time::sleep(3 * pause).await;
            cluster.resume(other);
        }
        load.ask(cluster.endpoints());
        wait_for_readyz(&cluster, wiped).await;
        times.push(started.elapsed());
        load.wait_for_progress(WRITES_BETWEEN).await;
    }
    let report = load.finish().await;
    cluster.assert_members_agree().await;
    assert_eq!(cluster.endpoint(0).member_list().await.unwrap().len(), 3);
    tell(wipes, "wipes", began, report);
    times.sort();
    eprintln!(
        "from the start to the vote: median {:.1?}, longest {:.1?}",
        times[wipes / 2],
        times[wipes - 1]
    );
}
