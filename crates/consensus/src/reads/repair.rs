//! Repairs corrupt records with copies from other members.
//!
//! ```text
//!   a read or a scrub --> the store: missing --> task --> RecordsRequest, to all peers that are in touch
//!          |                      ^                               |
//!        waits                    +----- the first good copy <----+ read on the peer's checkpoint worker
//! ```
//!
//! Records are named by revision, since the members' files differ. The store checks each copy against its own key table.
//!
//! - A record is **lost** once every other member has said that it has no copy, and this member has caught up and still
//!   needs it. They are asked again now and then.
//! - A member that does not answer may have a copy. So the record stays missing, and its readers time out.
//! - Neither side uses its applier, so two members that wait for each other's records both continue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_mvcc::{MissingRecord, Read, ReadError, RepairStatus, StoreReader, View};
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{self, RecordCopy, RecordsReply, RecordsRequest};
use kvorum_types::{MemberId, Revision};
use tokio::sync::mpsc;

use crate::environment::{Environment, MESSAGE_BYTES_MAX};
use crate::health::Health;
use crate::raft::RaftMember;
use crate::reads::Reads;
use crate::storage::{Repairs, Transfers};

/// The most records in one request.
const RECORDS_MAX: usize = 256;
/// The interval at which the task looks for missing records that nobody waits for.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a pass that has left a record undecided.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The interval at which lost records are asked for again. A peer may have been upgraded, or have repaired its own copy.
const LOST_INTERVAL: Duration = Duration::from_secs(30);

/// A reply takes no further record once it has this many bytes.
const REPLY_BYTES: usize = 1024 * 1024;

/// The largest record that is sent. It is well above the largest request that a server accepts.
const RECORD_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 2 * REPLY_BYTES;

/// The records that are asked for, each with the members that have no copy of it.
type Pending = BTreeMap<Revision, (MissingRecord, BTreeSet<MemberId>)>;

/// The task.
pub(crate) struct Fetcher<E: Environment> {
    pub(crate) raft: Arc<RaftMember<E>>,
    pub(crate) health: Arc<Health<E>>,
    pub(crate) reads: Arc<Reads>,
    pub(crate) repairs: Repairs,
}

