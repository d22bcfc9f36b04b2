//! Watches from now on, created during concurrent puts: they get exactly the events after the revision of the `created`
//! response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use kvorum_tests::{Cluster, Endpoint, Watching, eventually};
use tokio::task::JoinSet;

use crate::watch::api::*;

/// The default number of watches; `KVORUM_TEST_WATCH_ZERO` sets another.
const ROUNDS: usize = 100;

const PUTTERS: usize = 8;

/// The number of events read from each watch.
const EVENTS: usize = 20;

/// The number of revisions by which a member may lag. Older puts are forgotten.
const LAG_MAX: i64 = 100_000;

/// The state that putters and watchers share.
struct Shared {
    endpoints: Vec<Endpoint>,
    /// The answered puts by revision, without old ones.
    puts: Mutex<BTreeMap<i64, String>>,
    /// Puts of unknown outcome.
    unknown: Mutex<BTreeSet<String>>,
    /// The newest revision that each member has answered.
    answered: Vec<AtomicI64>,
    is_over: AtomicBool,
}

impl Shared {
    async fn put_all(self: Arc<Shared>, putter: usize) {
        let member = putter % self.endpoints.len();
        let key = format!("zero/{putter}");
        let mut number = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            number += 1;
            let value = format!("{putter}.{number}");
            let text = format!("put {key}={value}");
            match self.endpoints[member].put(&key, value).await {
                Ok(answer) => {
                    let revision = revision_of(&answer.header);
                    self.puts.lock().unwrap().insert(revision, text);
                    self.answered[member].fetch_max(revision, Ordering::SeqCst);
                }
                // On a busy machine a leader may lose its leadership.
                Err(status) => {
                    eprintln!("{text}: {status:?}");
                    self.unknown.lock().unwrap().insert(text);
                }
            }
        }
    }

    /// Fails unless these are the puts after a revision, without a gap.
    async fn assert_suffix(&self, revision: i64, events: &[String]) {
        // A watcher may get an event before the putter gets its response.
        eventually("the answers to what was told", async || {
            for (at, line) in (revision + 1..).zip(events) {
                let Some(line) = line.strip_suffix(&format!(" @{at}")) else {
                    panic!("{line} instead of {at}, after {revision}: {events:?}");
                };
                match self.puts.lock().unwrap().get(&at) {
                    Some(put) => assert_eq!(line, put, "at {at}"),
                    None if self.unknown.lock().unwrap().contains(line) => {}
                    None => return Err(line.to_owned()),
                }
            }
            Ok(())
        })
        .await;
        let mut puts = self.puts.lock().unwrap();
        let kept = puts.split_off(&(revision - LAG_MAX));
        *puts = kept;
    }
}

/// Creates a watcher and reads its first events. Skips responses for other watchers on the stream.
async fn first_events(stream: &mut Watching, watch_id: i64) -> (i64, Vec<String>) {
    stream.create(WatchCreateRequest { watch_id, ..watch("zero/", "zero0") }).await;
    let mut begun = None;
    let mut all_lines = Vec::new();
    while all_lines.len() < EVENTS {
        let response = stream.response().await;
        if response.watch_id != watch_id {
            continue;
        }
        if response.created {
            assert_eq!((begun, response.canceled), (None, false));
            begun = Some(revision(&response));
        } else {
            assert!(!response.canceled, "{response:?}");
            all_lines.extend(event_lines(&response));
        }
    }
    (begun.expect("created comes before events"), all_lines)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_from_now_on_gets_exactly_the_changes_after_its_reply() {
    let rounds = std::env::var("KVORUM_TEST_WATCH_ZERO").ok();
    let rounds =
        rounds.map_or(ROUNDS, |rounds| rounds.parse().expect("KVORUM_TEST_WATCH_ZERO is a number"));
    let cluster = Cluster::of(3).configure(|builder| builder.in_memory()).start().await;
    let shared = Arc::new(Shared {
        endpoints: cluster.endpoints(),
        puts: Mutex::new(BTreeMap::new()),
        unknown: Mutex::new(BTreeSet::new()),
        answered: (0..3).map(|_| AtomicI64::new(0)).collect(),
        is_over: AtomicBool::new(false),
    });
    let mut putters = JoinSet::new();
    for putter in 0..PUTTERS {
        putters.spawn(shared.clone().put_all(putter));
    }
    // A stream on each member with a watcher that falls behind while nobody reads.
    let mut shared_streams = Vec::new();
    for endpoint in &shared.endpoints {
        shared_streams.push(watching(endpoint, watch("zero/", "zero0")).await);
    }
    for round in 0..rounds {
        let member = round % 3;
        let answered = shared.answered[member].load(Ordering::SeqCst);
        let (begun, events) = if round % 2 == 0 {
            let mut stream = shared.endpoints[member].watch();
            first_events(&mut stream, 1).await
        } else {
            let found = first_events(&mut shared_streams[member], round as i64).await;
            shared_streams[member].cancel(round as i64).await;
            found
        };
        // A member has applied everything that it has answered.
        assert!(begun >= answered, "round {round}: from {begun} on after {answered} was answered");
        shared.assert_suffix(begun, &events).await;
    }
    shared.is_over.store(true, Ordering::Relaxed);
    while let Some(putter) = putters.join_next().await {
        putter.unwrap();
    }
    let revision = put(&shared.endpoints[0], "last", "").await;
    eprintln!("{rounds} watches, {revision} revisions");
    cluster.assert_members_agree().await;
}
