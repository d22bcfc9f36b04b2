//! Floods of requests at the hard memory limit.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kvorum_client::Client;
use kvorum_client::admin::{SetRequest, Settings};
use kvorum_client::api::etcdserverpb::{PutRequest, RangeRequest};
use kvorum_proto::api::v3electionpb::LeaderRequest;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::{Code, Status};

use crate::hostile::LONG_REQUEST_TIMEOUT;
use crate::metrics::page_with;
use crate::{MIB, client_of, resident_bytes};

const LIMIT_BYTES: u64 = 256 * MIB;

/// The keys that all lists share, 10 MiB together.
const LISTED_KEYS: usize = 40;
const LISTED_BYTES: usize = 256 * 1024;

/// The keys that only one list reads, 4 MiB together.
const OWN_KEYS: usize = 16;

/// The number of concurrent lists, and of concurrent puts of 1 MiB.
const LISTS: usize = 48;
const PUTS: usize = 8;

/// The duration of the flood.
const FLOOD_TIME: Duration = Duration::from_secs(4);

/// The number of served and refused calls of one kind.
#[derive(Debug, Default)]
struct Ended {
    served: AtomicU64,
    refused: AtomicU64,
}

impl Ended {
    fn record<T>(&self, result: Result<T, Status>) {
        match result {
            Ok(_) => self.served.fetch_add(1, Ordering::Relaxed),
            // On a busy machine a client may read so slowly that the member closes its connection.
            Err(status) if status.source().is_some() => {
                self.refused.fetch_add(1, Ordering::Relaxed)
            }
            Err(status) => {
                assert_eq!(status.code(), Code::Unknown, "{status:?}");
                assert_eq!(status.message(), "etcdserver: too many requests");
                let reason = status.metadata().get("kvorum-reason").expect("why stands beside it");
                assert!(reason.to_str().unwrap().starts_with("memory: "), "{reason:?}");
                self.refused.fetch_add(1, Ordering::Relaxed)
            }
        };
    }

    fn counts(&self) -> (u64, u64) {
        (self.served.load(Ordering::Relaxed), self.refused.load(Ordering::Relaxed))
    }
}

fn list() -> RangeRequest {
    RangeRequest {
        key: "list/".into(),
        range_end: "list0".into(),
        serializable: true,
        ..RangeRequest::default()
    }
}

/// A range that only one of the lists reads.
fn own_list(number: usize) -> RangeRequest {
    RangeRequest {
        key: format!("list/{number:02}/").into(),
        range_end: format!("list/{number:02}0").into(),
        ..list()
    }
}

async fn fill(endpoint: &Endpoint, prefix: &str, key_count: usize) {
    for number in 0..key_count {
        endpoint.put(format!("{prefix}{number:03}"), vec![b'v'; LISTED_BYTES]).await.unwrap();
    }
}

/// Sets the limits at runtime; the member started with others.
async fn limit(client: &Client) {
    let limits = Settings {
        soft_limit_bytes: Some(LIMIT_BYTES / 2),
        hard_limit_bytes: Some(LIMIT_BYTES),
        ..Settings::default()
    };
    let request = SetRequest { settings: Some(limits), ..SetRequest::default() };
    client.heap_set(request).await.unwrap();
}

/// The greatest memory use of a process until `ends` is set. A failed test ends the process, and with it this thread.
async fn most_bytes(process: u32, ends: Arc<AtomicBool>) -> u64 {
    let watching = tokio::task::spawn_blocking(move || {
        let mut most = 0;
        while !ends.load(Ordering::Relaxed) {
            most = most.max(resident_bytes(process));
            std::thread::sleep(Duration::from_millis(2));
        }
        most
    });
    watching.await.unwrap()
}

