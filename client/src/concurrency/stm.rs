//! Software transactional memory: reads and writes that take effect all at once or not at all.
//!
//! The steps run without a lock: reads go to the servers, and writes wait. At the end, a single transaction on the
//! servers compares the keys that were read with their current state, and applies all writes or none. If another client
//! has changed a key meanwhile, the steps run again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::etcdserverpb::response_op::Response;
use kvorum_proto::api::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
};
use kvorum_proto::api::mvccpb::KeyValue;
use kvorum_proto::errors::EtcdError;
use tokio::time::sleep;

use super::requests::operation;
use crate::client::Client;
use crate::error::Error;
use crate::txn;

/// Default limit of attempts.
const ATTEMPTS_MAX: u32 = 256;
/// Upper limit of the random pause after the second consecutive conflict. It doubles with each further conflict.
const PAUSE: Duration = Duration::from_millis(1);
/// Upper limit of any pause.
const PAUSE_MAX: Duration = Duration::from_millis(64);

/// Isolation level of a transaction. Each level also has the guarantees of the levels after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Isolation {
    /// All reads see the same revision. From then until the commit, no other client has changed a key that was read or
    /// written.
    #[default]
    SerializableSnapshot,
    /// All reads see the same revision, and until the commit no other client has changed a key that was read. A key
    /// that was only written may have been changed.
    Serializable,
    /// A key that is read twice is the same both times, and still at the commit. Reads may see different revisions, and
    /// old ones, since a member answers from its own state.
    RepeatableReads,
    /// Reads may see different revisions, and old ones. The keys may have changed before the commit.
    ReadCommitted,
}

impl Isolation {
    fn is_serializable(self) -> bool {
        matches!(self, Isolation::SerializableSnapshot | Isolation::Serializable)
    }
}

/// Options for [`transaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StmOptions {
    isolation: Isolation,
    attempts_max: u32,
    prefetch: Vec<Bytes>,
}

impl Default for StmOptions {
    fn default() -> StmOptions {
        StmOptions::new()
    }
}

impl StmOptions {
    /// Options with [`Isolation::SerializableSnapshot`] and 256 attempts.
    pub fn new() -> StmOptions {
        StmOptions {
            isolation: Isolation::default(),
            attempts_max: ATTEMPTS_MAX,
            prefetch: Vec::new(),
        }
    }

    /// Sets the isolation level.
    pub fn isolation(self, isolation: Isolation) -> StmOptions {
        StmOptions { isolation, ..self }
    }

    /// Sets the limit of attempts, which is at least 1.
    pub fn attempts(self, attempts_max: u32) -> StmOptions {
        StmOptions { attempts_max: attempts_max.max(1), ..self }
    }

    /// Reads these keys at the beginning of an attempt, all in one request.
    pub fn prefetch<K: Into<Bytes>>(self, keys: impl IntoIterator<Item = K>) -> StmOptions {
        StmOptions { prefetch: keys.into_iter().map(Into::into).collect(), ..self }
    }
}

/// The result of a committed transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Committed<T> {
    /// The value that the steps returned.
    pub value: T,
    /// Header of the commit.
    pub header: ResponseHeader,
    /// Number of times the steps ran.
    pub attempts: u32,
}

