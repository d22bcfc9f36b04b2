//! A load of writes and reads whose answers show whether an acknowledged write was lost.
//!
//! Each client writes its own registers, and reads those of all clients. It writes consecutive values to a register,
//! each value once. After a write with an unknown outcome, it leaves the register and continues with a new one. So
//! every register must hold its last acknowledged value, or the single value whose outcome is unknown.
//! | checked | how |
//! |---|---|
//! | no acknowledged write is lost | the register at the end, and every revision that was ever acknowledged |
//! | reads are linearizable | a value read is at least the last one acknowledged before the read began |
//! | no revision goes back | every answer's revision is at least that of any answer before the request began |
//! | a revision is given once | acknowledged revisions are all different |

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kvorum_proto::api::etcdserverpb::RangeRequest;
use kvorum_random::Random;
use kvorum_testkit::eventually;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::endpoint::Endpoint;

/// Size of every value in bytes, as in the benchmarks.
const VALUE_BYTES: usize = 256;

/// Pause of a client after an error, before it asks the next member.
const ERROR_PAUSE: Duration = Duration::from_millis(20);

/// Number of parallel checks of the history: few enough that servers do not refuse them as too many requests.
const CHECKS_AT_ONCE: usize = 64;

/// A load that runs until [`Registers::finish`].
pub struct Registers {
    shared: Arc<Shared>,
    clients: JoinSet<Vec<Register>>,
}

/// Counts of a load's requests.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Reads that were answered.
    pub reads: u64,
    /// Requests that were certainly not executed.
    pub refused: u64,
}

struct Shared {
    /// The members that get the requests. A test may change them while the load runs.
    endpoints: RwLock<Vec<Endpoint>>,
    /// For each client, the last acknowledged value of its current register; the upper half has the number of the
    /// register.
    current: Vec<AtomicU64>,
    revision_floor: AtomicI64,
    acknowledged: AtomicU64,
    reads: AtomicU64,
    refused: AtomicU64,
    is_over: AtomicBool,
}

/// A register that its client no longer writes.
struct Register {
    key: String,
    /// The revision of each acknowledged value; that of value `n` is at index `n - 1`.
    revisions: Vec<i64>,
    /// True if the last write has an unknown outcome.
    has_unknown: bool,
}

impl Registers {
    /// Starts `client_count` clients, which ask the members in turn. `prefix` separates the keys of several loads.
    /// `seed` determines the random choices of the clients.
    pub fn start(
        endpoints: Vec<Endpoint>,
        client_count: usize,
        prefix: &str,
        seed: u64,
    ) -> Registers {
        let shared = Arc::new(Shared {
            endpoints: RwLock::new(endpoints),
            current: (0..client_count).map(|_| AtomicU64::new(0)).collect(),
            revision_floor: AtomicI64::new(0),
            acknowledged: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
        });
        let mut clients = JoinSet::new();
        for client in 0..client_count {
            // Each client has its own generator, since the seed does not determine the order in which clients run.
            let random = Random::new(seed.wrapping_add(client as u64));
            clients.spawn(run_client(shared.clone(), client, prefix.to_owned(), random));
        }
        Registers { shared, clients }
    }

    /// Sends all further requests to these members, and checks these members at the end.
    pub fn ask(&self, endpoints: Vec<Endpoint>) {
        *self.shared.endpoints.write().expect("nobody panics with it") = endpoints;
    }

    /// Number of writes acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until `writes` more writes have been acknowledged, which shows that the cluster works.
    pub async fn wait_for_progress(&self, writes: u64) {
        let expected = self.acknowledged() + writes;
        eventually("acknowledged writes", async || {
            let found = self.acknowledged();
            if found >= expected { Ok(()) } else { Err(found) }
        })
        .await;
    }

    /// Ends the load, and checks the registers on each member. All members must be running.
    pub async fn finish(mut self) -> Report {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let mut registers = Vec::new();
        while let Some(client) = self.clients.join_next().await {
            match client {
                Ok(written) => registers.extend(written),
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }
        }
        assert_revisions_differ(&registers);
        let endpoints = self.shared.endpoints();
        for endpoint in &endpoints {
            for register in &registers {
                check_last(endpoint, register).await;
            }
        }
        check_history(&endpoints, &registers).await;
        Report {
            acknowledged: self.acknowledged(),
            unknown: registers.iter().filter(|register| register.has_unknown).count() as u64,
            reads: self.shared.reads.load(Ordering::Relaxed),
            refused: self.shared.refused.load(Ordering::Relaxed),
        }
    }
}

impl Shared {
    fn endpoints(&self) -> Vec<Endpoint> {
        self.endpoints.read().expect("nobody panics with it").clone()
    }

    /// Returns the member for the given turn, round-robin.
    fn endpoint(&self, turn: usize) -> Endpoint {
        let endpoints = self.endpoints.read().expect("nobody panics with it");
        endpoints[turn % endpoints.len()].clone()
    }
}

async fn run_client(
    shared: Arc<Shared>,
    client: usize,
    prefix: String,
    mut random: Random,
) -> Vec<Register> {
    let mut done = Vec::new();
    let mut turn = client;
    while !shared.is_over.load(Ordering::Relaxed) {
        let number = done.len() as u64;
        shared.current[client].store(number << 32, Ordering::SeqCst);
        let key = key_of(&prefix, client, number);
        let mut register = Register { key, revisions: Vec::new(), has_unknown: false };
        while !shared.is_over.load(Ordering::Relaxed) && !register.has_unknown {
            let member = shared.endpoint(turn);
            let other = random.in_range(0..shared.current.len());
            let went_well = write(&shared, &member, client, &mut register).await
                && read(&shared, &member, other, &prefix).await;
            if !went_well {
                turn += 1;
                tokio::time::sleep(ERROR_PAUSE).await;
            }
        }
        done.push(register);
    }
    done
}

