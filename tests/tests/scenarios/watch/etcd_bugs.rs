//! Regression tests over whole members for etcd's watch bugs, by the number of the issue. Bugs that only show inside
//! the hub are tested in `crates/watch/tests/suite/regressions.rs`. Issue 15271 is tested in `faults`, where a snapshot is
//! installed.

use std::time::Duration;

use kvorum_checkers::history::{Input, Watcher};
use kvorum_checkers::model::Store;
use kvorum_proto::api::etcdserverpb::{CompactionRequest, PutRequest};
use kvorum_tests::{Cluster, Endpoint, Watching, eventually};

use crate::watch::api::*;
use crate::watch::recording::{Compaction, Watch, begun, check, heard, newest_event};

/// Compacts, and waits until the compacted data has been removed.
async fn compact_physically(endpoint: &Endpoint, revision: i64) -> Result<(), Status> {
    let request = CompactionRequest { revision, physical: true };
    endpoint.kv().compact(request).await.map(|_| ())
}

/// Waits until a member refuses watches from before a revision.
async fn wait_for_compaction(endpoint: &Endpoint, revision: i64) {
    eventually("the compaction on the member", async || {
        let mut stream = endpoint.watch();
        stream.create(watch_from(revision - 1, "a", "")).await;
        assert!(stream.response().await.created);
        stream.request_progress().await;
        let next = stream.response().await;
        if next.compact_revision == revision { Ok(()) } else { Err(next) }
    })
    .await;
}

/// Records all responses for the watchers 1 to `count` of a stream, until each has reached a revision or was cancelled.
async fn record(stream: &mut Watching, runs: &mut [Watcher], up_to: i64) {
    let mut reported = vec![0; runs.len()];
    let mut at = 0;
    while reported.iter().any(|reported| *reported < up_to) {
        let response = stream.response().await;
        at += 1;
        let is_progress = response.events.is_empty() && !response.created && !response.canceled;
        let reached = if response.canceled {
            i64::MAX
        } else if is_progress {
            revision(&response)
        } else {
            newest_event(&response).filter(|_| !response.fragment).unwrap_or_default()
        };
        let places = match usize::try_from(response.watch_id) {
            Ok(id) => id - 1..id,
            // A response for the whole stream, which was asked for after all watchers.
            Err(_) => {
                let are_created = runs.iter().all(|run| !run.heard.is_empty());
                assert!(are_created, "before a watcher was created: {response:?}");
                0..runs.len()
            }
        };
        for place in places {
            reported[place] = reached.max(reported[place]);
            runs[place].heard.push(heard(at, response.clone()));
        }
    }
}

/// Creates a watcher for each request, with the ids from 1 on, and starts its recording.
async fn recorded(stream: &Watching, requests: Vec<WatchCreateRequest>) -> Vec<Watcher> {
    let mut runs = Vec::new();
    for (watch_id, request) in (1..).zip(requests) {
        let request = WatchCreateRequest { watch_id, ..request };
        stream.create(request.clone()).await;
        runs.push(begun(0, request, 0));
    }
    runs
}

/// Fails if a run broke a guarantee.
#[track_caller]
fn assert_right(store: &Store, compactions: &[Compaction], runs: Vec<Watcher>) {
    for run in runs {
        let watch = Watch { runs: vec![run], ..Watch::default() };
        let faults = check(store, compactions, &watch);
        assert!(faults.is_empty(), "{faults:?}");
    }
}

/// Puts a key, on the member and in the checker's store.
async fn put_into(store: &mut Store, endpoint: &Endpoint, key: &str, value: &str) -> i64 {
    let request = PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() };
    store.execute(&Input::Put(request));
    assert_eq!(put(endpoint, key, value).await, store.revision());
    store.revision()
}