/// Runs `steps` and commits their writes. If other clients have changed the keys meanwhile, the steps run again from
/// the beginning.
///
/// `steps` must only read and write through the [`Stm`], since it may run many times. An error from it ends the
/// transaction without any change, except that a read whose revision was compacted leads to another attempt. Fails with
/// [`Error::TooManyConflicts`] if every attempt met a conflict. After any other error of the commit, the writes may or
/// may not have been applied, as with any write.
///
/// The commit is one transaction on the servers, which limit its operations: `--max-txn-ops`, 128 by default. No more
/// keys than that can be read, nor written, nor, with [`Isolation::SerializableSnapshot`], both together; a key that is
/// both read and written counts once. Larger transactions fail with [`EtcdError::TooManyOps`].
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use kvorum_client::concurrency::{StmOptions, transaction};
///
/// let next = transaction(&client, StmOptions::new(), |stm| async move {
///     let last: u64 = match stm.get("counter").await? {
///         Some(text) => String::from_utf8_lossy(&text).parse().unwrap_or(0),
///         None => 0,
///     };
///     stm.put("counter", (last + 1).to_string());
///     Ok::<_, kvorum_client::Error>(last + 1)
/// })
/// .await?
/// .value;
/// # Ok(())
/// # }
/// ```
pub async fn transaction<T, E, F>(
    client: &Client,
    options: StmOptions,
    mut steps: impl FnMut(Stm) -> F,
) -> Result<Committed<T>, E>
where
    E: From<Error>,
    F: Future<Output = Result<T, E>>,
{
    let mut known = Reads::default();
    for attempts in 1..=options.attempts_max {
        let stm = Stm::new(client.clone(), options.isolation, known);
        let value = match stm.attempt.fetch(options.prefetch.clone()).await.map(drop) {
            Ok(()) => steps(stm.clone()).await,
            Err(error) => Err(error.into()),
        };
        known = match value {
            Ok(value) => match stm.attempt.commit().await? {
                Commit::Done(header) => return Ok(Committed { value, header, attempts }),
                Commit::Conflict(known) => known,
            },
            Err(_) if stm.attempt.reads.lock().await.is_stale => Reads::default(),
            Err(error) => return Err(error),
        };
        sleep(pause(attempts, rand::random())).await;
    }
    Err(Error::TooManyConflicts { attempts: options.attempts_max }.into())
}

/// Returns the pause after a conflict. There is none after the first, since the conflicting write is already complete.
fn pause(attempts: u32, random: f64) -> Duration {
    match attempts.checked_sub(2) {
        None => Duration::ZERO,
        Some(further) => PAUSE.saturating_mul(1 << further.min(16)).min(PAUSE_MAX).mul_f64(random),
    }
}

/// The reads and writes of one attempt of a [`transaction`]. Clones are the same attempt.
///
/// A read returns what the attempt has written before. Each key is requested from the servers only once.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use kvorum_client::Error;
/// use kvorum_client::concurrency::{Isolation, StmOptions, transaction};
/// use kvorum_client::txn::put;
///
/// let options =
///     StmOptions::new().isolation(Isolation::Serializable).attempts(10).prefetch(["draft", "editor"]);
/// let published = transaction(&client, options, |stm| async move {
///     let found = stm.get_all(["draft", "editor"]).await?;
///     let [Some(draft), editor] = &found[..] else { return Ok(None) };
///     stm.put("page", draft.clone());
///     stm.put_with(put("page/editor", editor.clone().unwrap_or_default()).into());
///     stm.delete("draft");
///     Ok::<_, Error>(Some(stm.mod_revision("draft").await?))
/// });
/// let published = published.await?;
/// println!("draft of revision {:?}, after {} attempts", published.value, published.attempts);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Stm {
    attempt: Arc<Attempt>,
}

struct Attempt {
    client: Client,
    isolation: Isolation,
    /// Locked during a request to the servers: the first answer determines the revision of the next read.
    reads: tokio::sync::Mutex<Reads>,
    writes: Mutex<BTreeMap<Bytes, Write>>,
}

/// Keys as the servers have returned them.
///
/// With a serializable isolation level, everything in `found` and `refetched` is as of revision `base`.
#[derive(Default)]
struct Reads {
    /// Keys that the steps have read; `None` if the key does not exist.
    found: BTreeMap<Bytes, Option<KeyValue>>,
    /// Keys that the servers returned with the last conflict, and that the steps have not read yet.
    refetched: BTreeMap<Bytes, Option<KeyValue>>,
    /// The revision that all reads see, once there was a read.
    base: Option<i64>,
    /// True if the revision `base` has been compacted.
    is_stale: bool,
}

enum Write {
    Put(PutRequest),
    Delete,
    /// A put that keeps the value or the lease of a key that was deleted before it, so that there is none to keep.
    Nothing,
}