fn key_of(prefix: &str, client: usize, register: u64) -> String {
    format!("{prefix}/{client:03}/{register:06}")
}

fn value_of(number: u64) -> String {
    format!("{number:0width$}", width = VALUE_BYTES)
}

/// Writes the next value to the register. Returns true if the write was acknowledged.
async fn write(shared: &Shared, member: &Endpoint, client: usize, register: &mut Register) -> bool {
    let floor = shared.revision_floor.load(Ordering::SeqCst);
    let number = register.revisions.len() as u64 + 1;
    match member.put(&register.key, value_of(number)).await {
        Ok(response) => {
            let revision = response.header.map_or(0, |header| header.revision);
            assert!(
                revision > floor,
                "{} = {number}: revision {revision} after {floor} had been seen",
                register.key
            );
            shared.revision_floor.fetch_max(revision, Ordering::SeqCst);
            shared.current[client].fetch_add(1, Ordering::SeqCst);
            shared.acknowledged.fetch_add(1, Ordering::Relaxed);
            register.revisions.push(revision);
            true
        }
        Err(status) if was_not_carried_out(&status) => {
            shared.refused.fetch_add(1, Ordering::Relaxed);
            false
        }
        Err(status) => {
            assert_tolerable(&status);
            register.has_unknown = true;
            false
        }
    }
}

/// Reads another client's register. Returns true if the member answered.
async fn read(shared: &Shared, member: &Endpoint, client: usize, prefix: &str) -> bool {
    let before = shared.current[client].load(Ordering::SeqCst);
    let floor = shared.revision_floor.load(Ordering::SeqCst);
    let number = before >> 32;
    let acknowledged = before & u64::from(u32::MAX);
    let key = key_of(prefix, client, number);
    let request = RangeRequest { key: key.clone().into(), ..Default::default() };
    match member.range(request).await {
        Ok(response) => {
            let revision = response.header.map_or(0, |header| header.revision);
            assert!(revision >= floor, "{key}: revision {revision} after {floor} had been seen");
            let found = response.kvs.first().map_or(0, |kv| number_of(&kv.value));
            assert!(found >= acknowledged, "{key}: read {found} after {acknowledged} was written");
            shared.revision_floor.fetch_max(revision, Ordering::SeqCst);
            shared.reads.fetch_add(1, Ordering::Relaxed);
            true
        }
        Err(status) => {
            assert_tolerable(&status);
            false
        }
    }
}

fn number_of(value: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(value);
    text.parse().unwrap_or_else(|_| panic!("{text:?} was never written"))
}

/// True if the error guarantees that the request has had no effect and will have none.
fn was_not_carried_out(status: &Status) -> bool {
    status.message() == "etcdserver: too many requests"
        || status.message() == "etcdserver: mvcc: database space exceeded"
}

/// Accepts errors of a member that is down, is changing its leader, or is cut off. Panics on any other.
fn assert_tolerable(status: &Status) {
    let expected = matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown
    );
    // The transport reports this error if a member closed the connection while it ended.
    let is_lost =
        status.code() == Code::Internal && status.message().starts_with("h2 protocol error");
    assert!(expected || is_lost || was_not_carried_out(status), "unexpected error: {status:?}");
}

fn assert_revisions_differ(registers: &[Register]) {
    let mut owners = BTreeMap::new();
    for register in registers {
        for revision in &register.revisions {
            if let Some(other) = owners.insert(*revision, &register.key) {
                panic!("revision {revision} was given to {other} and to {}", register.key);
            }
        }
    }
}

/// Checks that the register holds its last acknowledged value, or the one with an unknown outcome.
async fn check_last(endpoint: &Endpoint, register: &Register) {
    let acknowledged = register.revisions.len() as u64;
    let key = &register.key;
    let found =
        eventually(&format!("{key} from {}", endpoint.url()), async || endpoint.get(key).await)
            .await;
    let found = found.map_or(0, |value| number_of(value.as_bytes()));
    let most = acknowledged + u64::from(register.has_unknown);
    assert!(
        (acknowledged..=most).contains(&found),
        "{key} on {}: {found}, but {acknowledged} was acknowledged, {most} tried",
        endpoint.url()
    );
}

/// Checks that every acknowledged write is in the history at its revision. Each member checks only a part, since their
/// hashes show that they have the same history.
async fn check_history(endpoints: &[Endpoint], registers: &[Register]) {
    let acknowledged = registers.iter().flat_map(|register| {
        let numbered = register.revisions.iter().zip(1..);
        numbered.map(|(revision, number)| (&register.key, *revision, number))
    });
    let checks = acknowledged.zip(endpoints.iter().cycle());
    stream::iter(checks)
        .for_each_concurrent(CHECKS_AT_ONCE, |((key, revision, number), endpoint)| {
            check_revision(endpoint, key, revision, number)
        })
        .await;
}

async fn check_revision(endpoint: &Endpoint, key: &str, revision: i64, number: u64) {
    let request = RangeRequest {
        key: key.as_bytes().to_vec().into(),
        revision,
        serializable: true,
        ..Default::default()
    };
    let response =
        eventually(&format!("{key} at {revision}"), async || endpoint.range(request.clone()).await)
            .await;
    let found = response.kvs.first().map(|kv| (kv.mod_revision, number_of(&kv.value)));
    assert_eq!(found, Some((revision, number)), "{key} at {revision}");
}
