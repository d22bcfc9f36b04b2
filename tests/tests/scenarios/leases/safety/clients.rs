//! Clients that hold leases, and record requests, responses and events for the checker.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_tests::{Cluster, Endpoint, eventually};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::checker::{Deletion, Fault, History, LeaderChange, Request, Rules, Story, Time};

/// The prefix of all keys on leases: `lease/ID/NAME`.
const PREFIX: &str = "lease/";
const PREFIX_END: &str = "lease0";

/// The names of the keys attached to each lease.
const KEY_NAMES: [&str; 2] = ["a", "b"];

/// The timeout of a keep-alive, after which the client asks another member.
const PATIENCE: Duration = Duration::from_millis(700);

/// The pause before a watcher reconnects.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Records the history. Clones share it.
#[derive(Clone)]
pub struct Book {
    history: Arc<Mutex<History>>,
    began: Instant,
}

impl Book {
    pub fn now(&self) -> Time {
        self.began.elapsed()
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("nobody panics while writing")
    }

    /// Grants a lease and attaches keys to it. The grant must succeed.
    async fn grant(&self, endpoint: &Endpoint, id: i64, ttl: u64) {
        let sent = self.now();
        let granted = endpoint.grant(id, i64::try_from(ttl).unwrap()).await.unwrap();
        let ttl = u64::try_from(granted.ttl).unwrap();
        let grant = Request { sent, ended: self.now(), ttl: Some(ttl) };
        self.history().leases.insert(id, Story::new(ttl, grant));
        for name in KEY_NAMES {
            let key = format!("{PREFIX}{id}/{name}");
            // On a slow machine a short lease may have expired by now.
            if endpoint.put_leased(&key, "value", id).await.is_ok() {
                self.story(id, |story| story.keys.insert(key));
            }
        }
    }

    /// Sends a keep-alive. Returns the TTL, or None if there was no response in time.
    pub async fn keep_alive(
        &self,
        endpoint: &Endpoint,
        id: i64,
        time_max: Duration,
    ) -> Option<u64> {
        let sent = self.now();
        let asking = async { endpoint.keeping_alive(id).await.ok()?.next().await.ok()? };
        let response = timeout(time_max, asking).await.ok().flatten();
        let ttl = response.map(|response| u64::try_from(response.ttl).unwrap());
        let request = Request { sent, ended: self.now(), ttl };
        self.story(id, |story| story.keep_alives.push(request));
        ttl
    }

    pub async fn revoke(&self, endpoint: &Endpoint, id: i64) {
        let sent = self.now();
        self.story(id, |story| story.revoked = Some(sent));
        endpoint.revoke(id).await.unwrap();
    }

    fn saw(&self, event: &pb::WatchResponse) {
        let seen = self.now();
        for event in &event.events {
            let Some(kv) = event.kv.as_ref().filter(|_| event.r#type() == EventType::Delete) else {
                continue;
            };
            let key = String::from_utf8(kv.key.to_vec()).unwrap();
            let id = key.split('/').nth(1).unwrap().parse().unwrap();
            let deletion = Deletion { key, revision: kv.mod_revision, seen };
            self.story(id, |story| story.deletions.push(deletion));
        }
    }

    fn story<T>(&self, id: i64, record: impl FnOnce(&mut Story) -> T) {
        record(self.history().leases.get_mut(&id).expect("the lease was granted"));
    }
}

/// The use of a lease by its client.
#[derive(Clone, Copy, Debug)]
pub struct Conduct {
    pub ttl: u64,
    /// The time between two keep-alives; None if the lease is never kept alive.
    pub pause: Option<Duration>,
    /// The number of keep-alives at most.
    pub count: usize,
}

/// Clients of all members.
pub struct Clients {
    pub book: Book,
    endpoints: Vec<Endpoint>,
    /// Becomes true when the clients should stop their keep-alives.
    quiet: watch::Sender<bool>,
    tasks: JoinSet<()>,
    granted: i64,
}

impl Clients {
    /// Clients that watch through every member.
    pub fn of(cluster: &Cluster) -> Clients {
        let book = Book { history: Arc::default(), began: Instant::now() };
        let endpoints =
            cluster.client_urls().iter().map(|url| Endpoint::new(url)).collect::<Vec<_>>();
        let mut tasks = JoinSet::new();
        for endpoint in &endpoints {
            tasks.spawn(watch(endpoint.clone(), book.clone()));
        }
        Clients { book, endpoints, quiet: watch::Sender::new(false), tasks, granted: 0 }
    }

    pub fn now(&self) -> Time {
        self.book.now()
    }

    pub fn endpoint(&self, member: usize) -> &Endpoint {
        &self.endpoints[member]
    }

    /// Grants this many leases concurrently, through all members. Returns their ids.
    pub async fn grant(&mut self, count: usize, ttl: u64) -> Vec<i64> {
        let ids = self.next_ids(count);
        let granting = ids.iter().zip(self.endpoints.iter().cycle());
        join_all(granting.map(|(id, endpoint)| self.book.grant(endpoint, *id, ttl))).await;
        ids
    }

    /// Grants this many leases concurrently, through one member.
    pub async fn grant_through(&mut self, member: usize, count: usize, ttl: u64) -> Vec<i64> {
        let ids = self.next_ids(count);
        let endpoint = &self.endpoints[member];
        join_all(ids.iter().map(|id| self.book.grant(endpoint, *id, ttl))).await;
        ids
    }

