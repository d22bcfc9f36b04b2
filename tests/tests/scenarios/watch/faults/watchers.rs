//! Clients that watch and record every response.
//!
//! A client has one stream with several watchers. When the stream breaks, the client opens another one at the same
//! member or the next. Every watcher resumes after its last event or progress revision; one that was cancelled for a
//! compaction resumes at the compaction revision.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_proto::api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use kvorum_random::Random;
use kvorum_tests::{Endpoint, WAIT_MAX, Watching};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::scenario::Shared;
use crate::watch::recording::{Watch, begun, heard, newest_event};

/// The interval at which a client checks whether it is done, and asks for progress if it does so at all.
const TICK: Duration = Duration::from_millis(100);

/// The pause before a client opens the next stream.
const PAUSE: Duration = Duration::from_millis(20);

/// The longest time for which a restless client keeps a stream, in ticks.
const RESTLESS_TICKS: u32 = 8;

/// The behaviour of a client.
#[derive(Clone, Debug, Default)]
pub struct Manner {
    /// The first member of the client.
    pub member: usize,
    /// Resumes at the next member instead of the same one.
    pub roams: bool,
    /// Closes its streams without a reason.
    pub is_restless: bool,
    /// Asks for progress now and then. At the end all clients do.
    pub asks_progress: bool,
    /// Requires a leader for its streams.
    pub wants_leader: bool,
}

/// A client with its watchers.
pub struct Client {
    shared: Arc<Shared>,
    manner: Manner,
    watchers: Vec<Watcher>,
    random: Random,
}

struct Watcher {
    watch: Watch,
    /// The next creation request.
    request: WatchCreateRequest,
    /// The revision up to which all events have come; None before the first watcher was created.
    reported_up_to: Option<i64>,
    /// True if the watcher was requested on the open stream.
    is_asked: bool,
}

/// The reason why a client stops reading a stream.
enum Left {
    Done,
    Lost,
}

impl Client {
    /// A client with these watch requests.
    pub fn new(
        shared: Arc<Shared>,
        name: &str,
        manner: Manner,
        requests: Vec<WatchCreateRequest>,
        seed: u64,
    ) -> Client {
        let watchers = requests.into_iter().enumerate().map(|(number, request)| Watcher {
            watch: Watch { name: format!("{name}.{number} {request:?}"), ..Watch::default() },
            request,
            reported_up_to: None,
            is_asked: false,
        });
        let watchers = watchers.collect();
        Client { shared, manner, watchers, random: Random::new(seed) }
    }

    /// Watches until all events up to the revision that `end` finally names have come.
    pub async fn run(mut self, mut end: watch::Receiver<Option<i64>>) -> Vec<Watch> {
        let mut deadline = None;
        while let Left::Lost = self.follow(&mut end, &mut deadline).await {
            if self.manner.roams {
                self.manner.member += 1;
            }
            sleep(PAUSE).await;
        }
        let up_to = end.borrow().unwrap_or_default();
        let watches = self.watchers.into_iter().map(|watcher| Watch { up_to, ..watcher.watch });
        watches.collect()
    }

    /// Reads one stream.
    async fn follow(
        &mut self,
        end: &mut watch::Receiver<Option<i64>>,
        deadline: &mut Option<Instant>,
    ) -> Left {
        let is_done_at = *end.borrow();
        let mut stream = self.open(is_done_at).await;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticks_left = match self.manner.is_restless {
            true => self.random.in_range(1..=RESTLESS_TICKS),
            false => u32::MAX,
        };
        loop {
            tokio::select! {
                response = stream.next() => match response {
                    Ok(Some(response)) => self.take(&mut stream, response).await,
                    Ok(None) | Err(_) => return Left::Lost,
                },
                _ = ticks.tick() => {
                    ticks_left = ticks_left.saturating_sub(1);
                    let end = *end.borrow_and_update();
                    if self.manner.asks_progress || end.is_some() {
                        stream.request_progress().await;
                    }
                    if end.is_none() && ticks_left == 0 {
                        return Left::Lost;
                    }
                }
            }
            let Some(end) = *end.borrow() else { continue };
            if self.watchers.iter().all(|watcher| watcher.reported_up_to >= Some(end)) {
                return Left::Done;
            }
            if self.watchers.iter().any(|watcher| watcher.begins_beyond(end)) {
                // There are no events after `end`, and no progress before a watcher's first revision. So these watchers
                // would wait for ever.
                return Left::Lost;
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_MAX);
            assert!(Instant::now() < deadline, "not told up to {end}: {}", self.behind(end));
        }
    }

    /// Opens a stream with all watchers that have not got all events up to `end`.
    async fn open(&mut self, end: Option<i64>) -> Watching {
        let urls = &self.shared.urls;
        let member = self.manner.member % urls.len();
        let wants_leader = self.manner.wants_leader;
        // A new connection, because a broken one may not have been noticed yet.
        let stream = Endpoint::new(&urls[member]).watch_with(|call| {
            if wants_leader {
                call.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
            }
        });
        for (id, watcher) in (1..).zip(&mut self.watchers) {
            watcher.is_asked = end.is_none() || watcher.reported_up_to < end;
            if watcher.is_asked {
                watcher.ask(&self.shared, &stream, id, member).await;
            }
        }
        stream
    }