// etcd: after a crash during a compaction of the newest revision, which was a delete, the revision was one too low. The
// next change then had a revision that watchers had already seen.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_17780_watches_go_on_at_their_revision_after_a_crash_in_a_compaction() {
    let mut cluster = Cluster::of(1).as_processes().start().await;
    for round in 0..4 {
        let endpoint = cluster.endpoint(0);
        for number in 0..100 {
            put(&endpoint, &format!("key{}", number % 10), &"x".repeat(500)).await;
        }
        put(&endpoint, "a", "1").await;
        let deleted = delete(&endpoint, "a").await;
        let compacting = endpoint.clone();
        let compaction =
            tokio::spawn(async move { compact_physically(&compacting, deleted).await });
        if round % 2 == 0 {
            wait_for_compaction(&endpoint, deleted).await;
        }
        cluster.kill(0);
        // The response may come or not, because the kill may be late.
        let _ = compaction.await.unwrap();
        cluster.restart(0).await;
        let endpoint = cluster.endpoint(0);
        let mut now = endpoint.watch();
        now.create(watch("a", "")).await;
        assert_eq!(revision(&now.response().await), deleted, "round {round}");
        let mut resumed = watching(&endpoint, watch_from(deleted + 1, "a", "")).await;
        let mut again = watching(&endpoint, watch_from(deleted, "a", "")).await;
        assert_eq!(put(&endpoint, "a", "2").await, deleted + 1, "round {round}");
        let expected = [format!("delete a @{deleted}"), format!("put a=2 @{}", deleted + 1)];
        assert_eq!(next_event_lines(&mut again, 2).await, expected, "round {round}");
        for stream in [&mut now, &mut resumed] {
            assert_eq!(next_event_lines(stream, 1).await, expected[1..], "round {round}");
        }
    }
}

// etcd: a delete at exactly the compaction revision was not sent.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_18089_the_delete_at_the_compacted_revision_is_sent_by_every_member() {
    let mut cluster = Cluster::of(3).start().await;
    let endpoint = cluster.endpoint(0);
    for value in ["2", "3", "4"] {
        put(&endpoint, "a", value).await;
    }
    let deleted = delete(&endpoint, "a").await;
    put(&endpoint, "a", "6").await;
    compact_physically(&endpoint, deleted).await.unwrap();
    let expected = ["delete a @5", "put a=6 @6"];
    for member in 0..3 {
        wait_for_compaction(&cluster.endpoint(member), deleted).await;
        for _ in 0..2 {
            let mut stream =
                watching(&cluster.endpoint(member), watch_from(deleted, "a", "")).await;
            assert_eq!(next_event_lines(&mut stream, 2).await, expected, "member {member}");
            drop(stream);
            // The member also sends it after a restart, from its rebuilt store.
            cluster.kill(member);
            cluster.restart(member).await;
        }
    }
}

// etcd: a watch that was created during the compaction to its start revision missed the delete at that revision.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_19179_a_watch_that_races_the_compaction_to_its_start_misses_no_delete() {
    let cluster = Cluster::of(3).configure(|builder| builder.in_memory()).start().await;
    let endpoints = cluster.endpoints();
    for round in 0..30 {
        let endpoint = &endpoints[round % 3];
        put(endpoint, "a", "1").await;
        put(endpoint, "b", "1").await;
        // The delete at the start revision, and one after it.
        let deleted = delete(endpoint, "a").await;
        let after = delete(endpoint, "b").await;
        let mut streams = Vec::new();
        for member in &endpoints {
            // A member that lags may not have applied the delete yet.
            let up_to_date = member.get("a").await.unwrap();
            assert_eq!(up_to_date, None);
            streams.push(member.watch());
        }
        let compacting = endpoint.clone();
        let compaction = tokio::spawn(async move { compacting.compact(deleted).await.map(|_| ()) });
        for stream in &mut streams {
            stream.create(watch_from(deleted, "a", "c")).await;
        }
        for stream in &mut streams {
            assert!(stream.response().await.created);
            let expected = [format!("delete a @{deleted}"), format!("delete b @{after}")];
            assert_eq!(next_event_lines(stream, 2).await, expected, "round {round}");
        }
        compaction.await.unwrap().unwrap();
    }
}