    fn next_ids(&mut self, count: usize) -> Vec<i64> {
        let first = self.granted + 1;
        self.granted += i64::try_from(count).unwrap();
        (first..=self.granted).collect()
    }

    /// Keeps leases alive through one member. Each must be answered with a TTL above 0.
    pub async fn keep_alive(&self, member: usize, ids: &[i64]) {
        let time_max = Duration::from_secs(30);
        let endpoint = &self.endpoints[member];
        let keeping = ids.iter().map(|id| self.book.keep_alive(endpoint, *id, time_max));
        let kept = join_all(keeping).await;
        assert!(kept.iter().all(|ttl| *ttl > Some(0)), "{kept:?}");
    }

    /// Grants leases and uses them as described, until [`Clients::fall_silent`].
    pub async fn hold(&mut self, conducts: &[Conduct]) {
        let mut by_ttl = BTreeMap::<u64, Vec<&Conduct>>::new();
        for conduct in conducts {
            by_ttl.entry(conduct.ttl).or_default().push(conduct);
        }
        for (ttl, conducts) in by_ttl {
            let ids = self.grant(conducts.len(), ttl).await;
            for (id, conduct) in ids.into_iter().zip(conducts) {
                let first = usize::try_from(id).unwrap();
                let keeper = Keeper {
                    endpoints: self.endpoints.clone(),
                    book: self.book.clone(),
                    quiet: self.quiet.subscribe(),
                    id,
                };
                self.tasks.spawn(keeper.keep(first, *conduct));
            }
        }
    }

    /// Stops all keep-alives.
    pub fn fall_silent(&self) {
        self.quiet.send_replace(true);
    }

    /// Records a change of leader. The old leader was lost at `lost` at the earliest; waits until `member` reports that
    /// the new one counts the leases' deadlines.
    pub async fn settled(&self, lost: Time, member: usize) {
        let endpoint = &self.endpoints[member];
        eventually("the new leader to count", async || endpoint.time_to_live(1).await).await;
        let settled = self.now();
        self.book.history().changes.push(LeaderChange { lost, settled });
    }

    /// Waits until all leases have ended.
    pub async fn all_ended(&self) {
        eventually("all leases to end", async || {
            let left = self.book.history().standing();
            if left.is_empty() { Ok(()) } else { Err(left) }
        })
        .await;
    }

    /// Runs the checker, and prints the greatest delay of a lease's end.
    pub fn assert_safe(&self, rules: &Rules) {
        let history = self.book.history();
        let late = history.lateness(rules).max().unwrap_or_default();
        let (count, changes) = (history.leases.len(), &history.changes);
        eprintln!("{count} leases, at most {late:?} late; leader changes {changes:?}");
        let faults = history.faults(rules);
        let report = faults.iter().map(|fault| {
            let (Fault::Early { lease, .. }
            | Fault::Late { lease, .. }
            | Fault::Risen { lease }
            | Fault::Left { lease, .. }
            | Fault::Torn { lease, .. }) = fault;
            format!("{fault:?}\n    {:?}", history.leases[lease])
        });
        let report = report.collect::<Vec<_>>().join("\n");
        assert!(faults.is_empty(), "{report}\nleader changes {:?}", history.changes);
    }
}

/// Keeps one lease alive.
struct Keeper {
    endpoints: Vec<Endpoint>,
    book: Book,
    quiet: watch::Receiver<bool>,
    id: i64,
}

impl Keeper {
    /// Uses the member `first`, and the next one whenever there is no response.
    async fn keep(self, first: usize, conduct: Conduct) {
        let Some(pause) = conduct.pause else { return };
        let mut member = first;
        for _ in 0..conduct.count {
            sleep(pause).await;
            while !*self.quiet.borrow() {
                let endpoint = &self.endpoints[member % self.endpoints.len()];
                match self.book.keep_alive(endpoint, self.id, PATIENCE).await {
                    Some(0) => return,
                    Some(_) => break,
                    None => member += 1,
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Waits until all of `members` report the same leader among them. Returns its number.
pub async fn led_by(cluster: &Cluster, members: &[usize]) -> usize {
    eventually("one of them to lead", async || {
        let mut seen = Vec::new();
        for member in members {
            let status = cluster.endpoint(*member).status().await;
            let status = status.map_err(|status| status.to_string())?;
            let id = status.header.map_or(0, |header| header.member_id);
            seen.push((*member, id, status.leader));
        }
        let leader = seen.iter().find(|(_, id, _)| seen.iter().all(|(.., leader)| leader == id));
        leader.map(|(member, ..)| *member).ok_or_else(|| format!("{seen:x?}"))
    })
    .await
}

/// Records the events for the keys of leases from one member, until it is aborted.
async fn watch(endpoint: Endpoint, book: Book) {
    let mut next = 1;
    loop {
        let mut watching = endpoint.watch();
        let create = pb::WatchCreateRequest {
            key: PREFIX.into(),
            range_end: PREFIX_END.into(),
            start_revision: next,
            ..Default::default()
        };
        watching.create(create).await;
        while let Ok(Some(response)) = watching.next().await {
            book.saw(&response);
            let kvs = response.events.iter().filter_map(|event| event.kv.as_ref());
            next = kvs.map(|kv| kv.mod_revision + 1).max().unwrap_or(next);
        }
        sleep(RETRY_DELAY).await;
    }
}
