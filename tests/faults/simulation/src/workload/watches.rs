//! Clients with watchers at every member, which resume elsewhere when their stream breaks.
//!
//! A series of watchers is one client's view of a range: each watcher starts where the previous one ended, so that
//! together they miss nothing. Only a watcher without a start revision, and one cancelled for a compaction, begin a new
//! series.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use kvorum_proto::wire::Event;
use kvorum_watch::{Create, Filters, Reply, Stream};
use tokio::sync::Notify;

use super::client::Client;
use super::connection::{ClientWorld, MemberConnection};
use super::record::ReceivedResponse;
use super::words::prefix_end;
use crate::machine_id::MachineId;

/// The options for a series of watchers.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchOptions {
    /// The prefix of the watched keys; all keys if empty.
    pub prefix: &'static str,
    /// The start revision; 0 for the current one.
    pub start_revision: i64,
    /// Ask for the previous value of each change.
    pub prev_kv: bool,
    /// Ask for periodic progress responses.
    pub progress_notify: bool,
    /// Send progress requests.
    pub asks_progress: bool,
    /// The kinds of events to leave out.
    pub filters: Filters,
    /// Allow fragmented responses.
    pub fragment: bool,
    /// Read little, and seldom.
    pub is_slow: bool,
    /// The time after which the client closes the stream.
    pub time: Duration,
    /// The number of other watchers on the same stream, each with options of its own.
    pub others: u64,
}

/// The position of a series.
#[derive(Clone, Copy, Debug)]
pub struct Ending {
    /// The number of the series.
    series: u64,
    /// The next revision to watch; 0 for the current one.
    next: i64,
}

impl Ending {
    /// A new series from a revision on.
    pub fn new<S: ClientWorld>(client: &Client<S>, start_revision: i64) -> Ending {
        Ending { series: client.recorder.place(), next: start_revision }
    }
}

/// The reason why a stream ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ended {
    /// The client or the member closed it.
    Broken,
    /// The next revision is compacted.
    Compacted,
}

/// The time that a client waits for events before it checks whether to stop.
const LOOK: Duration = Duration::from_millis(500);

/// The bytes that a fast and a slow client read at a time.
const READ_BYTES: (usize, usize) = (64 * 1024, 64);

/// The longest pause of a slow client between two reads.
const SLOW_REST: Duration = Duration::from_secs(4);

/// Watches until the world is over, and then on to the revision in `goals`.
pub async fn run<S: ClientWorld>(mut client: Client<S>, goals: Goals) {
    while !client.world.is_over() {
        let watch_options = watch_options(&client);
        let mut at = Ending::new(&client, watch_options.start_revision);
        for _ in 0..=client.world.random(5) {
            if client.world.is_over()
                || follow(&mut client, &watch_options, &mut at).await == Ended::Compacted
            {
                break;
            }
        }
    }
    goals.complete(&mut client, None).await;
}

/// Watches everything at one member from the first revision on, which shows that member's view of the history.
pub async fn observe<S: ClientWorld>(mut client: Client<S>, member: MachineId, goals: Goals) {
    client.stay_at(member);
    let mut at = Ending::new(&client, 1);
    while !client.world.is_over() {
        let watch_options = WatchOptions {
            prev_kv: client.once_in(2),
            asks_progress: true,
            time: Duration::from_secs(600),
            ..WatchOptions::default()
        };
        follow(&mut client, &watch_options, &mut at).await;
        client.rest(LOOK).await;
    }
    goals.complete(&mut client, Some(at)).await;
}

fn watch_options<S: ClientWorld>(client: &Client<S>) -> WatchOptions {
    let prefix = *client.one_of(&["", "", super::kv::PREFIX, super::nested::PREFIX]);
    let start_revision = match client.world.random(6) {
        0 | 1 => 0,
        3 | 4 => client.recorder.compacted(),
        2 => (client.seen - client.world.random(100) as i64).max(1),
        _ => client.seen + client.world.random(20) as i64,
    };
    let filters = match client.world.random(6) {
        0 => Filters { no_put: true, no_delete: false },
        1 => Filters { no_put: false, no_delete: true },
        _ => Filters::default(),
    };
    WatchOptions {
        prefix,
        start_revision,
        prev_kv: client.once_in(2),
        progress_notify: client.once_in(2),
        asks_progress: client.once_in(2),
        filters,
        fragment: client.once_in(3),
        is_slow: client.once_in(2),
        time: Duration::from_millis(500 + client.world.random(20_000)),
        others: client.world.random(4).saturating_sub(1),
    }
}

