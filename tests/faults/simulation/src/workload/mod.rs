//! The clients of a simulation, and how their history is recorded.
//!
//! ```text
//! world --door--> client --asks--> member        one task a client, all of them tasks of the world
//!                   |
//!                   +--> recorder --> history --> checkers
//! ```
//!
//! | kind | file | requests |
//! |---|---|---|
//! | mixed | `kv` | writes of a few contended keys; reads now, in the past, and from a member's own state |
//! | nested | `nested` | nested transactions, some of which must have no effect |
//! | leases | `leases` | keys on leases that are kept alive, left to expire or revoked; keys that move between leases |
//! | watches | `watches` | watchers that resume at other members, some of them slow; at each member one that sees all |
//! | locks | `locks` | queues of keys on leases, and writes that a fence protects |
//! | Kubernetes | `kubernetes` | conditional writes, paged lists at one revision, watches from there on |
//! | readers | `readers` | reads of one member in quick succession, from the first moment after its start |
//!
//! In a seed with quotas or users, an `administrator` changes these meanwhile.
//!
//! Every choice is the world's ([`ClientWorld::random`]), so that a seed gives the same clients again.

pub mod administrator;
pub mod client;
pub mod connection;
mod conversion;
pub mod kubernetes;
pub mod kv;
pub mod last;
pub mod leases;
pub mod locks;
pub mod nested;
pub mod readers;
pub mod record;
pub mod watches;
pub mod words;

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{mpsc, watch};

use self::client::Client;
use self::connection::ClientWorld;
use self::last::Last;
use self::record::Recorder;
use self::watches::Goals;
use crate::machine_id::MachineId;

/// The first number for clients at members that are added later.
const LATE_CLIENTS_START: u64 = 1_000;

/// The interval of checks for new members.
const LOOK: Duration = Duration::from_millis(200);

/// The number of clients of each kind.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Mix {
    /// Mixed reads and writes.
    pub kv: u64,
    /// Nested transactions.
    pub nested: u64,
    /// Leases.
    pub leases: u64,
    /// Watches.
    pub watches: u64,
    /// Locks.
    pub locks: u64,
    /// Writers like the API server of Kubernetes.
    pub kubernetes_writers: u64,
    /// Clients that list and watch like the API server of Kubernetes.
    pub kubernetes_watchers: u64,
    /// Readers of one member in quick succession.
    pub readers: u64,
}

impl Mix {
    /// Draws the numbers; `random` returns a number below its argument. Every kind is left out now and then, so that
    /// the others have the members for themselves. Some clients always write, because without writes there is nothing
    /// to see.
    pub fn draw(mut random: impl FnMut(u64) -> u64) -> Mix {
        let mut up_to = |most: u64| {
            if random(4) == 0 { 0 } else { 1 + random(most) }
        };
        Mix {
            kv: up_to(4).max(1),
            nested: up_to(2),
            leases: up_to(5),
            watches: up_to(4),
            locks: up_to(3),
            kubernetes_writers: up_to(3),
            kubernetes_watchers: up_to(2),
            readers: up_to(2),
        }
    }

    /// The numbers in the order of the fields.
    pub fn counts(self) -> [u64; 8] {
        [
            self.kv,
            self.nested,
            self.leases,
            self.watches,
            self.locks,
            self.kubernetes_writers,
            self.kubernetes_watchers,
            self.readers,
        ]
    }

    /// The inverse of [`Mix::counts`].
    pub fn of_counts(counts: [u64; 8]) -> Mix {
        let [kv, nested, leases, watches, locks, kubernetes_writers, kubernetes_watchers, readers] =
            counts;
        Mix { kv, nested, leases, watches, locks, kubernetes_writers, kubernetes_watchers, readers }
    }
}

/// Starts all clients. They stop by themselves when the world is over; [`Last`] then gives the watchers their goals.
pub fn start<S: ClientWorld>(world: &S, mix: Mix, recorder: &Recorder) -> Last {
    let (goal, goal_rx) = watch::channel(None);
    let (done_tx, done) = mpsc::channel(64);
    let goals = Goals::new(goal_rx, done_tx);
    let (busy, idle) = mpsc::channel(1);
    let mut clients = Clients { world, recorder, busy: Some(busy), count: 0 };
    clients.start(mix.kv, kv::run);
    clients.start(mix.nested, nested::run);
    clients.start(mix.leases, leases::run);
    clients.start(mix.locks, locks::run);
    clients.start(mix.kubernetes_writers, kubernetes::write);
    clients.start(mix.kubernetes_watchers, kubernetes::list_and_watch);
    clients.start(mix.readers, readers::run);
    // Clients that only watch stay active in the last phase.
    clients.busy = None;
    clients.start(mix.watches, |client| watches::run(client, goals.clone()));
    let members = world.machines();
    for member in &members {
        clients.start(1, |client| watches::observe(client, *member, goals.clone()));
    }
    let watchers = Arc::new(AtomicU64::new(mix.watches + members.len() as u64));
    let last = Last::new(idle, (goal, done), (watchers.clone(), clients.count));
    let (world, recorder) = (world.clone(), recorder.clone());
    let known = members.into_iter().collect();
    let observing = observe_joining_members(world.clone(), recorder, goals, (known, watchers));
    world.spawn(observing.boxed());
    last
}

/// Starts a client at each member that is added later, which watches everything there.
async fn observe_joining_members<S: ClientWorld>(
    world: S,
    recorder: Recorder,
    goals: Goals,
    (mut known, watchers): (BTreeSet<MachineId>, Arc<AtomicU64>),
) {
    while !world.is_over() {
        for member in world.machines() {
            if !known.insert(member) {
                continue;
            }
            watchers.fetch_add(1, Ordering::Relaxed);
            let client =
                Client::new(world.clone(), LATE_CLIENTS_START + member.0, recorder.clone());
            world.spawn(watches::observe(client, member, goals.clone()).boxed());
        }
        world.sleep(LOOK).await;
    }
}

/// Starts clients and numbers them.
struct Clients<'a, S> {
    world: &'a S,
    recorder: &'a Recorder,
    /// Held by every client that sends requests, until it stops.
    busy: Option<mpsc::Sender<()>>,
    count: u64,
}

impl<S: ClientWorld> Clients<'_, S> {
    fn start<F>(&mut self, count: u64, run: impl Fn(Client<S>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        for _ in 0..count {
            let client = Client::new(self.world.clone(), self.count, self.recorder.clone());
            self.count += 1;
            let (running, busy) = (run(client), self.busy.clone());
            let task = async move {
                running.await;
                drop(busy);
            };
            self.world.spawn(task.boxed());
        }
    }
}