// etcd: a requested progress response named a revision whose events came later, or one older than previous events.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_15220_progress_stands_between_the_events_where_it_says() {
    let cluster = Cluster::of(3).configure(|builder| builder.in_memory()).start().await;
    let writer = cluster.endpoint(0);
    let mut store = Store::default();
    for number in 0..300 {
        let key = ["a", "b"][number % 2];
        put_into(&mut store, &writer, key, &"x".repeat(1000)).await;
    }
    for endpoint in cluster.endpoints() {
        let mut stream = endpoint.watch();
        let requests = vec![
            watch("a", ""),
            watch_from(1, "a", "c"),
            watch("b", "c"),
            watch_from(1, "none", ""),
            watch_from(150, "b", ""),
        ];
        let mut runs = recorded(&stream, requests).await;
        for round in 0..100 {
            // Requested during the catch-up, and during new events.
            stream.request_progress().await;
            let key = if round % 3 == 0 { "a" } else { "b" };
            put_into(&mut store, &writer, key, "new").await;
        }
        // The read makes sure that the member has the last put before the last progress request.
        assert_eq!(endpoint.get("b").await.unwrap().as_deref(), Some("new"));
        stream.request_progress().await;
        record(&mut stream, &mut runs, store.revision()).await;
        assert_right(&store, &[], runs);
    }
}

// etcd: hundreds of watchers with `prev_kv` on one stream blocked each other, until a compaction dropped their pending
// events without a cancellation.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_17529_hundreds_of_watchers_on_one_slow_stream_get_all_events_or_are_cancelled() {
    const WATCHERS: usize = 200;
    for is_compacted in [false, true] {
        let (_cluster, endpoint) = member().await;
        let mut store = Store::default();
        let mut stream = endpoint.watch();
        let requests = (0..WATCHERS).map(|number| WatchCreateRequest {
            prev_kv: true,
            start_revision: (number % 3) as i64,
            ..watch("a", "c")
        });
        let mut runs = recorded(&stream, requests.collect()).await;
        for run in &mut runs {
            let response = stream.response().await;
            assert!(response.created, "{response:?}");
            run.heard.push(heard(0, response));
        }
        let mut other = endpoint.watch();
        other.create(watch("a", "c")).await;
        assert!(other.response().await.created);
        // The stream is not read meanwhile. Its watchers share their events, so its queue fills only if each revision is
        // delivered separately, and takes an entry for each watcher.
        for number in 0..150 {
            put_into(&mut store, &endpoint, ["a", "b"][number % 2], &"x".repeat(1000)).await;
            next_event_lines(&mut other, 1).await;
        }
        // The events were offered to the full stream before the compaction: a later one was already sent elsewhere.
        put_into(&mut store, &endpoint, "b", "later").await;
        next_event_lines(&mut other, 1).await;
        let mut compactions = Vec::new();
        if is_compacted {
            let compacted = store.revision() - 5;
            compactions.push((compacted, 0));
            endpoint.compact(compacted).await.unwrap();
        }
        let last = put_into(&mut store, &endpoint, "a", "last").await;
        record(&mut stream, &mut runs, last).await;
        let is_cancelled = |run: &&Watcher| run.heard.last().unwrap().response.canceled;
        let cancelled = runs.iter().filter(is_cancelled).count();
        assert_eq!(cancelled > 0, is_compacted, "{cancelled} cancelled");
        assert_right(&store, &compactions, runs);
    }
}

