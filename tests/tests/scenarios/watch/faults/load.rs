//! Writers, with the outcomes of their transactions.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_random::Random;
use kvorum_tests::Endpoint;
use pb::request_op::Request as Op;
use pb::response_op::Response as Answer;
use tonic::Status;

use super::scenario::Shared;

/// Few keys, so that they are often overwritten, deleted and created again.
const KEYS_PER_FOLDER: u32 = 8;

pub const FOLDERS: [&str; 3] = ["a/", "b/", "c/"];

/// The prefix of keys with values so large that they do not all fit into one response.
const LARGE: &str = "large/";
const LARGE_KEYS: u32 = 40;
const LARGE_BYTES: usize = 16 << 10;
/// The first writer writes large values once in this many plans, if the scenario has any.
const LARGE_EVERY: u64 = 150;

const VALUE_BYTES_MAX: usize = 200;

/// The pause of a writer after each write, so that others get the machine too.
const PAUSE: Duration = Duration::from_millis(4);

/// The pause of a writer after an error, before it asks the next member.
const ERROR_PAUSE: Duration = Duration::from_millis(20);

/// An operation of a transaction.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Write {
    /// Sets a key.
    Put { key: Bytes, value: Bytes },
    /// Deletes a key, or a range of keys if `end` is not empty.
    Delete { key: Bytes, end: Bytes },
}

/// A transaction that was sent.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub writes: Vec<Write>,
    pub outcome: Outcome,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The transaction made this revision.
    Made(i64),
    /// The transaction changed nothing.
    Nothing,
    Unknown,
}

/// Writes until the load is over. Every value is unique, so that it shows which attempt it comes from.
pub async fn write(shared: Arc<Shared>, client: usize, seed: u64) -> Vec<Attempt> {
    let mut random = Random::new(seed.wrapping_add(client as u64));
    let mut attempts = Vec::new();
    let mut member = client;
    let (mut plan, mut plans) = (Vec::new(), 0);
    while !shared.is_load_over.load(Ordering::Relaxed) {
        if plan.is_empty() {
            let is_large = shared.plan.has_large_values && client == 0 && plans % LARGE_EVERY == 0;
            plan = if is_large { large_values() } else { next_plan(&mut random) };
            plans += 1;
        }
        let writes = plan.remove(0);
        let mark = format!("{client}.{}.", attempts.len());
        let writes = with_values(writes, &mark, &mut random);
        let endpoint = &shared.endpoints[member % shared.endpoints.len()];
        let outcome = match send(endpoint, &writes).await {
            Ok(outcome) => {
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                outcome
            }
            Err(_) => Outcome::Unknown,
        };
        attempts.push(Attempt { writes, outcome });
        if outcome == Outcome::Unknown {
            member += 1;
            tokio::time::sleep(ERROR_PAUSE).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
    attempts
}

/// The next transactions, without their values.
fn next_plan(random: &mut Random) -> Vec<Vec<Write>> {
    let one = |write| vec![vec![write]];
    match random.in_range(0..1000) {
        0..450 => one(put(key(random))),
        450..600 => one(delete(key(random), String::new())),
        600..680 => {
            let (start, end) = part_of_folder(random);
            one(delete(start, end))
        }
        _ => vec![transaction(random)],
    }
}

/// Puts and deletes of different keys, with at least one put.
fn transaction(random: &mut Random) -> Vec<Write> {
    let mut folders = FOLDERS.to_vec();
    let cleared = folders.remove(random.in_range(0..folders.len()));
    let mut keys = Vec::new();
    for _ in 0..random.in_range(1..4) {
        let folder = folders[random.in_range(0..folders.len())];
        keys.push(format!("{folder}{}", random.in_range(0..KEYS_PER_FOLDER)));
    }
    keys.sort();
    keys.dedup();
    let mut writes: Vec<Write> = keys.into_iter().map(put).collect();
    if random.coin() {
        let place = random.in_range(0..=writes.len());
        writes.insert(place, delete(cleared.to_owned(), after(cleared)));
    }
    if random.coin() {
        writes.reverse();
    }
    writes
}

/// Puts many large values one by one, then deletes all of them at once. With `prev_kv`, that does not fit into one
/// response.
fn large_values() -> Vec<Vec<Write>> {
    let puts = (0..LARGE_KEYS).map(|number| vec![put(format!("{LARGE}{number:02}"))]);
    puts.chain([vec![delete(LARGE.to_owned(), after(LARGE))]]).collect()
}

fn key(random: &mut Random) -> String {
    let folder = FOLDERS[random.in_range(0..FOLDERS.len())];
    format!("{folder}{}", random.in_range(0..KEYS_PER_FOLDER))
}

fn part_of_folder(random: &mut Random) -> (String, String) {
    let folder = FOLDERS[random.in_range(0..FOLDERS.len())];
    let first = random.in_range(0..KEYS_PER_FOLDER);
    (format!("{folder}{first}"), format!("{folder}{}", first + 3))
}

/// The first key after all keys with a prefix.
pub fn after(prefix: &str) -> String {
    let mut bytes = prefix.as_bytes().to_vec();
    let last = bytes.last_mut().expect("a prefix of some length");
    *last += 1;
    String::from_utf8(bytes).expect("still ASCII")
}

fn put(key: String) -> Write {
    Write::Put { key: key.into(), value: Bytes::new() }
}

fn delete(key: String, end: String) -> Write {
    Write::Delete { key: key.into(), end: end.into() }
}

fn with_values(writes: Vec<Write>, mark: &str, random: &mut Random) -> Vec<Write> {
    let valued = |write| match write {
        Write::Put { key, .. } => {
            let is_large = key.starts_with(LARGE.as_bytes());
            let filler = random.in_range(0..VALUE_BYTES_MAX);
            let filler = if is_large { LARGE_BYTES } else { filler };
            let value = format!("{mark}{}", "x".repeat(filler)).into();
            Write::Put { key, value }
        }
        delete => delete,
    };
    writes.into_iter().map(valued).collect()
}

/// Sends several writes as a transaction, and a single one as a request of its own.
async fn send(endpoint: &Endpoint, writes: &[Write]) -> Result<Outcome, Status> {
    let (revision, is_changed) = match writes {
        [Write::Put { key, value }] => {
            let answer = endpoint.put(key, value).await?;
            (answer.header, true)
        }
        [Write::Delete { key, end }] if end.is_empty() => {
            let answer = endpoint.delete(key).await?;
            (answer.header, answer.deleted > 0)
        }
        _ => {
            let answer = endpoint.txn(as_transaction(writes)).await?;
            (answer.header, answer.responses.iter().any(is_change))
        }
    };
    let revision = revision.map_or(0, |header| header.revision);
    Ok(if is_changed { Outcome::Made(revision) } else { Outcome::Nothing })
}

/// The request that carries out several writes at once.
pub fn as_transaction(writes: &[Write]) -> pb::TxnRequest {
    let success = writes.iter().map(operation).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn operation(write: &Write) -> pb::RequestOp {
    let request = match write.clone() {
        Write::Put { key, value } => {
            Op::RequestPut(pb::PutRequest { key, value, ..Default::default() })
        }
        Write::Delete { key, end } => {
            let request = pb::DeleteRangeRequest { key, range_end: end, prev_kv: false };
            Op::RequestDeleteRange(request)
        }
    };
    pb::RequestOp { request: Some(request) }
}

fn is_change(answer: &pb::ResponseOp) -> bool {
    match &answer.response {
        Some(Answer::ResponsePut(_)) => true,
        Some(Answer::ResponseDeleteRange(answer)) => answer.deleted > 0,
        _ => false,
    }
}