impl<E: Environment> Fetcher<E> {
    /// Runs until the member stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut retried_at = Duration::ZERO;
        loop {
            drop(E::timeout(self.scan_delay(), Box::pin(self.repairs.requested())).await);
            let now = self.raft.now();
            let retries_lost = now >= retried_at + LOST_INTERVAL;
            if retries_lost {
                retried_at = now;
            }
            if !self.pass(retries_lost).await {
                E::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// The time to the next check. A sole member aligns it with the wake-ups of its other tasks.
    fn scan_delay(&self) -> Duration {
        if self.raft.is_alone() { self.raft.interval(CHECK_INTERVAL / 2) } else { CHECK_INTERVAL }
    }

    /// The peers that may have a copy. The applied members may be outdated, because the applier may be waiting for this task.
    fn peers_with_data(&self) -> Vec<MemberId> {
        self.health.others().into_iter().filter(|id| !self.raft.has_left(*id)).collect()
    }

    /// Asks for all missing records. False if one is left that is neither repaired nor lost.
    async fn pass(self: &Arc<Self>, retries_lost: bool) -> bool {
        let store = self.raft.reader.store();
        let others = self.peers_with_data();
        self.repairs.set_alone(others.is_empty());
        self.repairs.forget_ended();
        let mut from = Revision::default();
        let mut is_decided = true;
        loop {
            let missing = store.missing_records(from, RECORDS_MAX);
            let Some(last) = missing.last() else { return is_decided };
            from = Revision::new(last.revision.main, last.revision.sub + 1);
            let is_due =
                |it: &MissingRecord| retries_lost || !self.repairs.is_noted_as_lost(it.revision);
            let due = missing.into_iter().filter(is_due);
            let mut pending: Pending = due.map(|it| (it.revision, (it, BTreeSet::new()))).collect();
            // Replies are limited in size, so rounds repeat for as long as they make progress.
            while !pending.is_empty() && self.round(&others, &mut pending).await {}
            if let Some((record, _)) = pending.values().next() {
                self.warn_undecided(record);
                is_decided = false;
            }
            // Many lost records must not keep the other tasks of this thread waiting.
            E::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Asks each peer once, and removes the records that are repaired or lost. False if that has removed none.
    async fn round(self: &Arc<Self>, others: &[MemberId], pending: &mut Pending) -> bool {
        let count_before = pending.len();
        let store = self.raft.reader.store();
        let mut replies = self.ask(others, pending);
        while !pending.is_empty()
            && let Some((peer, reply)) = replies.recv().await
        {
            self.take_reply(peer, reply, pending);
        }
        let all_lack = |lacking: &BTreeSet<MemberId>| others.iter().all(|id| lacking.contains(id));
        // The peers may have dropped a record by a compaction that is not applied here yet. A suspended applier cannot
        // catch up, so its record is lost either way.
        let cannot_wait = others.is_empty() || self.repairs.is_applier_suspended();
        let is_caught_up = !cannot_wait
            && pending.values().any(|(_, lacking)| all_lack(lacking))
            && self.catch_up().await;
        let view = store.view();
        pending.retain(|revision, (record, lacking)| {
            let is_missing = matches!(store.repair_status(*revision), RepairStatus::Missing(_));
            let is_lost = is_missing
                && all_lack(lacking)
                && (cannot_wait || (is_caught_up && !is_compacted(&view, record)));
            if is_lost && self.repairs.record_lost(*revision) {
                self.log_lost(record);
            }
            is_missing && !is_lost
        });
        pending.len() < count_before
    }

    /// Waits until this member has applied all that its peers had. False if that takes long.
    async fn catch_up(&self) -> bool {
        let barrier = E::timeout(self.raft.barrier_time_max(), Box::pin(self.reads.barrier()));
        matches!(barrier.await, Ok(Ok(())))
    }

    /// Sends the request to all reachable peers concurrently, so that a slow one delays nothing.
    fn ask(
        self: &Arc<Self>,
        others: &[MemberId],
        pending: &Pending,
    ) -> mpsc::Receiver<(MemberId, RecordsReply)> {
        let (replies_tx, replies) = mpsc::channel(others.len().max(1));
        let revisions = pending.keys().map(|it| peer::Revision { main: it.main, sub: it.sub });
        let request = RecordsRequest { revisions: revisions.collect() };
        for id in self.health.reachable().into_iter().filter(|id| others.contains(id)) {
            let this = self.clone();
            let request = request.clone();
            let replies = replies_tx.clone();
            E::spawn(async move {
                if let Some(reply) = this.call(id, request).await {
                    drop(replies.send((id, reply)).await);
                }
            });
        }
        replies
    }

    fn take_reply(&self, peer: MemberId, reply: RecordsReply, pending: &mut Pending) {
        let mut absent = reply.absent;
        let mut repaired = Vec::new();
        let from_wire = |revision: peer::Revision| Revision::new(revision.main, revision.sub);
        for copy in reply.copies {
            let Some(revision) = copy.revision else { continue };
            // The store verifies each copy. A peer whose copy is rejected counts as having none.
            match self.raft.reader.store().repair(from_wire(revision), &copy.record) {
                true => repaired.extend(pending.remove(&from_wire(revision))),
                false => absent.push(revision),
            }
        }
        for revision in absent {
            pending.entry(from_wire(revision)).and_modify(|(_, lacking)| _ = lacking.insert(peer));
        }
        if let Some((first, _)) = repaired.first()
            && let Some(suppressed) = self.raft.may_warn("mended")
        {
            tracing::warn!(
                %peer,
                %first,
                count = repaired.len(),
                suppressed,
                "repaired corrupt records with copies from a peer; check this member's disk"
            );
        }
    }

    fn log_lost(&self, record: &MissingRecord) {
        if let Some(suppressed) = self.raft.may_warn("lost") {
            tracing::error!(
                member = %self.raft.id,
                %record,
                suppressed,
                "a record is corrupt and no other member has a copy: calls that need it fail; overwrite or delete the \
                 key and compact, or restore a backup; `kvorumctl check disk` lists such records"
            );
        }
    }

    fn warn_undecided(&self, record: &MissingRecord) {
        let reachable = self.health.reachable();
        let mut others = self.peers_with_data().into_iter();
        if let Some(peer) = others.find(|id| !reachable.contains(id))
            && let Some(suppressed) = self.raft.may_warn("unmended")
        {
            tracing::warn!(
                %peer,
                %record,
                suppressed,
                "cannot repair a corrupt record: a peer that may have a copy does not answer; start it, or remove it from \
                 the cluster"
            );
        }
    }

    /// Asks one peer. None if it does not answer.
    async fn call(&self, id: MemberId, request: RecordsRequest) -> Option<RecordsReply> {
        let request = Body::RecordsRequest(request);
        let calls = &self.raft.peers.get(id).repair;
        let calling = Box::pin(calls.call::<E::Runtime>(request));
        match E::timeout(self.raft.request_timeout(), calling).await {
            Ok(Ok(Body::RecordsReply(reply))) => Some(reply),
            Ok(_) => None,
            Err(_) => {
                calls.close();
                None
            }
        }
    }
}

/// Answers a peer's request for records. None if this member is stopping.
pub(crate) async fn answer(
    transfers: &Transfers,
    store: &StoreReader,
    request: RecordsRequest,
) -> Option<RecordsReply> {
    let store = store.clone();
    transfers.run(move || read(&store, &request)).await.ok()
}

/// True if the last compaction removes a record, though its sweep may not have reached it.
fn is_compacted(view: &View, record: &MissingRecord) -> bool {
    let main = record.revision.main;
    let compacted = view.compact_revision();
    let live = || view.state(&record.key, compacted).ok().flatten();
    main < compacted
        && !record.key.is_empty()
        && live().is_none_or(|live| live.mod_revision != main)
}

fn read(store: &StoreReader, request: &RecordsRequest) -> RecordsReply {
    let view = store.view();
    let mut reply = RecordsReply::default();
    let mut bytes = 0;
    for requested in request.revisions.iter().take(RECORDS_MAX) {
        let revision = Revision::new(requested.main, requested.sub);
        // Not reported as absent, which would count towards declaring the record lost. The peer asks again.
        if revision.main > view.revision() || bytes >= REPLY_BYTES {
            continue;
        }
        match view.record_at(revision) {
            Ok(Some(record)) if record.bytes().len() <= RECORD_BYTES_MAX => {
                bytes += record.bytes().len();
                let record = record.bytes().to_vec().into();
                reply.copies.push(RecordCopy { revision: Some(*requested), record });
            }
            // The store may still repair it by itself.
            Err(ReadError::Corrupt { .. })
                if !matches!(store.repair_status(revision), RepairStatus::Missing(_)) => {}
            Ok(_) | Err(_) => reply.absent.push(*requested),
        }
    }
    reply
}
