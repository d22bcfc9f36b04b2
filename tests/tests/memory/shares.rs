//! One client cannot take what the others need.

use kvorum_client::api::etcdserverpb::request_op::Request;
use kvorum_client::api::etcdserverpb::response_op::Response;
use kvorum_client::api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use kvorum_proto::api::v3electionpb::LeaderRequest;
use kvorum_tests::{Cluster, eventually};

use crate::hostile::{LIMIT_BYTES, enable_auth, limited_member, put};
use crate::loads::{
    KEEP_ALIVE, LARGE_KEYS, LEADER, OBSERVE, RANGE, WATCH, get, list, then, watcher,
};
use crate::metrics::metric;
use crate::raw::{Raw, RawCall, Reading};
use crate::{MIB, peak_bytes};

async fn reached(cluster: &Cluster, limit: &str) {
    let series = format!("kvorum_limit_reached_total{{limit=\"{limit}\"}}");
    eventually(&series, async || (metric(cluster, &series).await > 0.0).then_some(()).ok_or(()))
        .await;
}

/// Regression: 65,536 idle streams took the slots of all calls, and watch streams ended at 32,768.
#[tokio::test(flavor = "multi_thread")]
async fn idle_streams_are_limited_by_memory_alone() {
    let cluster = Cluster::of(1)
        .as_processes()
        .flags(["--memory-soft-limit=0", "--memory-hard-limit=0"])
        .start()
        .await;
    let endpoint = cluster.endpoint(0);
    let mut leaking = Raw::connect(endpoint.url(), Reading::All, None).await;
    for path in [KEEP_ALIVE, WATCH] {
        leaking.call_patiently(&RawCall::idle(path), 34_000).await;
    }
    assert_eq!((leaking.answered_count(), leaking.reset_count()), (68_000, 0));
    put(&endpoint.channel(), None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaks_streams_is_named_and_refused_and_its_calls_go_on() {
    let mut cluster = limited_member().await;
    let endpoint = cluster.endpoint(0);
    let mut leaking = Raw::connect(endpoint.url(), Reading::All, None).await;
    leaking.call_patiently(&RawCall::stream(WATCH, &watcher("none", 0), 1), 20_000).await;
    reached(&cluster, "streams").await;
    let log = cluster.process(0).log();
    let named = |line: &str| line.contains("streams") && line.contains(&leaking.address());
    assert!(log.lines().any(named), "{log}");
    let refused_count = leaking.reset_count();
    leaking.call_patiently(&RawCall::unary(RANGE, &get("large/0")), 1).await;
    assert_eq!((leaking.reset_count(), leaking.is_closed()), (refused_count, false));
    endpoint.put("large", vec![0; MIB as usize]).await.unwrap();
}

/// Regression: responses of up to 64 KiB were not charged.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_client_that_does_not_read_is_closed_when_another_needs_its_memory() {
    let mut cluster = limited_member().await;
    let endpoint = cluster.endpoint(0);
    let mut silent = Raw::connect(endpoint.url(), Reading::NoWindow, None).await;
    while metric(&cluster, "kvorum_limit_reached_total{limit=\"memory\"}").await == 0.0 {
        silent.call_patiently(&RawCall::unary(RANGE, &get("medium/0")), 100).await;
    }
    put(&endpoint.channel(), None).await.unwrap();
    // Each of these takes most of what the one before has left.
    let mut others = Vec::new();
    while !silent.is_closed() {
        let mut other = Raw::connect(endpoint.url(), Reading::NoWindow, None).await;
        other.call_patiently(&RawCall::unary(RANGE, &get("large/0")), 8).await;
        others.push(other);
    }
    let address = silent.address();
    eventually("the log to name it", async || {
        let log = cluster.process(0).log();
        let named = |line: &str| line.contains("closing the client") && line.contains(&address);
        if log.lines().any(named) { Ok(()) } else { Err(log) }
    })
    .await;
    assert!(peak_bytes(cluster.process(0).id()) <= LIMIT_BYTES + LIMIT_BYTES / 5);
}

/// Regression: Observe copied the leader's value for each caller, without asking for the memory.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn callers_of_an_election_that_do_not_read_stay_within_the_limit() {
    const CALLERS: u32 = 400;
    // The election "large" has a leader with a value of 1 MB. The election "vacant" gets one while it is observed.
    for (path, name) in [(LEADER, "large"), (OBSERVE, "large"), (OBSERVE, "vacant")] {
        let mut cluster = limited_member().await;
        let endpoint = cluster.endpoint(0);
        let call = RawCall::unary(path, &LeaderRequest { name: name.into() });
        let mut callers = Vec::new();
        for _ in 0..CALLERS {
            callers.push(Raw::connect(endpoint.url(), Reading::TinyWindow, None).await);
        }
        for caller in &mut callers {
            caller.call(&call, 1).await;
        }
        if name == "vacant" {
            eventually("all observers to watch", async || {
                let count = metric(&cluster, "etcd_debugging_mvcc_watcher_total").await;
                if count >= f64::from(CALLERS) { Ok(()) } else { Err(count) }
            })
            .await;
            endpoint.put("vacant/1", vec![0; 1_000_000]).await.unwrap();
        }
        reached(&cluster, "memory").await;
        let peak_bytes = peak_bytes(cluster.process(0).id());
        let peak = format!("{path} of {name}: {} MiB", peak_bytes / MIB);
        assert!(peak_bytes <= LIMIT_BYTES + LIMIT_BYTES / 5, "{peak}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_have_not_signed_in_get_a_small_share() {
    let cluster = limited_member().await;
    let endpoint = cluster.endpoint(0);
    let token = enable_auth(&endpoint).await;
    for (token, is_refused) in [(None, true), (Some(token.as_str()), false)] {
        let mut client = Raw::connect(endpoint.url(), Reading::All, token).await;
        client.call_patiently(&RawCall::idle(KEEP_ALIVE), 3000).await;
        assert_eq!(client.reset_count() > 0, is_refused);
    }
    reached(&cluster, "anonymous").await;
}

/// Regression: the values in the response to a write were read and encoded at once, whatever their size.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_write_whose_response_does_not_fit_is_answered_in_chunks() {
    let mut cluster = limited_member().await;
    let endpoint = cluster.endpoint(0);
    let revision = endpoint.status().await.unwrap().header.unwrap().revision;
    let RangeRequest { key, range_end, .. } = list("large");
    let delete = DeleteRangeRequest { key, range_end, prev_kv: false };
    endpoint.txn(then([Request::RequestDeleteRange(delete)])).await.unwrap();
    // The estimate before the write knows only the newest keys, of which there are none.
    let old = Request::RequestRange(RangeRequest { revision, ..list("large") });
    let put = PutRequest {
        key: "previous".into(),
        value: "new".into(),
        prev_kv: true,
        ..Default::default()
    };
    let nested = then([Request::RequestPut(put), Request::RequestRange(get("previous"))]);
    let txn = then(vec![old; 12].into_iter().chain([Request::RequestTxn(nested)]));
    let mut kv = endpoint.kv().max_decoding_message_size(usize::MAX);
    let mut responses = kv.txn(txn).await.unwrap().into_inner().responses;
    let Some(Response::ResponseTxn(nested)) = responses.pop().unwrap().response else { panic!() };
    let [put, get] = [0, 1].map(|at| nested.responses[at].response.clone().unwrap());
    let (Response::ResponsePut(put), Response::ResponseRange(get)) = (put, get) else { panic!() };
    assert_eq!((put.prev_kv.unwrap().value.len(), &get.kvs[0].value[..]), (1_000_000, &b"new"[..]));
    let expected = kv.range(RangeRequest { revision, ..list("large") }).await.unwrap().into_inner();
    assert_eq!((responses.len(), expected.kvs.len()), (12, LARGE_KEYS));
    for response in responses {
        let Some(Response::ResponseRange(range)) = response.response else { panic!() };
        assert!(range.kvs == expected.kvs && range.count == expected.count);
        assert_eq!(range.header.unwrap().revision, revision + 1);
    }
    assert!(peak_bytes(cluster.process(0).id()) <= LIMIT_BYTES + LIMIT_BYTES / 5);
}

/// Regression: leases took memory without any limit.
#[tokio::test(flavor = "multi_thread")]
async fn leases_count_against_the_quota() {
    let cluster =
        Cluster::of(1).as_processes().flags(["--quota-backend-bytes=20000"]).start().await;
    let endpoint = cluster.endpoint(0);
    for id in 1..400 {
        if let Err(refused) = endpoint.grant(id, 3600).await {
            assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
            assert!(endpoint.status().await.unwrap().db_size_in_use > 15_000);
            return;
        }
    }
    panic!("400 leases take more than 20,000 bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_is_logged_and_counted() {
    let cluster =
        Cluster::of(1).configure(|builder| builder.in_memory().connections_max(8)).start().await;
    let url = cluster.client_urls()[0].clone();
    let mut open = Vec::new();
    for _ in 0..9 {
        open.push(Raw::connect(&url, Reading::All, None).await);
    }
    eventually("the last to be closed", async || open[8].is_closed().then_some(()).ok_or(())).await;
    drop(open);
    reached(&cluster, "connections").await;
}