    async fn take(&mut self, stream: &mut Watching, response: WatchResponse) {
        let at = self.shared.moment();
        if response.watch_id < 0 {
            // A response for the whole stream does not concern watchers that are not created yet.
            for watcher in self.watchers.iter_mut().filter(|watcher| watcher.is_created()) {
                watcher.take(at, response.clone());
            }
            return;
        }
        let (id, member) = (response.watch_id, self.manner.member % self.shared.urls.len());
        let place = usize::try_from(id - 1).expect("ids are counted from 1");
        let watcher = &mut self.watchers[place];
        if response.canceled && response.compact_revision == 0 {
            // The answer to the cancel request below.
            return;
        }
        let is_compacted = response.canceled;
        watcher.take(at, response);
        if is_compacted {
            // The id stays taken until then.
            stream.cancel(id).await;
            watcher.ask(&self.shared, stream, id, member).await;
        }
    }

    fn behind(&self, end: i64) -> String {
        let behind = self.watchers.iter().filter(|watcher| watcher.reported_up_to < Some(end));
        let behind =
            behind.map(|watcher| format!("{} to {:?}", watcher.watch.name, watcher.reported_up_to));
        format!("{:?}, {}", self.manner, behind.collect::<Vec<_>>().join("; "))
    }
}

impl Watcher {
    async fn ask(&mut self, shared: &Shared, stream: &Watching, watch_id: i64, member: usize) {
        let request = WatchCreateRequest { watch_id, ..self.request.clone() };
        self.watch.runs.push(begun(member, request.clone(), shared.moment()));
        stream.create(request).await;
    }

    fn is_created(&self) -> bool {
        self.is_asked && self.watch.runs.last().is_some_and(|run| !run.heard.is_empty())
    }

    /// True if the open stream has this watcher and its start revision is after `end`.
    fn begins_beyond(&self, end: i64) -> bool {
        let asked = self.watch.runs.last().filter(|_| self.is_asked);
        asked.is_some_and(|run| run.request.start_revision > end)
    }

    fn take(&mut self, at: u64, response: WatchResponse) {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let reported = if response.created {
            // The created revision stays the start, however often the watcher is requested again.
            (self.request.start_revision == 0).then_some(revision)
        } else if response.events.is_empty() {
            Some(revision)
        } else {
            newest_event(&response).filter(|_| !response.fragment)
        };
        if response.canceled {
            self.request.start_revision = response.compact_revision;
        } else if reported > self.reported_up_to {
            self.reported_up_to = reported;
            self.request.start_revision = reported.unwrap_or_default() + 1;
        }
        let run = self.watch.runs.last_mut().expect("it has been asked for");
        run.heard.push(heard(at, response));
    }
}

/// Watches one range from one revision on, until a revision is reached or the load is over. A visit does not resume.
pub async fn visit(
    shared: Arc<Shared>,
    name: String,
    member: usize,
    request: WatchCreateRequest,
    up_to: i64,
    mut end: watch::Receiver<Option<i64>>,
) -> Watch {
    let watch = Watch { name: format!("{name} {request:?}"), ..Watch::default() };
    let mut watcher = Watcher { watch, request, reported_up_to: None, is_asked: false };
    let stream = Endpoint::new(&shared.urls[member % shared.urls.len()]).watch();
    watcher.ask(&shared, &stream, 1, member).await;
    let ended = end.wait_for(Option::is_some);
    tokio::select! {
        _ = ended => {}
        () = read_on(&shared, &mut watcher, stream, up_to) => {}
    }
    if watcher.reported_up_to >= Some(up_to) {
        watcher.watch.up_to = up_to;
    }
    watcher.watch
}

async fn read_on(shared: &Shared, watcher: &mut Watcher, mut stream: Watching, up_to: i64) {
    while watcher.reported_up_to < Some(up_to) {
        match timeout(TICK, stream.next()).await {
            Ok(Ok(Some(response))) => {
                let is_canceled = response.canceled;
                watcher.take(shared.moment(), response);
                if is_canceled {
                    return;
                }
            }
            Ok(Ok(None) | Err(_)) => return,
            Err(_) => stream.request_progress().await,
        }
    }
}

/// Makes random visits, one after the other, until the load is over.
pub async fn visit_all(
    shared: Arc<Shared>,
    client: usize,
    seed: u64,
    end: watch::Receiver<Option<i64>>,
) -> Vec<Watch> {
    let mut random = Random::new(seed.wrapping_add(client as u64));
    let mut watches = Vec::new();
    while end.borrow().is_none() {
        let known = shared.known.load(Ordering::SeqCst);
        let compacted = shared.compacted.load(Ordering::SeqCst);
        let start_revision = match random.in_range(0..6) {
            0 => 0,
            1 => compacted.max(1),
            2 => compacted + 1,
            3 => random.in_range(1..=known.max(1)),
            4 => random.in_range((known - 20).max(1)..=known.max(1)),
            _ => known + random.in_range(1..20),
        };
        let request = super::scenario::any_request(&mut random);
        let request = WatchCreateRequest { start_revision, ..request };
        let up_to = known.max(start_revision) + random.in_range(1..10);
        let (name, member) = (format!("visit {client}.{}", watches.len()), random.in_range(0..3));
        let visit = visit(shared.clone(), name, member, request, up_to, end.clone());
        watches.push(visit.await);
        sleep(PAUSE).await;
    }
    watches
}
