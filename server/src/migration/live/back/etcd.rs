//! The etcd that replays the revisions of a kvorum.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt, stream};
use kvorum_client::{EtcdError, KeepAlive};
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_types::key_after;

use super::pipeline::{RevisionPipeline, divided};
use crate::migration::live::changes::Revision;
use crate::migration::live::error::{BackError, MigrateError, Result};
use crate::migration::live::remote::Remote;
use crate::migration::live::replica::{Grant, LeaseChanges, Page, Replica};
use crate::migration::relay::EVERY_KEY;

/// Number of leases that are granted at a time.
const GRANTS_MAX: usize = 16;
/// Number of keys that are compared at a time.
const PAGE_KEYS: i64 = 256;

/// An etcd that nobody else writes to.
pub(super) struct Etcd {
    pub(super) remote: Remote,
    revision: Cell<i64>,
    /// Its leases, which are kept alive.
    leases: RefCell<BTreeMap<i64, KeepAlive>>,
}

impl Etcd {
    /// Begins with the present state, and keeps all leases alive from now on.
    pub(super) async fn open(remote: Remote) -> Result<Etcd> {
        let revision = remote.revision(true).await?;
        let leases = remote.leases().await?.into_iter();
        let leases = leases.map(|id| (id, remote.client.keep_alive(id))).collect();
        Ok(Etcd { remote, revision: Cell::new(revision), leases: RefCell::new(leases) })
    }

    /// Replays revisions with many requests in flight.
    async fn replay_pipelined(&self, revisions: &[Revision]) -> Result<()> {
        let last = revisions.last().map_or(self.revision(), |last| last.main);
        let mut pipeline = RevisionPipeline::new(revisions);
        let mut answers = FuturesUnordered::new();
        loop {
            while let Some((span, request)) = pipeline.next() {
                answers.push(async move { (span, txn(&self.remote, &request).await) });
            }
            let Some((span, answer)) = answers.next().await else { break };
            pipeline.answer(span, &answer?)?;
            self.revision.set(pipeline.applied());
        }
        assert_eq!(self.revision(), last, "requests are sent until the etcd has all revisions");
        for revision in pipeline.unconfirmed() {
            self.check(revision).await?;
        }
        Ok(())
    }

