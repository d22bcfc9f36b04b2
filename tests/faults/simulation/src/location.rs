//! The location of a witness: a bucket or a folder that delays, loses answers, applies writes late, and is cut off from some
//! machines, or unmounted. Some kinds of bucket limit the rate of writes, or break their conditions. A folder runs the real code on a simulated disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_disk::{Disk, FaultyDisk};
use kvorum_witness::{
    Answer, Call, Folder, Memory, PendingAnswer, Record, Store, StoreError, Version, WitnessId,
    marker,
};
use openraft_rt::AsyncRuntime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::machine_id::MachineId;
use crate::runtime::{SimRuntime, scheduler};
use crate::switches::LocationKind;

/// The longest usual time of a request or of an answer.
const DELAY_MAX: Duration = Duration::from_millis(25);

/// The least time between two writes to an object of a bucket with a rate limit.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// A fault on the way from one machine to the location.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Trouble {
    /// No request arrives.
    Cut,
    /// The machine sees an empty folder of its own, or a bucket that answers 404.
    Unmounted,
    /// Reads work, and writes are refused.
    ReadOnly,
    /// Each direction takes up to this much longer.
    Slow(Duration),
    /// The answer to each read takes this much longer.
    AnswersReadsLate(Duration),
    /// The answer to each write takes this much longer.
    AnswersWritesLate(Duration),
    /// The answer to a write that loses a race against another machine takes this much longer, as in a server where writers queue.
    LetsLosersWait(Duration),
    /// Half of the answers are lost. The client then fails, hangs, or repeats the request.
    LosesAnswers,
    /// A write fails, and is applied later.
    WritesLate {
        /// The shortest delay.
        min: Duration,
        /// The longest delay.
        max: Duration,
    },
}

/// A record that a machine has written, and the one that it has replaced.
#[derive(Clone, Copy, Debug)]
pub struct Write {
    /// The writer.
    pub by: MachineId,
    /// The record's id.
    pub id: WitnessId,
    /// The last record that any machine had written.
    pub before: Option<Record>,
    /// The new one.
    pub after: Record,
}

/// The location. Clones share their state.
#[derive(Clone)]
pub struct Location(Arc<Mutex<State>>);

struct State {
    kind: LocationKind,
    bucket: Memory,
    disk: Arc<FaultyDisk>,
    troubles: Vec<(MachineId, Trouble)>,
    /// The senders of the requests that may still arrive.
    in_flight: Vec<MachineId>,
    request_count: u64,
    /// All records that were written under each name, until a member deletes it.
    histories: BTreeMap<String, Vec<Record>>,
    /// The names that a fault has deleted or reverted.
    corrupt: BTreeSet<String>,
    writes: Vec<Write>,
    /// The last write to each object.
    last_writes: BTreeMap<String, LastWrite>,
}

struct LastWrite {
    by: MachineId,
    at: Duration,
    replaced: Option<Version>,
}

/// One machine's access to the location.
struct Client(Location, MachineId);

fn up_to(time: Duration) -> Duration {
    Duration::from_nanos(scheduler::random() % time.as_nanos().max(1) as u64)
}

fn id_of(name: &str) -> WitnessId {
    name.rsplit('-').next().and_then(WitnessId::parse).expect("a name ends with an id")
}

impl Location {
    /// An empty location.
    pub fn new(kind: LocationKind) -> Location {
        Location(Arc::new(Mutex::new(State {
            kind,
            bucket: Memory::default(),
            disk: Arc::new(FaultyDisk::new()),
            troubles: Vec::new(),
            in_flight: Vec::new(),
            request_count: 0,
            histories: BTreeMap::new(),
            corrupt: BTreeSet::new(),
            writes: Vec::new(),
            last_writes: BTreeMap::new(),
        })))
    }

    /// The location as one machine reaches it.
    pub fn store_of(&self, id: MachineId) -> Arc<dyn Store> {
        Arc::new(Client(self.clone(), id))
    }

    /// Starts a fault.
    pub fn disturb(&self, id: MachineId, trouble: Trouble) {
        self.0.lock().troubles.push((id, trouble));
    }

    /// Ends the faults for which `ends` holds.
    pub fn repair(&self, ends: impl Fn(MachineId, Trouble) -> bool) {
        self.0.lock().troubles.retain(|(id, trouble)| !ends(*id, *trouble));
    }

    /// True if a machine's way has no fault.
    pub fn is_reached_by(&self, id: MachineId) -> bool {
        self.0.lock().troubles.iter().all(|(troubled, _)| *troubled != id)
    }

