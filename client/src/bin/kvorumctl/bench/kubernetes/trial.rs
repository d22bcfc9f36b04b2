//! A measurement with one number of nodes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::follower::Follower;
use super::objects::Objects;
use super::outcome::{LEASE_EVENT, Outcome, POD_EVENT};
use super::plan::Plan;
use super::registry::Registry;
use super::schedule::Schedule;
use crate::bench::process::{Meter, Usage};
use crate::bench::transport::Channel;
use crate::failure::{Failure, Result};

/// After this time without an event, the missing events count as missed.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Interval of checks for events that are still missing.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The results of a measurement.
pub struct Trial {
    pub nodes: u64,
    /// Time from the start of the measurement to the last answer.
    pub elapsed: Duration,
    pub outcome: Outcome,
    pub usage: Usage,
}

/// Runs measurements, one after the other, on the same connections.
pub struct Trials<'a> {
    pub plan: &'a Plan,
    pub objects: Rc<Objects>,
    pub registry: Registry,
    /// Connections for transactions.
    pub channels: Vec<Rc<Channel>>,
    /// Connections of the two watchers.
    pub watch_channels: [Rc<Channel>; 2],
    pub meter: Meter,
    /// Timeout of one transaction.
    pub timeout: Duration,
}

impl Trials<'_> {
    /// Measures the load of so many nodes. In a search, the load ends as soon as the servers have failed.
    pub async fn run(&mut self, nodes: u64) -> Result<Trial> {
        let count = usize::try_from(nodes).expect("the plan limits the nodes");
        self.registry.create_leases(count).await?;
        let warm_up = self.plan.warm_up;
        let duration = self.plan.duration;
        let start = || Schedule::new(nodes, warm_up, duration);
        let outcome = Rc::new(RefCell::new(Outcome::new(start(), self.plan.p99_max)));
        let mut followers = self.watch(&outcome).await?;
        // Opening the watchers took some time, and the load begins only now.
        let schedule = start();
        *outcome.borrow_mut() = Outcome::new(schedule, self.plan.p99_max);

        let cluster = Rc::new(Cluster {
            channels: self.channels.clone(),
            next_channel: Cell::new(0),
            timeout: self.timeout,
            objects: self.objects.clone(),
            schedule,
            outcome: outcome.clone(),
            leases: self.registry.leases(),
            first_pod: self.registry.next_pod(),
            stops_early: self.plan.search.is_some(),
        });
        let (pods, started) = tokio::join!(cluster.run(), async {
            sleep(schedule.measured_from().saturating_duration_since(Instant::now())).await;
            self.meter.start()
        });
        started.map_err(Failure::error)?;
        let elapsed = schedule.measured_from().elapsed();
        self.registry.add_pods(pods);
        wait_until_told(&outcome).await;
        let usage = self.meter.stop();
        followers.shutdown().await;
        let outcome = Rc::into_inner(outcome).expect("nobody writes or watches any more");
        Ok(Trial { nodes, elapsed, outcome: outcome.into_inner(), usage })
    }

    /// Starts the watchers, and waits until they watch.
    async fn watch(&self, outcome: &Rc<RefCell<Outcome>>) -> Result<JoinSet<()>> {
        let mut followers = JoinSet::new();
        let watching = Rc::new(Semaphore::new(0));
        let revision = self.registry.revision();
        let prefixes =
            [(self.objects.lease_prefix(), LEASE_EVENT), (self.objects.pod_prefix(), POD_EVENT)];
        for ((prefix, name), channel) in prefixes.into_iter().zip(&self.watch_channels) {
            let objects = self.objects.clone();
            let outcome = outcome.clone();
            let follower = Follower::new(channel.clone(), prefix, name, objects, outcome, revision);
            followers.spawn_local(follower.run(watching.clone()));
        }
        if timeout(self.timeout, watching.acquire_many(2)).await.is_err() {
            let outcome = outcome.borrow();
            let error = outcome.events().any_error().unwrap_or("the server does not answer");
            return Err(Failure::connection(format!("cannot watch: {error}")));
        }
        Ok(followers)
    }
}

/// Waits until the events of all answered changes have arrived, or until no more arrive.
async fn wait_until_told(outcome: &Rc<RefCell<Outcome>>) {
    let began = Instant::now();
    while outcome.borrow().missed() > 0 {
        let last = outcome.borrow().last_told().unwrap_or(began).max(began);
        if last.elapsed() > SILENCE_MAX {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}