// etcd: a watch from a future revision got progress before that revision, and then older events.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_20221_a_watch_on_a_member_that_is_behind_gets_nothing_before_its_start() {
    let cluster = Cluster::of(3)
        .with_links()
        .configure(|builder| builder.watch_progress_notify_interval(Duration::from_millis(100)))
        .start()
        .await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let ahead = cluster.endpoint(leader);
    put(&ahead, "a", "1").await;
    cluster.cut(behind);
    let seen = {
        put(&ahead, "a", "2").await;
        put(&ahead, "a", "3").await
    };
    let mut stream = cluster.endpoint(behind).watch();
    let request = watch_from(seen + 1, "a", "");
    stream.create(WatchCreateRequest { progress_notify: true, ..request }).await;
    let created = stream.response().await;
    assert!(created.created && revision(&created) < seen, "{created:?}");
    stream.request_progress().await;
    assert_eq!(stream.within(Duration::from_millis(500)).await, None);
    cluster.reconnect(behind);
    // No event or progress comes while the member catches up either.
    eventually("the member to hear of it", async || {
        let found = cluster.endpoint(behind).get("a").await?;
        assert_eq!(found.as_deref(), Some("3"));
        Ok::<(), Status>(())
    })
    .await;
    assert_eq!(stream.within(Duration::from_millis(300)).await, None);
    let new = put(&ahead, "a", "4").await;
    assert_eq!(next_event_lines(&mut stream, 1).await, [format!("put a=4 @{new}")]);
    // Now both kinds of progress come.
    for _ in 0..2 {
        let progress = stream.response().await;
        assert_eq!((progress.events.len(), revision(&progress)), (0, new));
    }
}

// etcd: a watch from the past that found no events never got progress.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_17566_a_watch_of_the_past_that_finds_nothing_gets_progress() {
    let cluster = Cluster::of(3).configure(|builder| builder.in_memory()).start().await;
    let newest = put(&cluster.endpoint(0), "b", "1").await;
    for endpoint in cluster.endpoints() {
        assert!(endpoint.get("b").await.unwrap().is_some());
        let mut stream = endpoint.watch();
        for start_revision in [newest, 1] {
            stream.create(watch_from(start_revision, "a", "")).await;
            stream.request_progress().await;
            assert!(stream.response().await.created);
            let progress = stream.response().await;
            let expected = WatchResponse { watch_id: -1, ..Default::default() };
            assert_eq!((bare(&progress), revision(&progress)), (expected, newest));
        }
    }
}

// etcd: a store that was never compacted accepted a watch from revision -1, and watchers that caught up at the same
// time missed events.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_20707_watches_from_below_zero_harm_none_that_catch_up() {
    let (_cluster, endpoint) = member().await;
    let mut store = Store::default();
    for number in 0..200 {
        put_into(&mut store, &endpoint, "a", &format!("{number}").repeat(100)).await;
    }
    let mut stream = endpoint.watch();
    let mut refused = endpoint.watch();
    let mut runs = Vec::new();
    for round in 0..20 {
        refused.create(watch_from(-1 - round, "a", "")).await;
        let request = WatchCreateRequest { watch_id: round + 1, ..watch_from(1 + round, "a", "") };
        stream.create(request.clone()).await;
        runs.push(begun(0, request, 0));
        let answer = refused.response().await;
        assert_eq!(answer.cancel_reason, COMPACTED);
        assert_eq!((answer.watch_id, answer.created, answer.canceled), (-1, true, true));
    }
    record(&mut stream, &mut runs, store.revision()).await;
    assert_right(&store, &[], runs);
}

// etcd: a refusal was sent with id 0, so the client took the watcher with that id for cancelled.
#[tokio::test(flavor = "multi_thread")]
async fn etcd_14563_a_refusal_leaves_the_watcher_with_id_0_alone() {
    let (_cluster, endpoint) = member().await;
    let mut stream = watching(&endpoint, watch("a", "")).await;
    let taken = WatchCreateRequest { watch_id: 7, ..watch("b", "") };
    stream.create(taken.clone()).await;
    assert_eq!(stream.response().await.watch_id, 7);
    for request in [watch("b", "a"), watch_from(-1, "a", ""), taken] {
        stream.create(request).await;
        let refused = stream.response().await;
        assert_eq!((refused.watch_id, refused.created, refused.canceled), (-1, true, true));
    }
    stream.cancel(-1).await;
    put(&endpoint, "a", "1").await;
    let response = stream.response().await;
    assert_eq!((response.watch_id, event_lines(&response)), (0, vec!["put a=1 @2".to_owned()]));
}