    /// True if a request of this machine may still arrive.
    pub fn awaits_request_of(&self, id: MachineId) -> bool {
        self.0.lock().in_flight.contains(&id)
    }

    /// The number of requests so far.
    pub fn request_count(&self) -> u64 {
        self.0.lock().request_count
    }

    /// The last write to each record, whatever a fault has done to it since.
    pub fn records(&self) -> Vec<(WitnessId, Record)> {
        let state = self.0.lock();
        state.histories.iter().filter_map(|(name, all)| Some((id_of(name), *all.last()?))).collect()
    }

    /// A record that exists, and that no fault has touched.
    pub fn intact(&self, id: WitnessId) -> Option<Record> {
        let state = self.0.lock();
        let (name, history) = state.histories.iter().find(|(name, _)| id_of(name) == id)?;
        history.last().copied().filter(|_| !state.corrupt.contains(name))
    }

    /// True if the stored record is the newest that was ever written. A holder repairs one that was reverted.
    pub fn is_newest(&self, id: WitnessId) -> bool {
        let state = self.0.lock();
        state.histories.iter().filter(|(name, _)| id_of(name) == id).any(|(name, history)| {
            let stored = state.execute(MachineId(0), name, Call::Read).ok().flatten();
            let newest = history.iter().max_by_key(|record| record.counter);
            stored.map(|it| it.text) == newest.map(Record::encode)
        })
    }

    /// Reverts a record to its last state without a holder before `counter`. Deletes it if there is none.
    pub fn put_back(&self, id: WitnessId, counter: u64) {
        let mut state = self.0.lock();
        let Some((name, history)) = state.histories.iter().find(|(name, _)| id_of(name) == id)
        else {
            return;
        };
        let name = name.clone();
        let older = history.iter().rfind(|it| it.counter < counter && !it.is_held);
        for call in [Call::Delete].into_iter().chain(older.map(|it| Call::Create(it.encode()))) {
            state.execute(MachineId(0), &name, call).expect("the location works");
        }
        state.corrupt.insert(name);
    }

    /// Deletes the markers of all records, which leaves the location as version 0.4.0 does.
    pub fn delete_markers(&self) {
        let state = self.0.lock();
        for name in state.histories.keys() {
            state
                .execute(MachineId(0), &marker::name_for(name), Call::Delete)
                .expect("the location works");
        }
    }

    /// The present behaviour of the location.
    pub fn kind(&self) -> LocationKind {
        self.0.lock().kind
    }

    /// Makes the location behave as another kind of bucket from now on.
    pub fn set_kind(&self, kind: LocationKind) {
        self.0.lock().kind = kind;
    }

    /// The writes since the last call.
    pub fn take_writes(&self) -> Vec<Write> {
        std::mem::take(&mut self.0.lock().writes)
    }

    /// Carries a request out. It continues if its sender dies.
    async fn serve(self, by: MachineId, name: String, call: Call, reply: oneshot::Sender<Answer>) {
        let own = |(id, trouble): &(MachineId, Trouble)| (*id == by).then_some(*trouble);
        let trouble = self.0.lock().troubles.iter().rev().find_map(own);
        let failure = || Err(StoreError::Failed("connection reset".to_owned()));
        let delay_max = if let Some(Trouble::Slow(time)) = trouble { time } else { DELAY_MAX };
        let mut reply = Some(reply);
        SimRuntime::sleep(up_to(delay_max)).await;
        if let (Some(Trouble::WritesLate { min, max }), Call::Replace(..)) = (trouble, &call) {
            drop(reply.take().map(|reply| reply.send(failure())));
            SimRuntime::sleep(min + up_to(max - min)).await;
        }
        let apply = || match trouble {
            Some(Trouble::ReadOnly) if call != Call::Read => failure(),
            Some(Trouble::Unmounted) => self.0.lock().execute_unmounted(by, &name, call.clone()),
            _ => self.0.lock().apply(by, &name, call.clone()),
        };
        let applied = (trouble != Some(Trouble::Cut)).then(apply);
        let has_lost = || {
            applied == Some(Err(StoreError::Conflict))
                && self.0.lock().last_writes.get(&name).is_some_and(|last| last.by != by)
        };
        match trouble {
            Some(Trouble::AnswersReadsLate(time)) if call == Call::Read => {
                SimRuntime::sleep(time).await
            }
            Some(Trouble::AnswersWritesLate(time)) if call != Call::Read => {
                SimRuntime::sleep(time).await
            }
            Some(Trouble::LetsLosersWait(time)) if has_lost() => SimRuntime::sleep(time).await,
            _ => {}
        }
        SimRuntime::sleep(up_to(delay_max)).await;
        let answer = match (trouble, scheduler::random() % 6) {
            (Some(Trouble::Cut), 0..3) | (Some(Trouble::LosesAnswers), 0) => Some(failure()),
            (Some(Trouble::LosesAnswers), 1) => None,
            (Some(Trouble::LosesAnswers), 2) => Some(apply()),
            _ => applied,
        };
        let in_flight = &mut self.0.lock().in_flight;
        in_flight.remove(in_flight.iter().position(|id| *id == by).expect("it was added"));
        drop(reply.zip(answer).map(|(reply, answer)| reply.send(answer)));
    }
}

