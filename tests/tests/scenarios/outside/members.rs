//! Observes the members from outside: the hash of their state, whether their revision goes back, and whether each of
//! them serves again after the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kvorum_checkers::cluster::{self, Observation, Sighting};
use kvorum_checkers::history::Input;
use kvorum_checkers::report::Found;
use kvorum_tests::WAIT_MAX;
use tokio::time::{Instant, sleep, timeout};

use crate::outside::client::{Client, Shared};
use crate::outside::keys::{get, put};

/// The pause between two observations of a member.
const REST: Duration = Duration::from_millis(40);

/// The timeout of an observation, for paused members.
const PATIENCE: Duration = Duration::from_secs(1);

/// Members are hashed at revisions that are multiples of this, so that independent observers compare them at the same
/// revisions.
const EVERY: i64 = 16;

/// The observations of all members.
pub struct Observed {
    shared: Arc<Shared>,
    seen: Mutex<Seen>,
}

struct Seen {
    sightings: Vec<Sighting>,
    /// The number of restarts of each member.
    starts: Vec<u64>,
}

impl Observed {
    pub fn new(shared: &Arc<Shared>) -> Observed {
        let seen = Seen { sightings: Vec::new(), starts: vec![0; shared.endpoints.len()] };
        Observed { shared: shared.clone(), seen: Mutex::new(seen) }
    }

    /// Observes one member until the load is over.
    pub async fn follow(self: Arc<Observed>, member: usize) {
        let mut newest = 0;
        while !self.shared.is_over() {
            newest = self.look(member, newest / EVERY * EVERY).await.unwrap_or(0);
            sleep(REST).await;
        }
    }

    /// Records a member's hash at a revision, or at the newest one for 0. Returns the newest revision.
    async fn look(&self, member: usize, revision: i64) -> Option<i64> {
        let starts = self.lock().starts[member];
        let asked = timeout(PATIENCE, self.shared.endpoints[member].hash_kv(revision));
        let found = asked.await.ok()?.ok()?;
        let newest = found.header?.revision;
        let mut seen = self.lock();
        // The response may come from the previous process, which says nothing about the current one.
        if seen.starts[member] == starts {
            let (revision, compact_revision) = (found.hash_revision, found.compact_revision);
            let hashed =
                Observation::Hashed { revision, compact_revision, hash: found.hash.into() };
            self.add(&mut seen, member, Observation::Holds { revision: newest });
            self.add(&mut seen, member, hashed);
        }
        Some(newest)
    }

    /// Records that a member is about to be restarted. To be called after its end and before its next start.
    pub fn starts(&self, member: usize) {
        let mut seen = self.lock();
        seen.starts[member] += 1;
        self.add(&mut seen, member, Observation::Started);
    }

    /// Waits until each member has served a client after the last fault, or until the deadline.
    pub async fn wait_for_service(&self, client: &mut Client) {
        self.add(&mut self.lock(), 0, Observation::FaultsOver);
        let deadline = Instant::now() + WAIT_MAX;
        let (mut waiting, mut first) = (Vec::from_iter(0..self.shared.endpoints.len()), None);
        while !waiting.is_empty() && Instant::now() < deadline {
            let mut unresponsive = Vec::new();
            for member in waiting {
                if serves(client, member).await {
                    self.add(&mut self.lock(), member, Observation::Served);
                    first.get_or_insert(client.seen);
                } else {
                    unresponsive.push(member);
                }
            }
            waiting = unresponsive;
        }
        // Every member that has served has reached the revision of the first one, so all are compared there.
        for member in 0..self.shared.endpoints.len() {
            self.look(member, first.unwrap_or(0)).await;
        }
    }

    /// The number of revisions at which members were compared, and the broken rules.
    pub fn check(&self) -> (usize, Vec<Found>) {
        let sightings = std::mem::take(&mut self.lock().sightings);
        let mut hashed: BTreeMap<_, BTreeSet<u64>> = BTreeMap::new();
        for seen in &sightings {
            if let Observation::Hashed { revision, compact_revision, .. } = seen.what {
                hashed.entry((revision, compact_revision)).or_default().insert(seen.member);
            }
        }
        let compared = hashed.values().filter(|members| members.len() > 1).count();
        let recovery_max = u64::try_from(WAIT_MAX.as_nanos()).unwrap_or(u64::MAX);
        let faults = cluster::check(&sightings, &cluster::Rules { recovery_max });
        (compared, faults.iter().map(|fault| Found::by("members", fault)).collect())
    }

    fn add(&self, seen: &mut Seen, member: usize, what: Observation) {
        seen.sightings.push(Sighting { at: self.shared.moment(), member: member as u64, what });
    }

    fn lock(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("nobody panics with it")
    }
}

/// True if a member carries out a write and a linearizable read.
async fn serves(client: &mut Client, member: usize) -> bool {
    let write = Input::Put(put("served", &client.value()));
    client.ask_at(member, write).await.is_some()
        && client.ask_at(member, Input::Range(get("served"))).await.is_some()
}
