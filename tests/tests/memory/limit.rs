//! Requests that are refused above the hard memory limit, and requests that are still served.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_client::admin::{SetRequest, Settings};
use kvorum_client::api::etcdserverpb::range_request::SortTarget;
use kvorum_client::api::etcdserverpb::request_op::Request;
use kvorum_client::api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use kvorum_tests::{Cluster, Endpoint, eventually};
use tonic::Status;

use crate::loads::then;
use crate::{MIB, client_of, peak_bytes};

/// Keys stay in memory for good, unlike values. These take 90 MiB.
const LONG_KEYS: usize = 90;

/// The number of concurrent puts through a follower.
const PUTTERS: usize = 16;

fn long_key(number: usize) -> Vec<u8> {
    let mut key = format!("long/{number:02}/").into_bytes();
    key.resize(MIB as usize, b'k');
    key
}

async fn set_hard_limit(cluster: &Cluster, member: usize) {
    let limits = Settings {
        soft_limit_bytes: Some(0),
        hard_limit_bytes: Some(64 * MIB),
        ..Settings::default()
    };
    let request = SetRequest { settings: Some(limits), ..SetRequest::default() };
    client_of(cluster, member).heap_set(request).await.unwrap();
}

/// Makes a member exceed a limit of 64 MiB by far.
async fn exceed(cluster: &Cluster, member: usize) {
    for number in 0..LONG_KEYS {
        cluster.endpoint(member).put(long_key(number), "").await.unwrap();
    }
    set_hard_limit(cluster, member).await;
    let endpoint = cluster.endpoint(member);
    eventually("small puts to be refused", async || match endpoint.put("small", "").await {
        Ok(_) => Err(()),
        Err(status) => {
            assert_is_for_memory(&status);
            Ok(())
        }
    })
    .await;
}

fn assert_is_for_memory(status: &Status) {
    assert_eq!(status.message(), "etcdserver: too many requests");
    let reason = status.metadata().get("kvorum-reason").expect("why stands beside it");
    assert!(reason.to_str().unwrap().starts_with("memory: "), "{reason:?}");
}

fn all_long() -> RangeRequest {
    RangeRequest { key: "long/".into(), range_end: "long0".into(), ..RangeRequest::default() }
}

fn delete_all_long(prev_kv: bool) -> Request {
    let RangeRequest { key, range_end, .. } = all_long();
    Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv })
}

async fn count(endpoint: &Endpoint) -> i64 {
    let request = RangeRequest { count_only: true, ..all_long() };
    endpoint.range(request).await.unwrap().count
}

/// Regression: only ranges and puts in the outermost transaction were checked.
#[tokio::test(flavor = "multi_thread")]
async fn nested_operations_count_for_the_memory_limit() {
    let cluster = Cluster::of(1).as_processes().start().await;
    exceed(&cluster, 0).await;
    let endpoint = cluster.endpoint(0);
    let put = PutRequest { key: "hidden".into(), ..PutRequest::default() };
    let hiding = [
        then([Request::RequestTxn(then([Request::RequestRange(all_long())]))]),
        then([delete_all_long(true)]),
        then([Request::RequestTxn(then([Request::RequestPut(put)]))]),
    ];
    for txn in hiding {
        assert_is_for_memory(&endpoint.txn(txn).await.unwrap_err());
    }
    assert_eq!(count(&endpoint).await, LONG_KEYS as i64, "what is refused changes nothing");
    assert!(endpoint.get("hidden").await.unwrap().is_none());
    // A deletion that does not return the old values is served.
    endpoint.txn(then([delete_all_long(false)])).await.unwrap();
    assert_eq!(count(&endpoint).await, 0);
}

/// Regression: the memory of a stream was estimated from the newest revision, and the read itself was not charged.
#[tokio::test(flavor = "multi_thread")]
async fn a_sorted_stream_of_deleted_keys_is_refused_before_it_is_read() {
    const VALUE_COUNT: u64 = 200;
    let mut cluster = Cluster::of(1).as_processes().start().await;
    let endpoint = cluster.endpoint(0);
    let mut revision = 0;
    for number in 0..VALUE_COUNT {
        let put = endpoint.put(format!("long/{number}"), vec![b'v'; MIB as usize]).await;
        revision = put.unwrap().header.unwrap().revision;
    }
    endpoint.txn(then([delete_all_long(false)])).await.unwrap();
    set_hard_limit(&cluster, 0).await;
    let process = cluster.process(0).id();
    let peak_before = peak_bytes(process);

    let request = RangeRequest { revision, sort_target: SortTarget::Mod.into(), ..all_long() };
    let first_chunk =
        async { endpoint.kv().range_stream(request).await?.get_mut().message().await };
    assert_is_for_memory(&first_chunk.await.unwrap_err());
    let added_mib = peak_bytes(process).saturating_sub(peak_before) / MIB;
    assert!(added_mib < VALUE_COUNT / 4, "{added_mib} MiB for {VALUE_COUNT} values of 1 MiB");
}

/// Regression: a put for which the leader had no memory failed all requests in the same batch.
#[tokio::test(flavor = "multi_thread")]
async fn requests_that_need_no_memory_are_served_while_puts_are_refused() {
    let cluster = Cluster::of(3).as_processes().start().await;
    let leader = cluster.leader().await;
    exceed(&cluster, leader).await;
    let follower = cluster.endpoint((leader + 1) % 3);
    let ends = Arc::<AtomicBool>::default();
    let putting = (0..PUTTERS).map(|_| {
        let (endpoint, ends) = (Endpoint::new(follower.url()), ends.clone());
        tokio::spawn(async move {
            while !ends.load(Ordering::Relaxed) {
                assert_is_for_memory(&endpoint.put("refused", "").await.unwrap_err());
            }
        })
    });
    let putting: Vec<_> = putting.collect();
    for _ in 0..30 {
        follower.delete("none").await.unwrap();
        let granted = follower.grant(0, 60).await.unwrap();
        follower.revoke(granted.id).await.unwrap();
    }
    let revision = follower.delete("none").await.unwrap().header.unwrap().revision;
    follower.compact(revision).await.unwrap();
    ends.store(true, Ordering::Relaxed);
    for task in putting {
        task.await.expect("every put is refused, with the reason");
    }
}