impl State {
    fn apply(&mut self, by: MachineId, name: &str, call: Call) -> Answer {
        let stored = self.execute_in_time(by, name, call.clone())?;
        match (call, stored.as_ref().and_then(|it| Record::decode(&it.text))) {
            (Call::Delete, _) => drop(self.histories.remove(name)),
            (Call::Create(_) | Call::Replace(..), Some(after)) => {
                let history = self.histories.entry(name.to_owned()).or_default();
                let before = history.last().copied().filter(|_| !self.corrupt.contains(name));
                self.writes.push(Write { by, id: id_of(name), before, after });
                history.push(after);
            }
            _ => {}
        }
        Ok(stored)
    }

    /// Adds the behaviour that depends on the last write to an object.
    fn execute_in_time(&mut self, by: MachineId, name: &str, call: Call) -> Answer {
        let replaced = match &call {
            Call::Read | Call::Delete => return self.execute(by, name, call),
            Call::Create(_) => None,
            Call::Replace(version, _) => Some(version.clone()),
        };
        let now = Duration::from_nanos(scheduler::now());
        let stored = match (self.kind, self.last_writes.get(name), call) {
            (LocationKind::RateLimited, Some(last), _) if now < last.at + WRITE_INTERVAL_MIN => {
                return Err(StoreError::Failed("429 Too Many Requests".to_owned()));
            }
            (LocationKind::ChecksEarly, Some(last), Call::Replace(_, text))
                if last.by != by && last.replaced == replaced =>
            {
                self.overwrite(name, text)?
            }
            (_, _, call) => self.execute(by, name, call)?,
        };
        self.last_writes.insert(name.to_owned(), LastWrite { by, at: now, replaced });
        Ok(stored)
    }

    fn execute(&self, by: MachineId, name: &str, call: Call) -> Answer {
        match (self.kind, call) {
            (LocationKind::Folder, call) => self.in_folder("/share", name, call),
            (LocationKind::LocalFolders, call) => self.in_folder(&format!("/{by}"), name, call),
            (LocationKind::IgnoresConditions, Call::Replace(_, text)) => self.overwrite(name, text),
            (LocationKind::RevivesDeleted, Call::Replace(_, text))
                if self.bucket.execute(name, Call::Read)?.is_none() =>
            {
                self.overwrite(name, text)
            }
            (_, call) => self.bucket.execute(name, call),
        }
    }

    fn execute_unmounted(&self, by: MachineId, name: &str, call: Call) -> Answer {
        match (self.kind, call) {
            (LocationKind::Folder, call) => self.in_folder(&format!("/{by}"), name, call),
            (_, Call::Read | Call::Delete) => Ok(None),
            (_, Call::Create(_) | Call::Replace(..)) => Err(StoreError::Failed("404".to_owned())),
        }
    }

    fn in_folder(&self, path: &str, name: &str, call: Call) -> Answer {
        self.disk.create_dir_all(Path::new(path)).expect("the disk works");
        Folder::new(self.disk.clone(), path.into()).execute(name, call)
    }

    fn overwrite(&self, name: &str, text: String) -> Answer {
        self.bucket.execute(name, Call::Delete)?;
        self.bucket.execute(name, Call::Create(text))
    }
}

impl Store for Client {
    fn call(&self, name: &str, call: Call) -> PendingAnswer {
        let Client(location, id) = self;
        location.0.lock().request_count += 1;
        location.0.lock().in_flight.push(*id);
        let (reply, replied) = oneshot::channel();
        let serving = location.clone().serve(*id, name.to_owned(), call, reply);
        scheduler::spawn_in(Default::default(), serving.boxed());
        Box::pin(async move {
            match replied.await {
                Ok(answer) => answer,
                Err(_) => std::future::pending().await,
            }
        })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the location of {}", self.1)
    }
}
