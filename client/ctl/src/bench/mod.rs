//! `bench`: generates load, and measures latency, throughput and the servers' resource usage.
//!
//! Each client sends a request, waits for the answer, and sends the next one. The clients share a number of
//! connections, which are spread over the endpoints. The latency is the time from sending a request to the end of its
//! answer. For servers on this machine, processor time and memory are measured as well. Any server of etcd's v3 API can
//! be measured.
//!
//! The load generator shares the machine with the servers, so it must be cheap: it has one thread, builds HTTP/2 frames
//! by hand, and reads answers without decoding them. Its own processor time is printed next to the servers'.
//!
//! | file | purpose |
//! |---|---|
//! | `plan` | flags of a run, checked |
//! | `keys` | choice of keys and values |
//! | `work` | choice of requests |
//! | `transport` | gRPC calls over h2, and the messages received on a stream |
//! | `throttle` | rate and end of a run |
//! | `client` | clients with one request in flight each |
//! | `keep_alive` | clients that renew leases, each on its own stream |
//! | `load` | the clients of a run together |
//! | `recorder` | latencies, errors, pauses |
//! | `process` | processor time and memory of a process |
//! | `report` | output |
//! | `check` | `check perf` and `check datascale`, which pass or fail a cluster under a fixed load |
//! | `ledger` | puts whose events are awaited |
//! | `watch` | benchmark of watches: delivery latency, and missing or repeated events |
//! | `kubernetes` | load of a Kubernetes cluster |

pub mod check;
mod client;
mod keep_alive;
mod keys;
mod kubernetes;
mod ledger;
mod load;
mod plan;
mod process;
mod recorder;
mod report;
mod throttle;
mod transport;
mod watch;
mod work;

use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::{ArgMatches, Command};
use tokio::task::LocalSet;

use crate::failure::{Failure, Result};
use crate::session::Session;
use load::Load;
use plan::{Kind, Plan};
use process::Meter;
use recorder::Recorder;
use report::Report;
use throttle::Throttle;
use transport::Channel;
use work::Work;

/// The command `bench` and its subcommands.
pub fn command() -> Command {
    plan::command().subcommand(kubernetes::command())
}

/// Runs a benchmark of this kind and prints its report.
pub async fn run(kind: &str, matches: &ArgMatches) -> Result {
    if kind == kubernetes::NAME {
        return kubernetes::run(matches).await;
    }
    let plan = Plan::read(kind, matches)?;
    let session = Session::open(matches).await?;
    let format = report::Format::of(&session.printer)?;
    let meter = Meter::of(&plan.pids).map_err(Failure::error)?;
    if plan.kind == Kind::Watch {
        return LocalSet::new().run_until(watch::run(&plan, &session, meter, format)).await;
    }
    let report = LocalSet::new().run_until(measure(&plan, &session, meter, format)).await?;
    format.print(&report.text(), &report.json())?;
    if report.succeeded() == 0 {
        return Err(Failure::error("no operation succeeded"));
    }
    Ok(())
}

/// Connects, fills the key space if requested, warms up, and measures.
async fn measure(
    plan: &Plan,
    session: &Session,
    mut meter: Meter,
    format: report::Format,
) -> Result<Report> {
    let channels = connect(plan.connections, session).await?;
    let timeout = session.client.config().request_timeout;
    if plan.fill {
        prepare(plan.filling(), "fill", plan, timeout, &channels, format).await?;
    }
    if plan.kind == Kind::KeepAlive {
        prepare(plan.granting(), "grant", plan, timeout, &channels, format).await?;
        prepare(plan.attaching(), "put", plan, timeout, &channels, format).await?;
    }
    let load = || Load { work: plan.work(), clients: plan.clients, timeout, channels: &channels };
    if !plan.warm_up.is_zero() {
        run_phase(load(), Throttle::lasting(plan.warm_up, plan.rate), "warm up", format).await;
    }
    meter.start().map_err(Failure::error)?;
    let started = Instant::now();
    let recorder = run_phase(load(), Throttle::of(plan), plan.kind.name(), format).await;
    let elapsed = started.elapsed();
    let usage = meter.stop();
    Ok(Report {
        plan: plan.clone(),
        endpoints: session.endpoints.clone(),
        elapsed,
        recorder,
        usage,
    })
}

/// Runs a fixed amount of work that must be complete before the measurement.
async fn prepare(
    (work, operations): (Work, u64),
    name: &'static str,
    plan: &Plan,
    timeout: Duration,
    channels: &[Rc<Channel>],
    format: report::Format,
) -> Result {
    let load = Load { work, clients: plan.clients, timeout, channels };
    let recorder = run_phase(load, Throttle::counting(operations), name, format).await;
    match recorder.any_error() {
        Some(error) => Err(Failure::error(format!("{name} before the run failed: {error}"))),
        None => Ok(()),
    }
}

async fn connect(connections: usize, session: &Session) -> Result<Vec<Rc<Channel>>> {
    let mut channels = Vec::new();
    for index in 0..connections {
        let channel = Channel::new(&session.client, &session.endpoints, index)
            .map_err(Failure::connection)?;
        channel.sender().await.map_err(Failure::connection)?;
        channels.push(Rc::new(channel));
    }
    Ok(channels)
}

/// Runs one phase to its end, with a progress bar on a terminal.
async fn run_phase(
    load: Load<'_>,
    throttle: Throttle,
    name: &'static str,
    format: report::Format,
) -> Recorder {
    let recorder = Rc::new(std::cell::RefCell::new(Recorder::new()));
    let throttle = Rc::new(throttle);
    let bar = report::progress(name, &throttle, format);
    let displayed = (bar.clone(), recorder.clone(), throttle.clone());
    let ticker = tokio::task::spawn_local(async move {
        let (bar, recorder, throttle) = displayed;
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            report::update(&bar, &recorder.borrow(), &throttle);
        }
    });
    load.run(throttle, recorder.clone()).await;
    ticker.abort();
    let _ = ticker.await;
    bar.finish_and_clear();
    Rc::into_inner(recorder).expect("every client has ended").into_inner()
}
