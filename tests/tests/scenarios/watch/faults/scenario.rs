//! Runs load, historian and watchers while a test breaks its cluster, and checks at the end.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use kvorum_checkers::model::Store;
use kvorum_proto::api::etcdserverpb::WatchCreateRequest;
use kvorum_proto::api::etcdserverpb::watch_create_request::FilterType;
use kvorum_random::Random;
use kvorum_tests::{Cluster, Endpoint, eventually, say_seed};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::historian::{self, Seen};
use super::load::{self, Attempt, FOLDERS, Write, after};
use super::truth;
use super::watchers::{Client, Manner, visit_all};
use crate::watch::recording::{Compaction, Watch, check};

const WRITERS: usize = 3;

/// The number of broken guarantees to print.
const SHOWN_MAX: usize = 10;

/// The optional parts of a scenario.
#[derive(Clone, Copy, Debug, Default)]
pub struct Plan {
    pub seed: u64,
    /// True to write more at once than fits into one response.
    pub has_large_values: bool,
    /// True to add short-lived watchers from any revision.
    pub has_visits: bool,
    /// True to add clients that keep closing their streams.
    pub has_restless: bool,
}

/// The state that all parts of a scenario share.
pub struct Shared {
    pub plan: Plan,
    pub urls: Vec<String>,
    pub endpoints: Vec<Endpoint>,
    pub is_load_over: AtomicBool,
    pub acknowledged: AtomicU64,
    /// The revision up to which the historian has read.
    pub known: AtomicI64,
    /// The newest revision for which a compaction was requested.
    pub compacted: AtomicI64,
    moments: AtomicU64,
    compactions: Mutex<Vec<Compaction>>,
}

impl Shared {
    /// A moment later than all previous ones.
    pub fn moment(&self) -> u64 {
        self.moments.fetch_add(1, Ordering::SeqCst)
    }

    fn compactions(&self) -> MutexGuard<'_, Vec<Compaction>> {
        self.compactions.lock().expect("nobody panics with it")
    }
}

/// The load and the watchers of a cluster.
pub struct Scenario {
    shared: Arc<Shared>,
    end: watch::Sender<Option<i64>>,
    writers: JoinSet<Vec<Attempt>>,
    historian: JoinSet<Vec<Seen>>,
    watchers: JoinSet<Vec<Watch>>,
}

/// Numbers about a recording without faults.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    pub events: usize,
    /// The number of watchers that resumed where another one had ended.
    pub resumed: usize,
    /// The number of watchers cancelled for a compaction.
    pub compacted: usize,
    /// The number of them whose clients never lost a stream.
    pub compacted_while_connected: usize,
    pub fragments: usize,
    pub progress: usize,
    pub previous_values: usize,
}

impl Scenario {
    /// Starts the scenario. All members must run.
    pub fn start(cluster: &Cluster, plan: Plan) -> Scenario {
        say_seed(plan.seed);
        let urls = cluster.client_urls();
        let shared = Arc::new(Shared {
            plan,
            endpoints: urls.iter().map(|url| Endpoint::new(url)).collect(),
            urls,
            is_load_over: AtomicBool::new(false),
            acknowledged: AtomicU64::new(0),
            known: AtomicI64::new(1),
            compacted: AtomicI64::new(0),
            moments: AtomicU64::new(0),
            compactions: Mutex::new(Vec::new()),
        });
        let (end, ended) = watch::channel(None);
        let mut scenario = Scenario {
            shared: shared.clone(),
            end,
            writers: JoinSet::new(),
            historian: JoinSet::new(),
            watchers: JoinSet::new(),
        };
        scenario.historian.spawn(historian::read(shared.clone(), ended.clone()));
        for client in clients(&shared) {
            scenario.watchers.spawn(client.run(ended.clone()));
        }
        if plan.has_visits {
            for client in 0..2 {
                let visits = visit_all(shared.clone(), client, plan.seed, ended.clone());
                scenario.watchers.spawn(visits);
            }
        }
        for client in 0..WRITERS {
            scenario.writers.spawn(load::write(shared.clone(), client, plan.seed));
        }
        scenario
    }

    /// Waits for this many further responses to writes.
    pub async fn wait_for_writes(&mut self, writes: u64) {
        let answered = || self.shared.acknowledged.load(Ordering::Relaxed);
        let expected = answered() + writes;
        eventually("answered writes", async || match answered() {
            found if found >= expected => Ok(()),
            found => Err(found),
        })
        .await;
        self.raise_panics();
    }

    /// Compacts to a revision that the historian has read, at most `behind` before the newest such.
    pub async fn compact(&self, random: &mut Random, behind: i64) {
        let known = self.shared.known.load(Ordering::SeqCst);
        let revision = (known - random.in_range(0..=behind)).max(1);
        if revision <= self.shared.compacted.load(Ordering::SeqCst) {
            return;
        }
        let begun = self.shared.moment();
        self.shared.compactions().push((revision, begun));
        let member = random.in_range(0..self.shared.endpoints.len());
        // If the member is down the compaction may or may not happen, which does not matter.
        let _ = self.shared.endpoints[member].compact(revision).await;
        self.shared.compacted.fetch_max(revision, Ordering::SeqCst);
    }

