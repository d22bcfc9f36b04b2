//! The nodes and pods of the cluster, which change their objects when that is due.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::objects::{Answer, Change, Objects, transaction};
use super::outcome::Outcome;
use super::schedule::Schedule;
use crate::bench::transport::Channel;
use crate::bench::work::{Call, Method};

/// Number of attempts to send a change if each time the object has another revision than the one compared.
const ATTEMPTS_MAX: usize = 5;

/// The least number of nodes or pods that may change their objects at a time.
const CAPACITY_MIN: usize = 100;

/// The error of a pod's changes after one that failed.
const POD_FAILED: &str = "not sent, because an earlier change of the pod failed";

/// Everything that the nodes and pods of a measurement share.
pub struct Cluster {
    /// Connections, used in turn.
    pub channels: Vec<Rc<Channel>>,
    pub next_channel: Cell<usize>,
    /// Timeout of one transaction.
    pub timeout: Duration,
    pub objects: Rc<Objects>,
    pub schedule: Schedule,
    pub outcome: Rc<RefCell<Outcome>>,
    /// The mod revision of each node's lease, as far as the node knows.
    pub leases: Rc<RefCell<Vec<i64>>>,
    /// The number of the first pod. No two pods of a run have the same.
    pub first_pod: u64,
    /// True if the load ends as soon as some p99 cannot be below the limit any more.
    pub stops_early: bool,
}

impl Cluster {
    /// Runs the load to its end, and waits for the answers. Returns the number of pods begun.
    pub async fn run(self: Rc<Self>) -> u64 {
        tokio::join!(self.clone().run_nodes(), self.clone().run_pods()).1
    }

    async fn run_nodes(self: Rc<Self>) {
        let mut crowd = Crowd::new(self.schedule.nodes);
        let mut begun = 0;
        while let Some(due) = self.schedule.renewal(begun) {
            let permit = crowd.enter().await;
            if !self.wait_until(due).await {
                break;
            }
            let cluster = self.clone();
            let node = begun % self.schedule.nodes;
            crowd.members.spawn_local(async move {
                cluster.renew(node, due).await;
                drop(permit);
            });
            begun += 1;
        }
        crowd.leave().await;
    }

    async fn run_pods(self: Rc<Self>) -> u64 {
        let mut crowd = Crowd::new(self.schedule.nodes);
        let mut begun = 0;
        while let Some(due) = self.schedule.pod(begun, 0) {
            let permit = crowd.enter().await;
            if !self.wait_until(due).await {
                break;
            }
            let cluster = self.clone();
            let number = begun;
            crowd.members.spawn_local(async move {
                cluster.live(number).await;
                drop(permit);
            });
            begun += 1;
        }
        crowd.leave().await;
        begun
    }

    /// Renews a node's lease.
    async fn renew(&self, node: u64, due: Instant) {
        let index = usize::try_from(node).expect("the nodes are in a Vec");
        let revision = self.leases.borrow()[index];
        let key = self.objects.lease_key(node);
        if let Some(revision) = self.change(Change::RenewLease, &key, due, revision).await {
            self.leases.borrow_mut()[index] = revision;
        }
    }

    /// Takes a pod through its life, up to the end of the load.
    async fn live(&self, number: u64) {
        let key = self.objects.pod_key(self.first_pod + number);
        let mut revision = Some(0);
        for (step, change) in (0..).zip(Change::POD_LIFE) {
            let Some(due) = self.schedule.pod(number, step) else { return };
            let Some(known) = revision else {
                self.outcome.borrow_mut().failed(change, due, POD_FAILED.into());
                continue;
            };
            if !self.wait_until(due).await {
                return;
            }
            revision = self.change(change, &key, due, known).await;
        }
    }

    /// Waits until a change is due. Returns false if it must not be sent any more.
    async fn wait_until(&self, due: Instant) -> bool {
        let wait = due.saturating_duration_since(Instant::now());
        if !wait.is_zero() {
            sleep(wait).await;
        }
        let is_over = Instant::now() > self.schedule.end() + self.timeout;
        let mut outcome = self.outcome.borrow_mut();
        if is_over || (self.stops_early && outcome.is_lost()) {
            outcome.abort();
            return false;
        }
        true
    }

    /// Changes an object, and returns its new revision; `None` if that failed.
    async fn change(
        &self,
        change: Change,
        key: &Bytes,
        due: Instant,
        revision: i64,
    ) -> Option<i64> {
        let value = self.objects.value(change, due);
        let mut known = revision;
        for _ in 0..ATTEMPTS_MAX {
            let request = transaction(change, key, value.clone(), known);
            let answer = self.send(Call::new(Method::Txn, &request)).await;
            let now = Instant::now();
            let mut outcome = self.outcome.borrow_mut();
            match answer {
                Ok(Answer::Changed(revision)) => {
                    outcome.changed(change, due, now);
                    return Some(revision);
                }
                Ok(Answer::Conflict(found)) => {
                    outcome.conflict();
                    known = found;
                }
                Err(error) => {
                    outcome.failed(change, due, error);
                    return None;
                }
            }
        }
        let error = format!("the object had another revision {ATTEMPTS_MAX} times");
        self.outcome.borrow_mut().failed(change, due, error);
        None
    }

    async fn send(&self, call: Call) -> Result<Answer, String> {
        let number = self.next_channel.get();
        self.next_channel.set((number + 1) % self.channels.len());
        let channel = &self.channels[number];
        let mut sender = channel.sender().await?;
        match timeout(self.timeout, channel.ask(&mut sender, call)).await {
            Ok(Ok(message)) => Answer::decode(message).map_err(|error| error.to_string()),
            Ok(Err(error)) => Err(channel.failed(&sender, &error).await),
            Err(_) => Err("context deadline exceeded".into()),
        }
    }
}

/// Nodes or pods that are changing their objects, up to a limit.
struct Crowd {
    members: JoinSet<()>,
    space: Arc<Semaphore>,
}

impl Crowd {
    /// Has space for twice as many as there are at a time while every answer comes within a second.
    fn new(nodes: u64) -> Crowd {
        let space = usize::try_from(nodes / 5).unwrap_or(usize::MAX).saturating_add(CAPACITY_MIN);
        Crowd { members: JoinSet::new(), space: Arc::new(Semaphore::new(space)) }
    }

    /// Waits until there is space for another one.
    async fn enter(&mut self) -> OwnedSemaphorePermit {
        while let Some(left) = self.members.try_join_next() {
            left.expect("no node or pod panics");
        }
        self.space.clone().acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Waits until all have left.
    async fn leave(mut self) {
        while let Some(left) = self.members.join_next().await {
            left.expect("no node or pod panics");
        }
    }
}
