//! The last phase of a run, after all faults: every member must work again, and all must agree.
//!
//! 0. Every client stops.
//! 1. Every member answers a write within a bounded time.
//! 2. Every lease with keys ends, as no client keeps one alive.
//! 3. Every watcher gets all events, and one more event on the stream that it has then.
//! 4. All members hold the same data at the same revision, and have the same member list.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::Member;
use kvorum_mvcc::Read;
use kvorum_types::MemberId;
use tokio::sync::{mpsc, watch};

use super::client::Client;
use super::connection::ClientWorld;
use super::record::Recorder;
use super::words::{get, list, put};
use super::{leases, locks};
use crate::machine_id::MachineId;

/// The time in which every member has to work again, elections, restarts and snapshots included.
pub const RECOVERY: Duration = Duration::from_secs(120);

/// The time in which watchers have to catch up after that.
const CATCHING_UP: Duration = Duration::from_secs(60);

/// The interval of checks.
const LOOK: Duration = Duration::from_millis(100);

/// The interval at which leases are checked.
const LEASES_LOOK: Duration = Duration::from_secs(1);

/// The reason why the last phase failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Stuck {
    /// A client still waits for a response.
    Clients,
    /// A member did not answer a write in time.
    Writes {
        /// The member's id.
        member: MachineId,
    },
    /// The members did not reach the same revision in time.
    Behind {
        /// The revision of each member; None if it does not run.
        revisions: BTreeMap<MachineId, Option<i64>>,
    },
    /// The members did not reach the same member list in time.
    Lists {
        /// The voters that each member knows.
        voters: BTreeMap<MachineId, Vec<MemberId>>,
    },
    /// A key is still attached to a lease that should have ended.
    Leases {
        /// The key, if it could be read.
        key: Option<Bytes>,
    },
    /// Some watchers did not get all events in time.
    Watchers {
        /// The number of these watchers.
        missing: u64,
    },
}

/// The final state of a member.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Held {
    /// The newest revision.
    pub revision: i64,
    /// The compaction revision.
    pub compact_revision: i64,
    /// The hash of the member's whole state.
    pub hash: u32,
}

/// The last phase of a run.
#[derive(Debug)]
pub struct Last {
    /// Closed once every client that sends requests has stopped.
    idle: mpsc::Receiver<()>,
    goal: watch::Sender<Option<i64>>,
    /// Watchers send their client's number here each time they have reached a goal.
    done: mpsc::Receiver<u64>,
    heard: BTreeMap<u64, u32>,
    /// The number of watchers. It does not grow once the world is over.
    watchers: Arc<AtomicU64>,
    /// The number of the client that writes in this phase.
    client: u64,
}

impl Last {
    pub(super) fn new(
        idle: mpsc::Receiver<()>,
        (goal, done): (watch::Sender<Option<i64>>, mpsc::Receiver<u64>),
        (watchers, client): (Arc<AtomicU64>, u64),
    ) -> Last {
        Last { idle, goal, done, heard: BTreeMap::new(), watchers, client }
    }

    /// Runs the last phase. The world must be over, without further faults, and every member must run or be about to
    /// start.
    pub async fn run<S: ClientWorld>(
        mut self,
        world: &S,
        recorder: &Recorder,
    ) -> Result<BTreeMap<MachineId, Held>, Stuck> {
        let mut client = Client::new(world.clone(), self.client, recorder.clone());
        let deadline = after(world, RECOVERY);
        while self.idle.sender_strong_count() > 0 {
            if world.now() >= deadline {
                return Err(Stuck::Clients);
            }
            world.sleep(LOOK).await;
        }
        for member in world.machines() {
            write_at(&mut client, member, deadline).await?;
            world.has_served(member);
        }
        wait_for_leases(&mut client).await?;
        let goal = agree(&client, deadline.max(after(world, CATCHING_UP))).await?;
        self.goal.send_replace(Some(goal));
        self.hear(world, 1).await?;
        let member = *client.one_of(&world.machines());
        write_at(&mut client, member, after(world, CATCHING_UP)).await?;
        self.hear(world, 2).await?;
        // Some member may still lack the last write.
        loop {
            let held = held(world);
            let newest = held.values().map(|held| held.revision).max();
            if held.len() == world.machines().len()
                && held.values().all(|held| Some(held.revision) == newest)
            {
                return Ok(held);
            }
            agree(&client, after(world, CATCHING_UP)).await?;
            world.sleep(LOOK).await;
        }
    }

