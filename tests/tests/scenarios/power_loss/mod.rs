//! Loss of power on ext4 and XFS: the process is stopped, its device is copied, and it starts again on the copy.
//!
//! These tests need root, loop devices and `mkfs.xfs`, so they run only in `make proof`. Each one repeats until the power has
//! gone `KVORUM_TEST_LOSSES` times in the middle of its procedure, on each file system.

mod model;
mod volume;

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_proto::api::etcdserverpb::{CompactionRequest, DefragmentRequest};
use kvorum_random::Random;
use kvorum_tests::{Cluster, Endpoint, seed};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use self::model::Writer;
use self::volume::Volume;
use crate::damage::files::state_files;
use crate::released::{self, CONVERTED, CONVERTING, OLD_LAYOUT};

const FILE_SYSTEMS: [&str; 2] = ["ext4", "xfs"];

const WRITER_COUNT: u64 = 4;

/// The writes of each writer before a procedure: about a segment of the log in all.
const WRITES_BEFORE: usize = 150;

/// The longest time from the beginning of a procedure to the loss. It is halved whenever the procedure has ended before.
const DELAY_MAX: Duration = Duration::from_millis(400);

/// A test fails if it needs more attempts than this for one loss.
const ATTEMPTS_MAX: usize = 20;

/// Draws the moments of the losses, until enough of them have interrupted the procedure.
struct Moments {
    random: Random,
    delay_max: Duration,
    losses_left: usize,
    miss_count: usize,
}

impl Moments {
    fn new() -> Moments {
        let losses_left = std::env::var("KVORUM_TEST_LOSSES").map_or(2, |it| it.parse().unwrap());
        Moments { random: Random::new(seed()), delay_max: DELAY_MAX, losses_left, miss_count: 0 }
    }

    fn next_delay(&mut self) -> Option<Duration> {
        let micros = self.random.in_range(0..=self.delay_max.as_micros() as u64);
        (self.losses_left > 0).then_some(Duration::from_micros(micros))
    }

    fn record(&mut self, was_interrupted: bool) {
        if was_interrupted {
            self.losses_left -= 1;
            self.miss_count = 0;
        } else {
            self.delay_max /= 2;
            self.miss_count += 1;
            assert!(self.miss_count < ATTEMPTS_MAX, "the procedure always ends before the loss");
        }
    }
}

/// A cluster whose first member has a volume.
struct Site {
    cluster: Cluster,
    volume: Volume,
    writers: Vec<Writer>,
}

impl Site {
    fn new(file_system: &str, member_count: usize) -> Site {
        let flags = ["--profile=small"];
        let cluster = Cluster::of(member_count).as_processes().flags(flags).prepare();
        let volume = Volume::new(file_system, cluster.data_dir(0));
        let seed = seed();
        let writers = (0..WRITER_COUNT).map(|number| Writer::new(number, seed)).collect();
        Site { cluster, volume, writers }
    }

    async fn write(&mut self, endpoint: &Endpoint, write_count: usize) {
        let writing = self.writers.iter_mut().map(async |writer| {
            for _ in 0..write_count {
                writer.write(endpoint).await;
            }
        });
        join_all(writing).await;
    }

    /// Returns the member's log up to the loss.
    fn cut_power(&mut self) -> String {
        self.cluster.pause(0);
        self.volume.copy_device();
        let log = self.cluster.process(0).log();
        self.cluster.kill(0);
        self.volume.mount_copy();
        log
    }

    async fn restart_and_check(&mut self) {
        self.cluster.restart(0).await;
        let endpoint = self.cluster.endpoint(0);
        for writer in &mut self.writers {
            writer.check(&endpoint).await;
        }
        // It reads and verifies every value of the history.
        endpoint.hash_kv(0).await.expect("a hash");
        let log = self.cluster.process(0).log();
        assert!(!log.contains("ERROR") && !log.contains("cannot use a stored state"), "{log}");
    }
}

async fn compact(endpoint: &Endpoint) {
    let revision = endpoint.status().await.unwrap().header.unwrap().revision;
    endpoint.kv().compact(CompactionRequest { revision, physical: true }).await.unwrap();
}

async fn defragment(endpoint: &Endpoint) {
    endpoint.maintenance().defragment(DefragmentRequest {}).await.unwrap();
}

/// Cuts the power of a single member while clients write, and `procedure` runs.
async fn interrupt(prepare: impl AsyncFn(&Endpoint), procedure: impl AsyncFn(&Endpoint)) {
    for file_system in FILE_SYSTEMS {
        let mut site = Site::new(file_system, 1);
        site.cluster.restart(0).await;
        let mut moments = Moments::new();
        while let Some(delay) = moments.next_delay() {
            let endpoint = site.cluster.endpoint(0);
            site.write(&endpoint, WRITES_BEFORE).await;
            prepare(&endpoint).await;
            let mut running = pin!(procedure(&endpoint));
            let has_ended = tokio::select! {
                ended = timeout(delay, &mut running) => ended.is_ok(),
                () = site.write(&endpoint, usize::MAX) => unreachable!(),
            };
            site.cut_power();
            moments.record(!has_ended);
            site.restart_and_check().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn during_writes() {
    interrupt(async |_| {}, async |_| std::future::pending().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn during_a_compaction() {
    interrupt(async |_| {}, compact).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn during_a_defragmentation() {
    interrupt(compact, defragment).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn during_a_snapshot() {
    const INSTALLED: &str = "snapshot installed";
    for file_system in FILE_SYSTEMS {
        let mut site = Site::new(file_system, 3);
        for member in 0..3 {
            site.cluster.launch(member).await;
        }
        for member in 0..3 {
            site.cluster.wait_ready(member).await;
        }
        let mut moments = Moments::new();
        while let Some(delay) = moments.next_delay() {
            let installed_count = site.cluster.process(0).log().matches(INSTALLED).count();
            site.cluster.stop(0).await;
            let endpoint = site.cluster.endpoint(site.cluster.leader().await);
            site.write(&endpoint, WRITES_BEFORE).await;
            // An erasure purges the entries that the member lacks.
            compact(&endpoint).await;
            join_all(site.cluster.endpoints().iter().map(defragment)).await;
            let dir = site.cluster.data_dir(0).to_owned();
            let before = state_files(&dir, "segment-");
            site.cluster.launch(0).await;
            while state_files(&dir, "segment-").iter().all(|file| before.contains(file)) {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(delay).await;
            moments.record(site.cut_power().matches(INSTALLED).count() == installed_count);
            site.restart_and_check().await;
            assert!(site.cluster.process(0).log().matches(INSTALLED).count() > installed_count);
            site.cluster.assert_members_agree().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn during_a_conversion() {
    for file_system in FILE_SYSTEMS {
        let mut moments = Moments::new();
        let mut releases = OLD_LAYOUT.into_iter().cycle();
        while let (Some(delay), Some(release)) = (moments.next_delay(), releases.next()) {
            let mut site = Site::new(file_system, 1);
            released::write_all(released::files(release, site.cluster.data_dir(0)));
            site.volume.sync();
            site.cluster.launch(0).await;
            while !site.cluster.process(0).log().contains(CONVERTING) {
                assert!(site.cluster.process(0).is_running());
                yield_now().await;
            }
            sleep(delay).await;
            moments.record(!site.cut_power().contains(CONVERTED));
            site.restart_and_check().await;
            released::assert_has_data(release, &site.cluster).await;
        }
    }
}