/// The creation request of a watcher that resumes at a revision.
fn create(watch_options: &WatchOptions, watch_id: i64, start_revision: i64) -> Create {
    let (key, range_end) = match watch_options.prefix {
        "" => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
        prefix => (Bytes::from_static(prefix.as_bytes()), prefix_end(prefix)),
    };
    Create {
        key,
        range_end,
        start_revision,
        progress_notify: watch_options.progress_notify,
        filters: watch_options.filters,
        prev_kv: watch_options.prev_kv,
        watch_id,
        fragment: watch_options.fragment,
        with_state: false,
    }
}

/// Watches for as long as `wish` says, or until the stream breaks.
pub async fn follow<S: ClientWorld>(
    client: &mut Client<S>,
    watch_options: &WatchOptions,
    at: &mut Ending,
) -> Ended {
    let Some(connection) = client.connection().await else { return Ended::Broken };
    let until =
        client.world.now() + u64::try_from(watch_options.time.as_nanos()).unwrap_or(u64::MAX);
    let Some(mut watching) = Watching::open(client, &connection, watch_options, *at) else {
        client.rest(LOOK).await;
        return Ended::Broken;
    };
    loop {
        let is_over = client.world.now() >= until || client.world.is_over();
        if let Some(ended) = watching.read(client, at) {
            // A member that is about to stop has closed its streams already.
            client.move_on();
            client.rest(LOOK).await;
            return ended;
        }
        if is_over {
            return Ended::Broken;
        }
        if watch_options.asks_progress && client.once_in(3) {
            watching.stream.request_progress();
        }
        if watch_options.is_slow {
            client.rest(SLOW_REST).await;
        }
        if watching.wait(client, &connection).await == Waited::Closed {
            client.move_on();
            return Ended::Broken;
        }
    }
}

/// A stream with the client's own watcher, and maybe others.
struct Watching {
    stream: Stream,
    rung: Arc<Notify>,
    /// The recorder's numbers of the watchers by watch id; the client's own watcher has id 0.
    numbers: BTreeMap<i64, usize>,
    is_slow: bool,
    /// True if the last read found nothing, so that the next response wakes the client.
    is_drained: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Waited {
    Open,
    Closed,
}

impl Watching {
    fn open<S: ClientWorld>(
        client: &Client<S>,
        connection: &MemberConnection,
        watch_options: &WatchOptions,
        at: Ending,
    ) -> Option<Watching> {
        let rung = Arc::new(Notify::new());
        let ring = rung.clone();
        let stream = connection.hub.open(Arc::new(move || ring.notify_one())).ok()?;
        let (numbers, is_slow) = (BTreeMap::new(), watch_options.is_slow);
        let mut watching = Watching { stream, rung, numbers, is_slow, is_drained: false };
        watching.add(client, connection, create(watch_options, 0, at.next), at.series);
        for name in (1..).take(watch_options.others as usize) {
            let other = self::watch_options(client);
            // No later watcher resumes this series.
            let at = Ending::new(client, other.start_revision);
            watching.add(client, connection, create(&other, name, at.next), at.series);
        }
        Some(watching)
    }

    fn add<S: ClientWorld>(
        &mut self,
        client: &Client<S>,
        connection: &MemberConnection,
        create: Create,
        series: u64,
    ) {
        let call = client.recorder.ask(client.world.now(), (client.number, connection.id));
        let number = client.recorder.watch(call, create.clone(), series);
        self.numbers.insert(create.watch_id, number);
        self.stream.create(create);
    }

    /// Reads the available responses. Returns how the client's own watcher ended, if it has.
    fn read<S: ClientWorld>(&mut self, client: &mut Client<S>, at: &mut Ending) -> Option<Ended> {
        let (fast, slow) = READ_BYTES;
        let replies = self.stream.drain(if self.is_slow { slow } else { fast });
        self.is_drained = replies.is_empty();
        for reply in replies {
            client.seen = client.seen.max(reply.revision);
            self.record(client, &reply);
            if reply.watch_id > 0 {
                continue;
            }
            go_on(at, &reply);
            if reply.compact_revision != 0 {
                at.next = reply.compact_revision;
                return Some(Ended::Compacted);
            }
            if reply.canceled {
                return Some(Ended::Broken);
            }
        }
        self.stream.ended().map(|_| Ended::Broken)
    }