    /// Waits until each watcher has reached this many goals.
    async fn hear<S: ClientWorld>(&mut self, world: &S, times: u32) -> Result<(), Stuck> {
        let deadline = after(world, CATCHING_UP);
        loop {
            while let Ok(client) = self.done.try_recv() {
                *self.heard.entry(client).or_default() += 1;
            }
            let there = self.heard.values().filter(|heard| **heard >= times).count() as u64;
            match self.watchers.load(Ordering::Relaxed).saturating_sub(there) {
                0 => return Ok(()),
                _ if world.now() < deadline => world.sleep(LOOK).await,
                missing => return Err(Stuck::Watchers { missing }),
            }
        }
    }
}

fn after(world: &impl ClientWorld, time: Duration) -> u64 {
    world.now() + u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Writes and reads through one member until both are answered.
async fn write_at<S: ClientWorld>(
    client: &mut Client<S>,
    member: MachineId,
    deadline: u64,
) -> Result<(), Stuck> {
    let key: Bytes = format!("last/{member}").into();
    while client.world.now() < deadline {
        let value = client.value();
        if client.put_at(member, put(&key, value)).await.is_ok()
            && client.range_at(member, get(&key)).await.is_ok()
        {
            return Ok(());
        }
        client.world.sleep(LOOK).await;
    }
    Err(Stuck::Writes { member })
}

/// Waits until no key is attached to a lease.
async fn wait_for_leases<S: ClientWorld>(client: &mut Client<S>) -> Result<(), Stuck> {
    let deadline = after(&client.world, CATCHING_UP);
    for prefix in [leases::PREFIX, locks::PREFIX] {
        loop {
            let found = client.range(list(prefix)).await;
            let leased = found.map(|found| found.kvs.into_iter().find(|kv| kv.lease() != 0));
            if leased == Ok(None) {
                break;
            }
            if client.world.now() >= deadline {
                let key = leased.ok().flatten().map(|kv| Bytes::copy_from_slice(kv.key()));
                return Err(Stuck::Leases { key });
            }
            client.world.sleep(LEASES_LOOK).await;
        }
    }
    Ok(())
}

/// Waits until all members have the same revision and the same member list, and stay there.
async fn agree<S: ClientWorld>(client: &Client<S>, deadline: u64) -> Result<i64, Stuck> {
    let world = &client.world;
    loop {
        let revisions = revisions(world);
        let newest = revisions.values().flatten().max().copied();
        let are_equal = revisions.values().all(|revision| *revision == newest);
        let lists = lists(world);
        let is_one_list = lists.values().all(|list| Some(list) == lists.values().next());
        if let Some(newest) = newest
            && are_equal
            && is_one_list
        {
            return Ok(newest);
        }
        if world.now() >= deadline {
            let voters = |list: &[Member]| {
                list.iter().filter(|member| !member.is_learner).map(|member| member.id).collect()
            };
            let voters = lists.iter().map(|(id, list)| (*id, voters(list))).collect();
            return Err(match are_equal {
                true => Stuck::Lists { voters },
                false => Stuck::Behind { revisions },
            });
        }
        world.sleep(LOOK).await;
    }
}

fn revisions(world: &impl ClientWorld) -> BTreeMap<MachineId, Option<i64>> {
    let revision = |id| world.connection(id).map(|connection| connection.reader.store().revision());
    world.machines().into_iter().map(|id| (id, revision(id))).collect()
}

/// The member list that each running member has.
fn lists(world: &impl ClientWorld) -> BTreeMap<MachineId, Arc<Vec<Member>>> {
    let list = |id| Some((id, world.connection(id)?.reader.members()));
    world.machines().into_iter().filter_map(list).collect()
}

/// The final state of each running member.
pub fn held(world: &impl ClientWorld) -> BTreeMap<MachineId, Held> {
    let mut all = BTreeMap::new();
    for id in world.machines() {
        let Some(connection) = world.connection(id) else { continue };
        let view = connection.reader.store().view();
        if let Ok(found) = view.hash(0) {
            let (revision, compact_revision) = (view.revision(), view.compact_revision());
            all.insert(id, Held { revision, compact_revision, hash: found.hash });
        }
    }
    all
}
