//! A candidate: one waiting key in the queue of a lock or an election.

use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::{Reply, validate};
use kvorum_mvcc::{Read, View};
use kvorum_proto::api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::response_op::Response;
use kvorum_proto::wire::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, ResponseHeader,
    TxnRequest, TxnResponse,
};
use kvorum_types::LeaseId;
use kvorum_watch::Filters;
use prost::Message;
use tokio::time::sleep;

use super::key_watch::KeyWatch;
use super::queue_range::{QueueRange, linearizable_view};
use super::relayed;
use super::session::Session;
use super::task::CallEnded;
use crate::api::errors::CallError;
use crate::api::grpc::context::Permitted;
use crate::api::grpc::context::queue_keys::QueueEntry;

/// Pause between a failed attempt to leave the queue and the next one.
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A caller that waits until all keys created before its own are gone.
pub(super) struct Candidate {
    queue: QueueRange,
    pub(super) session: Session,
    pub(super) key: Bytes,
    /// Revision at which the key was created, which distinguishes it from a later key of the same lease.
    pub(super) created: i64,
    entry: QueueEntry,
    /// Header of the transaction that found or created the key.
    pub(super) header: Option<ResponseHeader>,
    /// Value of the key, if it existed before this call.
    pub(super) value: Option<Bytes>,
}

/// Result of a wait that ended without the lock or leadership.
pub(super) enum WaitError {
    /// The key is gone, most likely because its lease expired.
    Lost,
    /// The client has gone away.
    CallEnded,
    Failed(CallError),
}

impl From<CallError> for WaitError {
    fn from(error: CallError) -> WaitError {
        WaitError::Failed(relayed(error))
    }
}

impl Candidate {
    /// Creates the session's key below `name`. An existing key keeps its place and its value, and nothing is written.
    ///
    /// Earlier keys are looked up afterwards, in this member's state, so that applying the transaction needs no
    /// sorting.
    pub(super) async fn enter(
        context: &Permitted,
        session: Session,
        name: &[u8],
        value: Bytes,
    ) -> Result<Candidate, CallError> {
        let queue = QueueRange::below(name);
        let key = queue.key_of(session.lease);
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let put =
            PutRequest { key: key.clone(), value, lease: session.lease.0, ..PutRequest::default() };
        // Register first: an earlier call of the same lease that is cancelled now then leaves the key to this one.
        let entry = context.queue_keys.join(key.clone());
        let entered = txn(
            context,
            TxnRequest {
                compare: vec![is_created_at(&key, 0)],
                success: vec![operation(Request::RequestPut(put))],
                failure: vec![operation(Request::RequestRange(get))],
            },
        );
        let entered = entered.await?;
        let found = if entered.succeeded { None } else { read_by(&entered, 0) };
        if entered.succeeded {
            entry.set_created();
        }
        let revision = entered.header.ok_or(CallError::Internal)?.revision;
        let created = found.as_ref().map_or(revision, KeyValue::create_revision);
        Ok(Candidate {
            queue,
            session,
            key,
            created,
            entry,
            header: entered.header,
            value: found.map(|found| Bytes::copy_from_slice(found.value())),
        })
    }

    /// Waits until all keys created before this one are gone. Returns the header of the response that proved it, while
    /// this key still existed.
    pub(super) async fn wait_turn(
        &self,
        context: &Permitted,
        ended: &mut CallEnded,
    ) -> Result<Option<ResponseHeader>, WaitError> {
        // A member has applied every transaction that it has answered, so its own view is recent enough.
        let view = context.view()?;
        if self.is_first(context, view).await? {
            // The client may have gone away before its turn came.
            return if ended.is_now() { Err(WaitError::CallEnded) } else { Ok(self.header) };
        }
        let waiting = self.session.alive_while(context, self.wait(context));
        tokio::select! {
            biased;
            () = ended.wait() => Err(WaitError::CallEnded),
            waited = waiting => waited.map(|revision| context.header(revision)),
        }
    }