    /// Records a response for its watcher, or for all watchers of the stream.
    fn record<S: ClientWorld>(&mut self, client: &Client<S>, reply: &Reply) {
        let events: Vec<Event> = reply.events.iter().collect();
        if events.len() != reply.events.len() {
            client.recorder.record_error(format!("a reply whose events cannot be read: {reply:?}"));
        }
        let is_of_stream = reply.watch_id < 0;
        let heard = ReceivedResponse {
            at: client.world.now(),
            place: 0,
            revision: reply.revision,
            is_of_stream,
            created: reply.created,
            canceled: reply.canceled,
            compact_revision: reply.compact_revision,
            fragment: reply.fragment,
            events,
        };
        let names = self.numbers.iter();
        let meant: Vec<usize> = names
            .filter(|(name, _)| is_of_stream || **name == reply.watch_id)
            .map(|(_, number)| *number)
            .collect();
        if meant.is_empty() {
            client
                .recorder
                .record_error(format!("a reply for a watcher that does not exist: {reply:?}"));
        }
        meant.into_iter().for_each(|number| client.recorder.heard(number, heard.clone()));
        if reply.canceled {
            self.numbers.remove(&reply.watch_id);
        }
    }

    async fn wait<S: ClientWorld>(
        &self,
        client: &Client<S>,
        connection: &MemberConnection,
    ) -> Waited {
        let mut closed = connection.closed.clone();
        let closed = pin!(async move {
            let _ = closed.wait_for(|is_closed| *is_closed).await;
        });
        let rung = pin!(self.rung.notified());
        let news = select(rung, client.world.sleep(LOOK));
        match select(closed, news).await {
            Either::Left(_) => Waited::Closed,
            Either::Right(_) => Waited::Open,
        }
    }
}

/// Advances a series past the events and the progress in a response.
fn go_on(at: &mut Ending, reply: &Reply) {
    let revisions = reply.events.iter().filter_map(|event| Some(event.kv()?.mod_revision()));
    let last = revisions.max();
    if reply.created && at.next == 0 {
        at.next = reply.revision + 1;
    }
    if !reply.fragment {
        at.next = at.next.max(last.map_or(0, |last| last + 1));
    }
    // A progress response confirms that all events up to its revision were sent.
    if last.is_none() && !reply.created && !reply.canceled {
        at.next = at.next.max(reply.revision + 1);
    }
}

/// The revision up to which every watcher has to get all events, once the faults are over.
#[derive(Clone, Debug)]
pub struct Goals {
    goal: tokio::sync::watch::Receiver<Option<i64>>,
    done: tokio::sync::mpsc::Sender<u64>,
}

impl Goals {
    /// Takes the channels to the last phase, which sends the goal and receives the clients that have reached it.
    pub fn new(
        goal: tokio::sync::watch::Receiver<Option<i64>>,
        done: tokio::sync::mpsc::Sender<u64>,
    ) -> Goals {
        Goals { goal, done }
    }

    /// Watches everything, from the position of a series or from the goal on, until it has seen the goal and one more
    /// revision. The last phase limits the time.
    async fn complete<S: ClientWorld>(mut self, client: &mut Client<S>, from: Option<Ending>) {
        let Ok(goal) = self.goal.wait_for(Option::is_some).await.map(|goal| *goal) else { return };
        let goal = goal.unwrap_or(0);
        let mut at = from.unwrap_or_else(|| Ending::new(client, goal));
        let mut watching = loop {
            if let Some(watching) = reach(client, &mut at, goal).await {
                break watching;
            }
            client.world.sleep(LOOK).await;
        };
        client.recorder.reached(at.series, goal);
        let _ = self.done.send(client.number).await;
        // The next write must wake this client, which sleeps until the stream rings.
        while at.next <= goal + 1 {
            if watching.is_drained {
                watching.rung.notified().await;
            }
            if let Some(ended) = watching.read(client, &mut at) {
                client.recorder.record_error(format!("a stream ended without a fault: {ended:?}"));
                break;
            }
        }
        let _ = self.done.send(client.number).await;
    }
}

/// Watches everything until it has seen a revision. None if the stream broke before.
async fn reach<S: ClientWorld>(
    client: &mut Client<S>,
    at: &mut Ending,
    goal: i64,
) -> Option<Watching> {
    let connection = client.connection().await?;
    let mut watching = Watching::open(client, &connection, &WatchOptions::default(), *at)?;
    loop {
        if watching.read(client, at).is_some() {
            return None;
        }
        if at.next > goal {
            return Some(watching);
        }
        watching.stream.request_progress();
        if watching.wait(client, &connection).await == Waited::Closed {
            return None;
        }
    }
}
