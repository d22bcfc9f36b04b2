//! A client of the load: it chooses a member, sends requests, and classifies the responses.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kvorum_checkers::history::{
    History, Input, LockAction, LockEvent, Moment, Op, Output, Refusal,
};
use kvorum_checkers::model::is_local;
use kvorum_random::Random;
use kvorum_tests::Endpoint;
use tonic::Status;

/// The request timeout of a client.
const PATIENCE: Duration = Duration::from_secs(4);

/// The longest pause after a failure.
const ERROR_PAUSE: Duration = Duration::from_millis(30);

/// One request in this many goes to another member than the one before.
const MOVES: u64 = 10;

/// The state that all clients of a load share.
pub struct Shared {
    /// A connection to each member.
    pub endpoints: Vec<Endpoint>,
    pub seed: u64,
    pub is_over: AtomicBool,
    /// The number of answered requests that changed something.
    pub answered: AtomicU64,
    begun: Instant,
    places: AtomicU64,
    history: Mutex<History>,
}

impl Shared {
    pub fn new(endpoints: Vec<Endpoint>, seed: u64) -> Shared {
        Shared {
            endpoints,
            seed,
            is_over: AtomicBool::new(false),
            answered: AtomicU64::new(0),
            begun: Instant::now(),
            places: AtomicU64::new(0),
            history: Mutex::new(History::default()),
        }
    }

    /// The current time, with a place after everything recorded so far.
    pub fn moment(&self) -> Moment {
        let at = u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
        Moment { at, place: self.places.fetch_add(1, Ordering::SeqCst) }
    }

    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    /// Adds to the history.
    pub fn record(&self, record: impl FnOnce(&mut History)) {
        record(&mut self.history.lock().expect("nobody panics with it"));
    }

    /// Takes the whole history.
    pub fn take_history(&self) -> History {
        std::mem::take(&mut *self.history.lock().expect("nobody panics with it"))
    }
}

/// One client.
pub struct Client {
    pub shared: Arc<Shared>,
    pub number: u64,
    pub random: Random,
    /// The newest revision that the client has seen.
    pub seen: i64,
    member: usize,
    made: u64,
}

impl Client {
    pub fn new(shared: &Arc<Shared>, number: u64) -> Client {
        let random = Random::new(shared.seed ^ (number + 1));
        Client { shared: shared.clone(), number, random, seen: 1, member: number as usize, made: 0 }
    }

    /// A unique value.
    pub fn value(&mut self) -> String {
        self.made += 1;
        format!("{}-{}", self.number, self.made)
    }

    pub fn once_in(&mut self, times: u64) -> bool {
        self.random.in_range(0..times) == 0
    }

    pub async fn rest(&mut self, max: Duration) {
        let nanos = u64::try_from(max.as_nanos()).unwrap_or(u64::MAX);
        tokio::time::sleep(Duration::from_nanos(self.random.in_range(0..=nanos))).await;
    }

    /// The number of the member for the next request.
    pub fn member(&mut self) -> usize {
        if self.once_in(MOVES) {
            self.member += 1;
        }
        self.member % self.shared.endpoints.len()
    }

    /// Sends a request and records it. None if the response is of no use; the next request goes to another member then.
    pub async fn ask(&mut self, input: Input) -> Option<Output> {
        let member = self.member();
        let result = self.ask_at(member, input).await;
        self.member += usize::from(result.is_none());
        result
    }

    /// Sends a request to the given member and records it. None if the response is of no use.
    pub async fn ask_at(&mut self, member: usize, input: Input) -> Option<Output> {
        let endpoint = self.shared.endpoints[member].clone();
        let call = self.shared.moment();
        let result = match tokio::time::timeout(PATIENCE, send(&endpoint, &input)).await {
            Ok(Ok(output)) => Some(output),
            Ok(Err(status)) => failed(&status),
            Err(_) => Some(Output::Unknown),
        };
        let end = self.shared.moment();
        let is_useless = matches!(result, None | Some(Output::Unknown));
        if let Some(output) = result.clone().filter(|output| is_worth_noting(&input, output)) {
            let end = (output != Output::Unknown).then_some(end);
            let (client, member) = (self.number, member as u64);
            let op = Op { client, member, call, end, input, output };
            self.shared.record(|history| history.ops.push(op));
        }
        if is_useless {
            self.rest(ERROR_PAUSE).await;
            return None;
        }
        let result = result?;
        self.seen = self.seen.max(result.revision().unwrap_or_default());
        self.shared.answered.fetch_add(1, Ordering::Relaxed);
        Some(result)
    }

    /// Records an action on a lock that began at `call`.
    pub fn action(&self, call: Moment, (name, key, token): (&str, &str, i64), action: LockEvent) {
        let end = self.shared.moment();
        let (name, key) = (name.to_owned(), key.to_owned().into());
        let action = LockAction { client: self.number, call, end, name, key, token, action };
        self.shared.record(|history| history.locks.push(action));
    }
}

async fn send(endpoint: &Endpoint, input: &Input) -> Result<Output, Status> {
    let mut kv = endpoint.kv();
    Ok(match input.clone() {
        Input::Put(request) => Output::Put(kv.put(request).await?.into_inner()),
        Input::DeleteRange(request) => {
            Output::DeleteRange(kv.delete_range(request).await?.into_inner())
        }
        Input::Txn(request) => Output::Txn(kv.txn(request).await?.into_inner()),
        Input::Range(request) => Output::Range(kv.range(request).await?.into_inner()),
        Input::Compact { revision } => {
            let header = endpoint.compact(revision).await?.header;
            Output::Compacted { revision: header.map_or(0, |header| header.revision) }
        }
        Input::Grant { id, ttl } => Output::Granted { ttl: endpoint.grant(id, ttl).await?.ttl },
        Input::KeepAlive { id } => Output::Kept { ttl: endpoint.keep_alive(id).await? },
        Input::TimeToLive { id } => Output::Left { ttl: endpoint.time_to_live(id).await?.ttl },
        Input::Revoke { id } => {
            let header = endpoint.revoke(id).await?.header;
            Output::Revoked { revision: header.map_or(0, |header| header.revision) }
        }
    })
}

/// The meaning of an error; None if the request was certainly not carried out.
fn failed(status: &Status) -> Option<Output> {
    let refusal = match status.message() {
        "etcdserver: mvcc: required revision has been compacted" => Refusal::Compacted,
        "etcdserver: mvcc: required revision is a future revision" => Refusal::FutureRevision,
        "etcdserver: requested lease not found" => Refusal::LeaseNotFound,
        "etcdserver: key not found" => Refusal::KeyNotFound,
        "etcdserver: too many requests" | "etcdserver: mvcc: database space exceeded" => {
            return None;
        }
        _ => return Some(Output::Unknown),
    };
    Some(Output::Rejected(refusal))
}

/// True unless the input is a read without a response, which shows nothing.
fn is_worth_noting(input: &Input, output: &Output) -> bool {
    let is_read = matches!(input, Input::Range(_)) || is_local(input);
    !(is_read && *output == Output::Unknown)
}
