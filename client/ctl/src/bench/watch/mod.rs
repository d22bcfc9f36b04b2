//! `bench watch`: one process writes keys and watches them.
//!
//! Each value contains the number of its put, and the time of each put is kept. So each event yields the latency from
//! the sending of the put to its delivery to this watcher. At the end every watcher must have received every put that
//! was answered, once, and in the order of revisions. Deviations are counted.
//!
//! | file | purpose |
//! |---|---|
//! | `watcher` | events received by each watcher, and their faults |
//! | `stream` | gRPC streams with many watchers each |
//! | `stats` | output |

mod stats;
mod stream;
mod watcher;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::keys::Values;
use super::ledger::Ledger;
use super::load::Load;
use super::plan::Plan;
use super::process::Meter;
use super::report::Format;
use super::throttle::Throttle;
use super::work::Work;
use super::{connect, prepare, run_phase};
use crate::failure::{Failure, Result};
use crate::session::Session;
use stats::Stats;
use stream::Stream;
use watcher::EventCounts;

/// After this time without an event for any watcher, the missing events count as missed.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Interval of checks for events that are still missing.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Runs the benchmark and prints its report.
pub async fn run(plan: &Plan, session: &Session, meter: Meter, format: Format) -> Result {
    let stats = measure(plan, session, meter, format).await?;
    format.print(&stats.text(), &stats.json())?;
    if stats.puts.succeeded() == 0 {
        return Err(Failure::error("no put succeeded"));
    }
    if !stats.is_faultless() {
        return Err(Failure::error("some watchers did not get every event once and in order"));
    }
    Ok(())
}

/// Connects, starts the watchers, warms up, and measures.
async fn measure(
    plan: &Plan,
    session: &Session,
    mut meter: Meter,
    format: Format,
) -> Result<Stats> {
    let timeout = session.client.config().request_timeout;
    let channels = connect(plan.connections, session).await?;
    if plan.fill {
        prepare(plan.filling(), "fill", plan, timeout, &channels, format).await?;
    }
    let resident_bytes_before = meter.stop().server_resident_bytes();
    let ledger: Rc<RefCell<Ledger>> = Rc::default();
    let event_counts = Rc::new(RefCell::new(EventCounts::new(plan.watch.watchers, ledger.clone())));
    let began = Instant::now();
    let mut streams = open(plan, session, &event_counts).await?;
    let opened_in = began.elapsed();
    let load = || {
        let values = Values::new(plan.value_bytes, plan.seed);
        let work = Work::watched(plan.keys.clone(), values, plan.seed, ledger.clone());
        Load { work, clients: plan.clients, timeout, channels: &channels }
    };
    if !plan.warm_up.is_zero() {
        run_phase(load(), Throttle::lasting(plan.warm_up, plan.rate), "warm up", format).await;
        wait_for_events(plan, &event_counts).await;
    }
    event_counts.borrow_mut().begin();
    meter.start().map_err(Failure::error)?;
    let started = Instant::now();
    let puts = run_phase(load(), Throttle::of(plan), plan.kind.name(), format).await;
    let put_for = started.elapsed();
    wait_for_events(plan, &event_counts).await;
    let usage = meter.stop();
    streams.shutdown().await;
    let event_counts = event_counts.borrow();
    Ok(Stats {
        plan: plan.clone(),
        endpoints: session.endpoints.clone(),
        opened_in,
        put_for,
        received_for: event_counts
            .last_event_at()
            .map_or(put_for, |last| last.duration_since(started)),
        faults: event_counts.faults(plan.watch.puts_are_watched),
        puts,
        deliveries: event_counts.deliveries().clone(),
        usage,
        resident_bytes_before,
    })
}

/// Opens every stream, and waits until all watchers are created.
async fn open(
    plan: &Plan,
    session: &Session,
    event_counts: &Rc<RefCell<EventCounts>>,
) -> Result<JoinSet<()>> {
    let mut streams = JoinSet::new();
    if plan.watch.watchers + plan.watch.idle_watchers == 0 {
        return Ok(streams);
    }
    let channels = connect(plan.watch.connections, session).await?;
    let served = Rc::new(tokio::sync::Semaphore::new(0));
    for number in 0..plan.watch.streams {
        let channel = channels[number % channels.len()].clone();
        let stream = Stream::new(&plan.watch, number, channel, event_counts.clone());
        streams.spawn_local(stream.run(served.clone()));
    }
    let count = u32::try_from(plan.watch.streams).unwrap_or(u32::MAX);
    let limit = session.client.config().request_timeout + SILENCE_MAX * 12;
    match tokio::time::timeout(limit, served.acquire_many(count)).await {
        Ok(_) => Ok(streams),
        Err(_) => {
            let event_counts = event_counts.borrow();
            let error =
                event_counts.deliveries().any_error().unwrap_or("the server does not answer");
            Err(Failure::connection(format!("cannot watch: {error}")))
        }
    }
}

/// Waits until every watcher has received every put that was answered, or until no more events arrive.
async fn wait_for_events(plan: &Plan, event_counts: &Rc<RefCell<EventCounts>>) {
    let began = Instant::now();
    while plan.watch.puts_are_watched && !event_counts.borrow().has_received_all() {
        let last = event_counts.borrow().last_event_at().unwrap_or(began).max(began);
        if last.elapsed() > SILENCE_MAX {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}
