//! A measurement with one number of nodes, and the search for the largest number that the servers carry.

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
use super::plan::{NODES_MAX, Plan};
use super::registry::Registry;
use super::schedule::Schedule;
use crate::bench::process::{Meter, Usage};
use crate::bench::transport::Channel;
use crate::failure::{Failure, Result};

/// After this time without an event, the missing events count as missed.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Interval of checks for events that are still missing.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The search ends when the numbers that are carried and that are too many differ by this part of the first.
const PRECISION: u64 = 8;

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
        wait_for_events(&outcome).await;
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
async fn wait_for_events(outcome: &Rc<RefCell<Outcome>>) {
    let began = Instant::now();
    while outcome.borrow().missed() > 0 {
        let last = outcome.borrow().last_event_at().unwrap_or(began).max(began);
        if last.elapsed() > SILENCE_MAX {
            return;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Doubles the number of nodes as long as the servers carry them, and then halves the gap.
///
/// ```text
///  10,000 carried, 20,000 carried, 40,000 too many, 30,000 too many, 25,000 carried, 27,500 carried
/// ```
///
/// A single disturbance must not end the search, so a number is too many only if it fails twice in a row.
#[derive(Debug)]
pub struct Search {
    first: u64,
    /// The largest number that was carried; 0 if none was.
    carried: u64,
    /// The smallest number that was not.
    too_many: Option<u64>,
    /// True if the number to try next has failed once.
    has_failed: bool,
}

impl Search {
    /// Begins with this number of nodes, from 1 to [`NODES_MAX`].
    pub fn new(first: u64) -> Search {
        Search { first, carried: 0, too_many: None, has_failed: false }
    }

    /// The largest number that was carried; 0 if none was.
    pub fn carried(&self) -> u64 {
        self.carried
    }

    /// The smallest number that was too many, if any was.
    pub fn too_many(&self) -> Option<u64> {
        self.too_many
    }

    /// Returns the number to try next; `None` if the largest one is known well enough.
    pub fn next(&self) -> Option<u64> {
        match (self.carried, self.too_many) {
            (0, None) => Some(self.first),
            (carried, None) => (carried < NODES_MAX).then(|| (carried * 2).min(NODES_MAX)),
            (0, Some(too_many)) => (too_many > 1).then_some(too_many / 2),
            (carried, Some(too_many)) => {
                let gap = too_many - carried;
                (gap > 1 && gap > carried / PRECISION).then_some(carried + gap / 2)
            }
        }
    }

    /// Records a trial with the number to try next.
    pub fn tried(&mut self, is_carried: bool) {
        let Some(nodes) = self.next() else { return };
        if is_carried {
            self.carried = nodes;
        } else if self.has_failed {
            self.too_many = Some(nodes);
        }
        self.has_failed = !is_carried && !self.has_failed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches servers that carry `limit` nodes, and returns all numbers tried and the one found.
    fn search(first: u64, limit: u64) -> (Vec<u64>, u64) {
        let mut search = Search::new(first);
        let mut tried = Vec::new();
        while let Some(nodes) = search.next() {
            tried.push(nodes);
            search.tried(nodes <= limit);
            assert!(tried.len() < 100, "{tried:?}");
        }
        tried.dedup();
        (tried, search.carried())
    }

    #[test]
    fn numbers_are_doubled_and_then_gaps_halved() {
        let (tried, found) = search(10_000, 28_000);
        assert_eq!(tried, [10_000, 20_000, 40_000, 30_000, 25_000, 27_500]);
        assert_eq!(found, 27_500);
    }

    #[test]
    fn every_limit_is_found_from_above_and_below() {
        for limit in [0, 1, 2, 3, 7, 8, 9, 50, 1_000, 12_345, NODES_MAX] {
            for first in [1, 1_000, NODES_MAX] {
                let (_, found) = search(first, limit);
                assert!(
                    found <= limit && limit - found <= found / PRECISION + 1,
                    "{limit}: {found}"
                );
                assert_eq!(found == 0, limit == 0);
            }
        }
    }

    #[test]
    fn one_failure_is_tried_again() {
        let mut search = Search::new(100);
        search.tried(false);
        assert_eq!((search.next(), search.too_many()), (Some(100), None));
        search.tried(true);
        search.tried(false);
        search.tried(false);
        assert_eq!(
            (search.carried(), search.too_many(), search.next()),
            (100, Some(200), Some(150))
        );
    }
}