/// Sends lists and puts concurrently until `ends` is set. Each list has its own connection.
async fn flood(
    url: String,
    ends: Arc<AtomicBool>,
    list: fn(usize) -> RangeRequest,
    (lists, puts): (Arc<Ended>, Arc<Ended>),
) {
    let mut tasks = Vec::new();
    for number in 0..LISTS + PUTS {
        let (ends, lists, puts) = (ends.clone(), lists.clone(), puts.clone());
        let mut kv = Endpoint::new(&url).kv();
        tasks.push(tokio::spawn(async move {
            while !ends.load(Ordering::Relaxed) {
                if number < LISTS {
                    lists.record(kv.range(list(number)).await);
                } else {
                    let (key, value) = (format!("put/{number}"), vec![b'v'; MIB as usize]);
                    let request = PutRequest {
                        key: key.into(),
                        value: value.into(),
                        ..PutRequest::default()
                    };
                    puts.record(kv.put(request).await);
                }
            }
        }));
    }
    for task in tasks {
        task.await.expect("every answer is the right one");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_flood_of_lists_and_puts_is_held_at_the_limit_and_passes() {
    let mut cluster = Cluster::of(3).as_processes().start().await;
    let member = cluster.leader().await;
    let endpoint = cluster.endpoint(member);
    fill(&endpoint, "list/", LISTED_KEYS).await;
    limit(&client_of(&cluster, member)).await;
    let status = endpoint.status().await.unwrap();
    let (leader, term) = (status.leader, status.raft_term);

    let (ends, lists, puts) = (Arc::<AtomicBool>::default(), Arc::default(), Arc::default());
    let url = endpoint.url().to_owned();
    let ended = (Arc::clone(&lists), Arc::clone(&puts));
    let flood = tokio::spawn(flood(url, ends.clone(), |_| list(), ended));
    let watching = tokio::spawn(most_bytes(cluster.process(member).id(), ends.clone()));
    let begun = tokio::time::Instant::now();
    let mut revision = 0;
    while begun.elapsed() < FLOOD_TIME {
        // Requests that need little memory are served.
        assert!(endpoint.get("list/none").await.unwrap().is_none());
        revision = endpoint.delete("put/none").await.unwrap().header.unwrap().revision;
        let granted = endpoint.grant(0, 60).await.unwrap();
        endpoint.keep_alive(granted.id).await.unwrap();
        endpoint.revoke(granted.id).await.unwrap();
    }
    endpoint.compact(revision).await.unwrap();
    ends.store(true, Ordering::Relaxed);
    flood.await.unwrap();
    let most_bytes = watching.await.unwrap();
    let (lists, puts) = (lists.counts(), puts.counts());
    eprintln!(
        "at most {} MiB; lists, puts served and refused: {lists:?} {puts:?}",
        most_bytes / MIB
    );
    assert!(most_bytes <= LIMIT_BYTES + LIMIT_BYTES / 10, "{} MiB", most_bytes / MIB);
    assert!(lists.0 > 0, "some were served: {lists:?}");
    let status = endpoint.status().await.unwrap();
    assert_eq!((status.leader, status.raft_term), (leader, term), "it leads as before");

    // After the flood, all requests are served again.
    eventually("a list and a large put", async || {
        endpoint.range(list()).await?;
        endpoint.put("put/last", vec![b'v'; MIB as usize]).await
    })
    .await;
    cluster.assert_members_agree().await;
}

/// Each list reads data from the disk that no other list reads: few keys with large values.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_flood_of_lists_that_have_nothing_in_common_is_held_at_the_limit() {
    let mut cluster = Cluster::of(1).as_processes().flags([LONG_REQUEST_TIMEOUT]).start().await;
    let endpoint = cluster.endpoint(0);
    for number in 0..LISTS {
        fill(&endpoint, &format!("list/{number:02}/"), OWN_KEYS).await;
    }
    page_with(&cluster, &[("kvorum_store_tail_bytes", 0.0)]).await;
    let client = client_of(&cluster, 0);
    limit(&client).await;
    // Memory that is still cached from the puts must not count for the flood.
    client.heap_purge(None).await.unwrap();
    // Reading only keys, or only the first key, needs little memory.
    let keys = RangeRequest { key: "list/".into(), range_end: "list0".into(), ..list() };
    let keys = endpoint.range(RangeRequest { keys_only: true, ..keys }).await.unwrap();
    assert_eq!(keys.kvs.len(), LISTS * OWN_KEYS);
    let name = LeaderRequest { name: "list".into() };
    let first = endpoint.election().leader(name).await.unwrap().into_inner().kv.unwrap();
    assert_eq!((&first.key[..], first.value.len()), (&b"list/00/000"[..], LISTED_BYTES));

    let (ends, lists, puts) = (Arc::<AtomicBool>::default(), Arc::default(), Arc::default());
    let ended = (Arc::clone(&lists), Arc::clone(&puts));
    let flood = tokio::spawn(flood(endpoint.url().to_owned(), ends.clone(), own_list, ended));
    let watching = tokio::spawn(most_bytes(cluster.process(0).id(), ends.clone()));
    tokio::time::sleep(FLOOD_TIME).await;
    ends.store(true, Ordering::Relaxed);
    flood.await.unwrap();
    let most_bytes = watching.await.unwrap();
    let (lists, puts) = (lists.counts(), puts.counts());
    eprintln!(
        "nothing in common: at most {} MiB; lists, puts served and refused: {lists:?} {puts:?}",
        most_bytes / MIB
    );
    assert!(most_bytes <= LIMIT_BYTES + LIMIT_BYTES / 10, "{} MiB", most_bytes / MIB);
    assert!(lists.0 > 0, "some were served: {lists:?}");
}