    /// Fails unless the etcd has exactly the changes of a revision, which it may have got from somebody else.
    async fn check(&self, revision: &Revision) -> Result<()> {
        let mut last = BTreeMap::new();
        for event in &revision.events {
            let Some(kv) = &event.kv else { continue };
            last.insert(&kv.key, (event.r#type() == EventType::Put).then_some(kv));
        }
        for (key, expected) in last {
            let key = key.clone();
            let revision = revision.main;
            let question = pb::RangeRequest { key, revision, ..pb::RangeRequest::default() };
            let found = self.remote.range(question).await?.unwrap_or_default();
            if found.kvs.first() != expected {
                return Err(
                    BackError::ChangedByOthers { found: revision, expected: revision }.into()
                );
            }
        }
        Ok(())
    }

    /// Replays a revision with many deletions and nothing else.
    async fn replay_deletion(&self, source: &Remote, revision: &Revision) -> Result<()> {
        // If the answer to the first attempt was lost, the next one changes nothing.
        let answer = txn(&self.remote, &deletions(source, revision).await?).await?;
        let found = answer.header.map_or(0, |header| header.revision);
        if found != revision.main {
            return Err(BackError::ChangedByOthers { found, expected: revision.main }.into());
        }
        self.revision.set(found);
        Ok(())
    }

    async fn grant(&self, grants: &[Grant]) -> Result<()> {
        let remote = &self.remote;
        let granting = stream::iter(grants).map(|&Grant { id, ttl }| async move {
            remote.once(remote.client.lease_grant(ttl, id).await, EtcdError::LeaseExist)?;
            Ok::<_, MigrateError>((id, remote.client.keep_alive(id)))
        });
        let granted: Vec<_> = granting.buffer_unordered(GRANTS_MAX).try_collect().await?;
        self.leases.borrow_mut().extend(granted);
        Ok(())
    }
}

impl Replica for Etcd {
    fn revision(&self) -> i64 {
        self.revision.get()
    }

    fn has_lease(&self, id: i64) -> bool {
        self.leases.borrow().contains_key(&id)
    }

    fn lease_ids(&self) -> BTreeSet<i64> {
        self.leases.borrow().keys().copied().collect()
    }

    async fn apply(&self, source: &Remote, grants: &[Grant], revisions: &[Revision]) -> Result<()> {
        self.grant(grants).await?;
        for part in revisions.chunk_by(|a, b| !a.is_large_deletion() && !b.is_large_deletion()) {
            match part {
                [only] if only.is_large_deletion() => self.replay_deletion(source, only).await?,
                _ => self.replay_pipelined(part).await?,
            }
        }
        Ok(())
    }

    async fn change_leases(&self, LeaseChanges { granted, ended }: LeaseChanges) -> Result<bool> {
        let remote = &self.remote;
        let mut was_equal = granted.is_empty();
        self.grant(&granted).await?;
        for id in ended {
            if remote.checked(remote.client.lease_time_to_live(id, true).await)?.keys.is_empty() {
                self.leases.borrow_mut().remove(&id);
                remote.once(remote.client.lease_revoke(id).await, EtcdError::LeaseNotFound)?;
                was_equal = false;
            }
        }
        Ok(was_equal)
    }

    async fn compact(&self, revision: i64) -> Result<()> {
        if revision <= 0 || revision > self.revision() {
            return Ok(());
        }
        let request = pb::CompactionRequest { revision, physical: false };
        self.remote.once(self.remote.client.compact(request).await, EtcdError::Compacted)
    }

    async fn hash(&self, revision: i64) -> Result<Option<(u32, i64)>> {
        Ok(self.remote.hash(revision).await?.map(|hashed| (hashed.hash, hashed.compact_revision)))
    }

    async fn page(&self, revision: i64, key: Bytes) -> Result<Option<Page>> {
        let range_end = EVERY_KEY;
        let limit = PAGE_KEYS;
        let request = pb::RangeRequest { key, range_end, revision, limit, ..Default::default() };
        let found = self.remote.range(request).await?;
        Ok(found.map(|found| Page { is_last: !found.more, keys: found.kvs }))
    }
}

/// Makes a transaction. It may be sent twice, so the second time must do no harm.
async fn txn(etcd: &Remote, request: &pb::TxnRequest) -> Result<pb::TxnResponse> {
    etcd.repeatable("/etcdserverpb.KV/Txn", request).await
}

/// The transaction for many deletions. Keys that had no live keys between them are deleted as a range.
async fn deletions(source: &Remote, revision: &Revision) -> Result<pb::TxnRequest> {
    let events = revision.events.iter().filter_map(|event| Some(&event.kv.as_ref()?.key));
    let keys: Vec<&Bytes> = events.collect();
    let mut open: Vec<&[&Bytes]> = keys.chunk_by(|one, next| one < next).rev().collect();
    let mut success = Vec::new();
    while let Some(run) = open.pop() {
        let &[first, .., last] = run else {
            success.extend(run.first().map(|key| deletion(key, Bytes::new())));
            continue;
        };
        let live = source.count(first, key_after(last), revision.main - 1).await?;
        if live.ok_or(BackError::Compacted(revision.main))? == run.len() as i64 {
            success.push(deletion(first, key_after(last)));
        } else {
            let (left, right) = run.split_at(run.len() / 2);
            open.extend([right, left]);
        }
    }
    Ok(divided(pb::TxnRequest { success, ..pb::TxnRequest::default() }))
}

fn deletion(key: &Bytes, range_end: Bytes) -> pb::RequestOp {
    let deletion = pb::DeleteRangeRequest { key: key.clone(), range_end, prev_kv: false };
    pb::RequestOp { request: Some(Request::RequestDeleteRange(deletion)) }
}