/// The result of a commit.
enum Commit {
    Done(ResponseHeader),
    /// Other clients have changed the keys. These are the current ones.
    Conflict(Reads),
}

impl Stm {
    fn new(client: Client, isolation: Isolation, known: Reads) -> Stm {
        let reads = tokio::sync::Mutex::new(known);
        let writes = Mutex::default();
        Stm { attempt: Arc::new(Attempt { client, isolation, reads, writes }) }
    }

    /// Reads the value of a key; `None` if it does not exist.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error> {
        Ok(self.get_all([key]).await?.pop().flatten())
    }

    /// Reads the values of several keys in one request, in their order. The servers limit their number: see
    /// [`transaction`].
    pub async fn get_all<K: Into<Bytes>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let keys: Vec<Bytes> = keys.into_iter().map(Into::into).collect();
        let mut values: Vec<Option<Option<Bytes>>> = {
            let writes = self.attempt.writes();
            keys.iter().map(|key| writes.get(key).and_then(Write::value)).collect()
        };
        let unwritten = keys.iter().zip(&values).filter(|(_, value)| value.is_none());
        let reads = self.attempt.fetch(unwritten.map(|(key, _)| key.clone()).collect()).await?;
        for (key, value) in keys.iter().zip(&mut values) {
            value.get_or_insert_with(|| reads.of(key).map(|kv| kv.value.clone()));
        }
        Ok(values.into_iter().map(Option::flatten).collect())
    }

    /// Returns the revision at which a key was last changed before this transaction; 0 if it does not exist.
    pub async fn mod_revision(&self, key: impl Into<Bytes>) -> Result<i64, Error> {
        let key = key.into();
        let reads = self.attempt.fetch(vec![key.clone()]).await?;
        Ok(mod_revision(reads.of(&key)))
    }

    /// Writes a key.
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.put_with(PutRequest { key: key.into(), value: value.into(), ..Default::default() });
    }

    /// Writes a key, with all options of the request.
    ///
    /// With `ignore_value` or `ignore_lease` the key keeps what the steps wrote before, or else what it has on the
    /// servers. It must exist there: otherwise the commit fails with [`EtcdError::KeyNotFound`].
    pub fn put_with(&self, request: PutRequest) {
        let mut writes = self.attempt.writes();
        let write = Write::after(writes.get(&request.key), request.clone());
        writes.insert(request.key, write);
    }

    /// Deletes a key.
    pub fn delete(&self, key: impl Into<Bytes>) {
        self.attempt.writes().insert(key.into(), Write::Delete);
    }
}

impl Reads {
    fn of(&self, key: &Bytes) -> Option<&KeyValue> {
        self.found.get(key)?.as_ref()
    }

    /// Marks those of `keys` that are known as read, and returns the others.
    fn take(&mut self, mut keys: Vec<Bytes>) -> Vec<Bytes> {
        keys.sort();
        keys.dedup();
        keys.retain(|key| !self.found.contains_key(key));
        keys.retain(|key| match self.refetched.remove_entry(key) {
            Some((key, found)) => {
                self.found.insert(key, found);
                false
            }
            None => true,
        });
        keys
    }
}

