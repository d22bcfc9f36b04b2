//! `bench kubernetes`: the writes and watches of a Kubernetes cluster, and the number of nodes that the servers carry.
//!
//! Each node renews its lease object every 10 s. For 50 nodes, a pod begins and another one ends each second; a pod is
//! written six times, a second apart. All changes are transactions that compare the object's revision, as an API server
//! sends them, and a watcher follows each of the two prefixes.
//!
//! ```text
//!  /registry/leases/kube-node-lease/node-7     renewed, renewed, ...
//!  /registry/pods/namespace-4/pod-4            created, bound, updated three times, deleted
//! ```
//!
//! A change is due at a time that does not depend on earlier answers, and all latencies count from there, those of the
//! events too. So slow servers cannot slow the load down, and hide in this way how long a user would have waited.
//!
//! | file | purpose |
//! |---|---|
//! | `plan` | flags, checked |
//! | `objects` | keys, values, transactions |
//! | `schedule` | times at which changes are due |
//! | `outcome` | latencies, and whether every p99 is below the limit |
//! | `cluster` | nodes and pods |
//! | `follower` | watchers |
//! | `registry` | objects in the store before and after a measurement |
//! | `trial` | a measurement with one number of nodes; choice of the number to try next |
//! | `report` | output |

mod cluster;
mod follower;
mod objects;
mod outcome;
mod plan;
mod registry;
mod report;
mod schedule;
mod trial;

use std::io::Write;
use std::rc::Rc;
use std::time::Instant;

use clap::ArgMatches;
use tokio::task::LocalSet;

use super::connect;
use super::process::Meter;
use super::report::Format;
use crate::failure::{Failure, Result};
use crate::output::terminal;
use crate::session::Session;
use objects::Objects;
use plan::Plan;
use registry::Registry;
use report::{Attempt, Report};
use trial::{Search, Trial, Trials};

pub use plan::{NAME, command};

/// Runs the benchmark and prints its report.
pub async fn run(matches: &ArgMatches) -> Result {
    let plan = Plan::read(matches)?;
    let session = Session::open(matches).await?;
    let format = Format::of(&session.printer)?;
    let meter = Meter::of(&plan.pids).map_err(Failure::error)?;
    LocalSet::new().run_until(measure(&plan, &session, meter, format)).await
}

/// Measures, and removes all objects again.
async fn measure(plan: &Plan, session: &Session, meter: Meter, format: Format) -> Result {
    let lease_bytes = plan.lease_bytes;
    let pod_bytes = plan.pod_bytes;
    let objects = Rc::new(Objects::new(&plan.prefix, lease_bytes, pod_bytes, plan.seed));
    let registry = Registry::open(&session.client, objects.clone(), lease_bytes).await?;
    let mut watch_channels = connect(2, session).await?.into_iter();
    let mut watch_channel = || watch_channels.next().expect("there are two connections");
    let mut trials = Trials {
        plan,
        objects,
        registry,
        channels: connect(plan.connections, session).await?,
        watch_channels: [watch_channel(), watch_channel()],
        meter,
        timeout: session.client.config().request_timeout,
    };
    let measured = match plan.search {
        Some(_) => find(&mut trials, session, format).await,
        None => measure_once(&mut trials, session, format).await,
    };
    let removed = trials.registry.remove().await;
    measured.and(removed)
}

async fn measure_once(trials: &mut Trials<'_>, session: &Session, format: Format) -> Result {
    let plan = trials.plan;
    let trial = trials.run(plan.nodes).await?;
    let report = Report { plan, endpoints: &session.endpoints, trial: &trial };
    format.print(&report.text(), &report.json(None))?;
    if trial.outcome.changes().succeeded() == 0 {
        return Err(Failure::error("no transaction succeeded"));
    }
    Ok(())
}

/// Searches for the largest number of nodes, and reports the trial with that number.
async fn find(trials: &mut Trials<'_>, session: &Session, format: Format) -> Result {
    let plan = trials.plan;
    let started = Instant::now();
    let time_max = plan.search.unwrap_or_default();
    let mut search = Search::new(plan.nodes);
    let mut attempts = Vec::new();
    let mut best: Option<Trial> = None;
    while let Some(nodes) = search.next() {
        let ends_in_time = started.elapsed() + plan.warm_up + plan.duration <= time_max;
        if !attempts.is_empty() && !ends_in_time {
            break;
        }
        let trial = trials.run(nodes).await?;
        let attempt = Attempt::of(&trial);
        if format == Format::Text {
            terminal::standard().write_all(attempt.text().as_bytes())?;
        }
        search.tried(attempt.is_carried);
        if attempt.is_carried || best.as_ref().is_none_or(|best| !best.outcome.is_carried()) {
            best = Some(trial);
        }
        attempts.push(attempt);
        trials.registry.tidy().await?;
    }
    let trial = best.expect("one trial is always run");
    let report = Report { plan, endpoints: &session.endpoints, trial: &trial };
    format.print(&report.text(), &report.json(Some((&search, &attempts))))?;
    if search.carried() == 0 {
        return Err(Failure::error("the servers carried none of these numbers of nodes"));
    }
    Ok(())
}
