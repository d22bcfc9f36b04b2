//! Members killed under load: no acknowledged write is lost, no revision goes back, and all members end up the same.

use kvorum_proto::api::etcdserverpb::CompactionRequest;
use kvorum_random::Random;
use kvorum_tests::{Cluster, Endpoint, Registers, eventually, seed};

/// The default number of kills; `KVORUM_TEST_KILLS` sets another.
const KILL_COUNT: usize = 10;

/// The default number of kills of all members at once; `KVORUM_TEST_KILLS` sets another.
const KILL_ALL_COUNT: usize = 3;

const CLIENT_COUNT: usize = 16;

/// The acknowledged writes between a member's return and the next kill.
const WRITES_BETWEEN: u64 = 50;

fn kill_count(usual: usize) -> usize {
    let variable = std::env::var("KVORUM_TEST_KILLS").ok();
    variable.map_or(usual, |count| count.parse().expect("KVORUM_TEST_KILLS is a number"))
}

#[tokio::test(flavor = "multi_thread")]
async fn members_killed_one_after_the_other_lose_nothing() {
    let seed = seed();
    let mut random = Random::new(seed);
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let load = Registers::start(cluster.endpoints(), CLIENT_COUNT, "kill-one", seed);
    load.wait_for_progress(WRITES_BETWEEN).await;
    for _ in 0..kill_count(KILL_COUNT) {
        let member = random.in_range(0..cluster.len());
        cluster.kill(member);
        // The other two members continue.
        load.wait_for_progress(random.in_range(1..WRITES_BETWEEN)).await;
        cluster.restart(member).await;
        load.wait_for_progress(WRITES_BETWEEN).await;
    }
    let report = load.finish().await;
    cluster.assert_members_agree().await;
    eprintln!("{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_killed_at_once_lose_nothing() {
    let seed = seed();
    let mut random = Random::new(seed);
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let load = Registers::start(cluster.endpoints(), CLIENT_COUNT, "kill-all", seed);
    for _ in 0..kill_count(KILL_ALL_COUNT) {
        load.wait_for_progress(random.in_range(1..=WRITES_BETWEEN)).await;
        for member in 0..cluster.len() {
            cluster.kill(member);
        }
        for member in 0..cluster.len() {
            cluster.launch(member).await;
        }
        for member in 0..cluster.len() {
            cluster.wait_ready(member).await;
        }
    }
    load.wait_for_progress(WRITES_BETWEEN).await;
    let report = load.finish().await;
    cluster.assert_members_agree().await;
    eprintln!("{report:?}");
}

// etcd issue 14370: a cluster of one acknowledged a write before it was durable.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_killed_under_load_loses_nothing() {
    let mut cluster = Cluster::of(1).as_processes().start().await;
    let load = Registers::start(cluster.endpoints(), CLIENT_COUNT, "single", seed());
    for _ in 0..kill_count(5) {
        load.wait_for_progress(WRITES_BETWEEN).await;
        cluster.kill(0);
        cluster.restart(0).await;
    }
    load.wait_for_progress(WRITES_BETWEEN).await;
    load.finish().await;
}

// etcd issue 17780: the revision went back after a crash during a compaction.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_killed_while_it_compacts_comes_back_at_its_revision() {
    let mut cluster = Cluster::of(1).as_processes().start().await;
    for round in 1..=kill_count(4) {
        let newest = overwrite_and_delete(&cluster.endpoint(0)).await;
        let endpoint = cluster.endpoint(0);
        let compaction = tokio::spawn(async move {
            let request = CompactionRequest { revision: newest, physical: true };
            endpoint.kv().compact(request).await
        });
        // In turns, the kill comes while the request is in flight, or as soon as the compaction is visible but its
        // history is not removed yet.
        let is_under_way = round % 2 == 0;
        if is_under_way {
            let endpoint = cluster.endpoint(0);
            eventually("the compaction to begin", async || match past(&endpoint, newest).await {
                true => Ok(()),
                false => Err("nothing is compacted"),
            })
            .await;
        }
        cluster.kill(0);
        // The response may come or not, because the kill may be late.
        let _ = compaction.await.unwrap();
        cluster.restart(0).await;
        let endpoint = cluster.endpoint(0);
        let found = endpoint.range(crate::first_light::api::everything()).await.unwrap();
        assert_eq!((found.header.unwrap().revision, found.count), (newest, 9), "round {round}");
        if is_under_way {
            assert!(past(&endpoint, newest).await, "round {round}: the compaction was undone");
        }
    }
}

/// Writes a history that ends with a tombstone, so that its newest revision leaves no record. Returns that revision.
async fn overwrite_and_delete(endpoint: &Endpoint) -> i64 {
    let mut newest = 0;
    for number in 0..300 {
        let value = number.to_string().repeat(500);
        let response = endpoint.put(format!("key{}", number % 10), value).await.unwrap();
        newest = response.header.unwrap().revision;
    }
    let deleted = endpoint.delete("key0").await.unwrap();
    assert_eq!(deleted.header.unwrap().revision, newest + 1);
    newest + 1
}

/// True if the revision before `revision` is compacted.
async fn past(endpoint: &Endpoint, revision: i64) -> bool {
    let request = crate::first_light::api::RangeRequest {
        revision: revision - 1,
        ..crate::first_light::api::everything()
    };
    match endpoint.range(request).await {
        Ok(_) => false,
        Err(status) => {
            assert_eq!(status.code(), tonic::Code::OutOfRange, "{status:?}");
            true
        }
    }
}