impl Attempt {
    fn writes(&self) -> MutexGuard<'_, BTreeMap<Bytes, Write>> {
        self.writes.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Returns all reads, after requesting those of `keys` that are missing.
    async fn fetch(&self, keys: Vec<Bytes>) -> Result<tokio::sync::MutexGuard<'_, Reads>, Error> {
        let mut reads = self.reads.lock().await;
        let keys = reads.take(keys);
        if keys.is_empty() {
            return Ok(reads);
        }
        let base = reads.base.unwrap_or(0);
        let request = TxnRequest {
            success: keys.iter().map(|key| operation(self.read(key, base))).collect(),
            ..Default::default()
        };
        let answer = match self.client.txn_read(request).await {
            Err(error) if error.etcd() == Some(EtcdError::Compacted) => {
                reads.is_stale = true;
                return Err(error);
            }
            answer => answer?,
        };
        if self.isolation.is_serializable() && reads.base.is_none() {
            reads.base = Some(answer.header.unwrap_or_default().revision);
        }
        reads.found.extend(keys.into_iter().zip(found(answer)));
        Ok(reads)
    }

    fn read(&self, key: &Bytes, revision: i64) -> Request {
        Request::RequestRange(RangeRequest {
            key: key.clone(),
            revision,
            serializable: !self.isolation.is_serializable(),
            ..Default::default()
        })
    }

    async fn commit(&self) -> Result<Commit, Error> {
        let reads = self.reads.lock().await;
        let refetched: Vec<Bytes> = match self.isolation.is_serializable() {
            true => reads.found.keys().cloned().collect(),
            false => Vec::new(),
        };
        let request = {
            let writes = self.writes();
            TxnRequest {
                compare: self.conflicts(&reads, &writes),
                success: writes
                    .iter()
                    .map(|(key, write)| write.request(key))
                    .collect::<Result<_, _>>()?,
                failure: refetched.iter().map(|key| operation(self.read(key, 0))).collect(),
            }
        };
        let answer = self.client.txn(request).await?;
        let header = answer.header.unwrap_or_default();
        if answer.succeeded {
            return Ok(Commit::Done(header));
        }
        let base = (!refetched.is_empty()).then_some(header.revision);
        let refetched = refetched.into_iter().zip(found(answer)).collect();
        Ok(Commit::Conflict(Reads { refetched, base, ..Reads::default() }))
    }

    /// Returns the comparisons that must hold for the commit.
    fn conflicts(&self, reads: &Reads, writes: &BTreeMap<Bytes, Write>) -> Vec<Compare> {
        if self.isolation == Isolation::ReadCommitted {
            return Vec::new();
        }
        let unchanged = reads
            .found
            .iter()
            .map(|(key, found)| txn::key(key.clone()).is_at_revision(mod_revision(found.as_ref())));
        let base = reads.base.filter(|_| self.isolation == Isolation::SerializableSnapshot);
        let untouched = base.into_iter().flat_map(|base| {
            // A key that was read is compared already: if it is unchanged since the read, it is also unchanged since
            // the base.
            let only_written = writes.keys().filter(|key| !reads.found.contains_key(*key));
            only_written.map(move |key| txn::key(key.clone()).is_unchanged_since(base))
        });
        unchanged.chain(untouched).collect()
    }
}

impl Write {
    /// Combines a put with an earlier write of the same key.
    fn after(before: Option<&Write>, mut put: PutRequest) -> Write {
        match before {
            Some(Write::Delete | Write::Nothing) if put.ignore_value || put.ignore_lease => {
                return Write::Nothing;
            }
            Some(Write::Put(before)) => {
                if put.ignore_value {
                    put.value = before.value.clone();
                    put.ignore_value = before.ignore_value;
                }
                if put.ignore_lease {
                    put.lease = before.lease;
                    put.ignore_lease = before.ignore_lease;
                }
            }
            _ => {}
        }
        Write::Put(put)
    }

    /// Returns the value that a read finds. The outer `None` stands for the value on the servers.
    fn value(&self) -> Option<Option<Bytes>> {
        match self {
            Write::Put(put) if put.ignore_value => None,
            Write::Put(put) => Some(Some(put.value.clone())),
            Write::Delete | Write::Nothing => Some(None),
        }
    }

    fn request(&self, key: &Bytes) -> Result<RequestOp, Error> {
        match self {
            Write::Put(request) => Ok(operation(Request::RequestPut(request.clone()))),
            Write::Delete => Ok(txn::delete(key.clone()).into()),
            Write::Nothing => Err(Error::Etcd(EtcdError::KeyNotFound)),
        }
    }
}

fn mod_revision(found: Option<&KeyValue>) -> i64 {
    found.map_or(0, |kv| kv.mod_revision)
}

/// Returns the key that each read found, in order.
fn found(answer: TxnResponse) -> impl Iterator<Item = Option<KeyValue>> {
    answer.responses.into_iter().map(|operation| match operation.response {
        Some(Response::ResponseRange(answer)) => answer.kvs.into_iter().next(),
        _ => None,
    })
}