    /// Stops the load, waits until all clients have got all events, and checks. All members must run.
    pub async fn finish(mut self, cluster: &Cluster) -> Stats {
        self.shared.is_load_over.store(true, Ordering::Relaxed);
        let mut attempts: Vec<Attempt> = Vec::new();
        while let Some(writer) = self.writers.join_next().await {
            attempts.extend(writer.expect("a writer"));
        }
        // One more change, which shows that a watcher has got all previous ones.
        let last = eventually("the last write", async || {
            let value = format!("end {}", attempts.len());
            let answer = cluster.endpoint(0).put("zz", &value).await;
            let writes = vec![Write::Put { key: "zz".into(), value: value.into() }];
            let revision = answer.map(|answer| answer.header.map_or(0, |header| header.revision));
            let outcome = revision.clone().map_or(load::Outcome::Unknown, load::Outcome::Made);
            attempts.push(Attempt { writes, outcome });
            revision
        })
        .await;
        self.end.send_replace(Some(last));
        let seen = self.historian.join_next().await.expect("there is one").expect("the historian");
        let mut watches = Vec::new();
        while let Some(received) = self.watchers.join_next().await {
            watches.extend(received.expect("a watcher"));
        }
        cluster.assert_members_agree().await;
        check_watches(&truth::assemble(&seen, attempts), &self.shared.compactions(), &watches)
    }

    /// Fails as soon as a task has panicked.
    fn raise_panics(&mut self) {
        if let Some(ended) = self.watchers.try_join_next() {
            panic!("a watcher has ended: {:?}", ended.map(|watches| watches.len()));
        }
        if let Some(ended) = self.historian.try_join_next() {
            panic!("the historian has ended: {:?}", ended.map(|seen| seen.len()));
        }
    }
}

/// Checks every watch.
fn check_watches(store: &Store, compactions: &[Compaction], watches: &[Watch]) -> Stats {
    let faults =
        |watch| check(store, compactions, watch).into_iter().map(move |fault| (watch, fault));
    let faults: Vec<_> = watches.iter().flat_map(faults).collect();
    for (watch, fault) in faults.iter().take(SHOWN_MAX) {
        eprintln!("broken for {}: {fault}", watch.name);
    }
    assert_eq!(faults.len(), 0, "guarantees were broken");
    let mut stats = Stats::default();
    for watch in watches {
        stats.count(watch);
    }
    eprintln!("{} watches of {} revisions: {stats:?}", watches.len(), store.revision());
    stats
}

impl Stats {
    fn count(&mut self, watch: &Watch) {
        self.resumed += watch.runs.len().saturating_sub(1);
        let mut cancelled = 0;
        for heard in watch.runs.iter().flat_map(|run| &run.heard) {
            let response = &heard.response;
            let previous = response.events.iter().filter(|event| event.prev_kv.is_some());
            self.previous_values += previous.count();
            self.events += response.events.len();
            self.fragments += usize::from(response.fragment);
            cancelled += usize::from(response.canceled);
            let is_progress = response.events.is_empty() && !response.created && !response.canceled;
            self.progress += usize::from(is_progress);
        }
        self.compacted += cancelled;
        let is_steady = watch.runs.first().is_some_and(|run| run.request.start_revision == 0);
        if is_steady && watch.runs.len() == cancelled + 1 {
            self.compacted_while_connected += cancelled;
        }
    }
}

/// Clients of every behaviour at each member, with watchers of every kind.
fn clients(shared: &Arc<Shared>) -> Vec<Client> {
    let mut random = Random::new(shared.plan.seed);
    let mut clients = Vec::new();
    for member in 0..shared.urls.len() {
        let steady = Manner { member, ..Manner::default() };
        let mut manners = vec![
            ("steady", steady.clone()),
            ("asking", Manner { asks_progress: true, ..steady.clone() }),
            ("roaming", Manner { roams: true, wants_leader: true, ..steady.clone() }),
        ];
        if shared.plan.has_restless {
            manners.push(("restless", Manner { roams: true, is_restless: true, ..steady }));
        }
        for (name, manner) in manners {
            let requests = requests(&mut random);
            let seed = random.number();
            clients.push(Client::new(shared.clone(), name, manner, requests, seed));
        }
    }
    clients
}

/// A watch of all keys from now on, one of a random range from the first revision on, and one from a future revision.
fn requests(random: &mut Random) -> Vec<WatchCreateRequest> {
    let all = Bytes::from_static(b"\0");
    let everything = WatchCreateRequest { key: all.clone(), range_end: all, ..Default::default() };
    let with_previous = WatchCreateRequest { prev_kv: true, fragment: true, ..everything.clone() };
    vec![
        if random.coin() { everything } else { with_previous },
        WatchCreateRequest { start_revision: 1, ..any_request(random) },
        WatchCreateRequest { start_revision: random.in_range(2..100), ..any_request(random) },
    ]
}

/// A random watch request from now on.
pub fn any_request(random: &mut Random) -> WatchCreateRequest {
    let folder = FOLDERS[random.in_range(0..FOLDERS.len())];
    let (key, range_end) = match random.in_range(0..5) {
        0 => (format!("{folder}{}", random.in_range(0..3)), String::new()),
        1 => (folder.to_owned(), after(folder)),
        2 => (format!("{folder}2"), format!("{folder}6")),
        3 => (folder.to_owned(), "\0".to_owned()),
        _ => ("\0".to_owned(), "\0".to_owned()),
    };
    let filters: &[FilterType] = match random.in_range(0..4) {
        0 => &[FilterType::Noput],
        1 => &[FilterType::Nodelete],
        _ => &[],
    };
    WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        filters: filters.iter().map(|filter| (*filter).into()).collect(),
        prev_kv: random.coin(),
        fragment: random.coin(),
        progress_notify: random.coin(),
        ..Default::default()
    }
}

/// Sleeps for a random time.
pub async fn rest(random: &mut Random, millis: std::ops::Range<u64>) {
    tokio::time::sleep(Duration::from_millis(random.in_range(millis))).await;
}