    /// True if the key still exists and is the oldest.
    async fn is_first(&self, context: &Permitted, view: View) -> Result<bool, CallError> {
        let own = view.state(&self.key, 0).map_err(|error| context.read_error(error))?;
        if own.is_none_or(|own| own.create_revision != self.created) {
            return Ok(false);
        }
        let before = self.queue.find_last_before(context, view, self.created).await;
        before.map(|before| before.is_none())
    }

    async fn wait(&self, context: &Permitted) -> Result<i64, WaitError> {
        let deletes = Filters { no_put: true, no_delete: false };
        loop {
            let view = linearizable_view(context).await?;
            let revision = view.revision();
            let own = view.state(&self.key, 0).map_err(|error| context.read_error(error))?;
            if own.is_none_or(|own| own.create_revision != self.created) {
                return Err(WaitError::Lost);
            }
            let before = self.queue.find_last_before(context, view, self.created).await?;
            let Some(before) = before else { return Ok(revision) };
            let key_watch = KeyWatch::open(context)?;
            let before = Bytes::copy_from_slice(before.key());
            for key in [before, self.key.clone()] {
                key_watch.watch(key, Bytes::new(), revision.saturating_add(1), deletes);
            }
            // One of the two keys was deleted, or the watch was cancelled by a compaction: check again.
            key_watch.next().await?;
        }
    }

    /// Changes the value of the key.
    pub(super) async fn set_value(
        &self,
        context: &Permitted,
        value: Bytes,
    ) -> Result<(), WaitError> {
        let lease = self.session.lease;
        let put = put_if_created_at(context, &self.key, self.created, value, lease).await?;
        if put.succeeded { Ok(()) } else { Err(WaitError::Lost) }
    }

    /// Leaves the queue. Retries until the key is deleted, or gone with its lease.
    pub(super) async fn leave(&self, context: &Permitted) {
        let context = &context.as_member();
        if self.session.end(context).await || !self.entry.should_delete() {
            return;
        }
        loop {
            let deleted = delete_if_created_at(context, &self.key, self.created);
            let is_left = deleted.await.is_ok();
            let member = &context.components.member;
            let is_lease_gone = !member.has_lease(context.permit(), self.session.lease);
            if is_left || is_lease_gone || *context.is_closing.borrow() {
                return;
            }
            sleep(LEAVE_RETRY_INTERVAL).await;
        }
    }
}

/// Deletes a key, if it is still the one created at revision `created`.
pub(super) async fn delete_if_created_at(
    context: &Permitted,
    key: &Bytes,
    created: i64,
) -> Result<TxnResponse, CallError> {
    let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
    let request = TxnRequest {
        compare: vec![is_created_at(key, created)],
        success: vec![operation(Request::RequestDeleteRange(delete))],
        failure: Vec::new(),
    };
    txn(context, request).await
}

/// Sets a key, if it is still the one created at revision `created`.
pub(super) async fn put_if_created_at(
    context: &Permitted,
    key: &Bytes,
    created: i64,
    value: Bytes,
    lease: LeaseId,
) -> Result<TxnResponse, CallError> {
    let put = PutRequest { key: key.clone(), value, lease: lease.0, ..PutRequest::default() };
    let request = TxnRequest {
        compare: vec![is_created_at(key, created)],
        success: vec![operation(Request::RequestPut(put))],
        failure: Vec::new(),
    };
    txn(context, request).await
}

async fn txn(context: &Permitted, request: TxnRequest) -> Result<TxnResponse, CallError> {
    let applying = async {
        validate::txn(&request, context.components.config.clients.limits.max_txn_ops)?;
        match context.propose(CommandKind::Txn, request.encode_to_vec().into()).await? {
            Reply::Txn(mut response) => {
                context.fill(&mut response.header);
                Ok(response)
            }
            _ => Err(CallError::Internal),
        }
    };
    applying.await.map_err(relayed)
}

/// Compares the revision at which a key was created; 0 means that it does not exist.
fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    }
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// The key-value that an operation of a transaction has read.
fn read_by(response: &TxnResponse, operation: usize) -> Option<KeyValue> {
    match response.responses.get(operation)?.response.as_ref()? {
        Response::ResponseRange(range) => range.kvs.first().cloned(),
        _ => None,
    }
}
