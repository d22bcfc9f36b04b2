//! A candidate: one waiting key in the queue of a lock or an election.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use kvorum_machine::{Reply, validate};
use kvorum_mvcc::{Read, View};
use kvorum_proto::api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::response_op::Response;
use kvorum_proto::wire::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, ResponseHeader,
    TxnRequest, TxnResponse,
};
use kvorum_types::LeaseId;
use kvorum_watch::Filters;
use prost::Message;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::sleep;

use super::key_watch::KeyWatch;
use super::queue_range::{QueueRange, linearizable_view};
use super::session::Session;
use crate::api::audit::Recorder;
use crate::api::errors::CallError;
use crate::api::grpc::context::PermittedCall;
use crate::api::grpc::context::queue_keys::QueueEntry;

/// Pause between a failed attempt to leave the queue and the next one.
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Estimated memory of the task of a call that waits for other clients, and of its watcher.
const WAITING_BYTES: usize = 8 << 10;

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
        WaitError::Failed(error.relayed())
    }
}

impl Candidate {
    /// Begins a session, and creates its key below `name`. An existing key keeps its position and its value, and nothing is written.
    ///
    /// Earlier keys are looked up afterwards, in this member's state, so that applying the transaction needs no
    /// sorting.
    pub(super) async fn enter(
        client: &PermittedCall,
        lease: i64,
        name: &[u8],
        value: Bytes,
        audit: &Recorder,
    ) -> Result<Candidate, CallError> {
        let session = Session::begin(client, lease).await?;
        let queue = QueueRange::below(name);
        let key = queue.key_of(session.lease);
        let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let put =
            PutRequest { key: key.clone(), value, lease: session.lease.0, ..PutRequest::default() };
        // Register first: an earlier call of the same lease that is cancelled now then leaves the key to this one.
        let entry = client.context.queue_keys.join(key.clone());
        let put = Request::RequestPut(put);
        let entered = match if_created_at(client, &key, 0, put, Some(get)).await {
            Ok(entered) => entered,
            Err(error) => {
                drop(entry);
                session.end(client).await;
                return Err(error);
            }
        };
        audit.record_txn(&entered);
        let found = if entered.succeeded { None } else { read_by(&entered) };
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
        client: &PermittedCall,
        ended: &mut CallEnded,
    ) -> Result<Option<ResponseHeader>, WaitError> {
        // A member has applied every transaction that it has answered, so its own view is recent enough.
        let view = client.view()?;
        if self.is_first(client, view).await? {
            // The client may have gone away before its turn came.
            return if ended.is_now() { Err(WaitError::CallEnded) } else { Ok(self.header) };
        }
        let waiting = self.session.alive_while(client, self.wait(client));
        tokio::select! {
            biased;
            () = ended.wait() => Err(WaitError::CallEnded),
            denied = client.revoked(|access| access.check_write(&self.key, &[])) => Err(denied.into()),
            waited = waiting => waited.map(|revision| client.context.header(revision)),
        }
    }

    /// True if the key still exists and is the oldest.
    async fn is_first(&self, client: &PermittedCall, view: View) -> Result<bool, CallError> {
        let own = view.state(&self.key, 0).map_err(|error| client.context.read_error(error))?;
        if own.is_none_or(|own| own.create_revision != self.created) {
            return Ok(false);
        }
        let before = self.queue.find_last_before(client, view, self.created).await;
        before.map(|before| before.is_none())
    }

    async fn wait(&self, client: &PermittedCall) -> Result<i64, WaitError> {
        let deletes = Filters { no_put: true, no_delete: false };
        loop {
            let view = linearizable_view(client).await?;
            let revision = view.revision();
            let own = view.state(&self.key, 0).map_err(|error| client.context.read_error(error))?;
            if own.is_none_or(|own| own.create_revision != self.created) {
                return Err(WaitError::Lost);
            }
            let before = self.queue.find_last_before(client, view, self.created).await?;
            let Some(before) = before else { return Ok(revision) };
            // Watching only the predecessor avoids a thundering herd. The own key is watched to notice a lost lease.
            let key_watch = KeyWatch::open(client)?;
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
        client: &PermittedCall,
        value: Bytes,
        audit: &Recorder,
    ) -> Result<(), WaitError> {
        let lease = self.session.lease;
        let put = put_if_created_at(client, &self.key, self.created, value, lease).await?;
        audit.record_txn(&put);
        if put.succeeded { Ok(()) } else { Err(WaitError::Lost) }
    }

    /// Leaves the queue after a failed wait, and returns the client's error: `lost` if the key is gone.
    pub(super) async fn abort(
        &self,
        client: &PermittedCall,
        error: WaitError,
        lost: CallError,
    ) -> CallError {
        self.leave(client).await;
        match error {
            WaitError::Lost => lost,
            WaitError::CallEnded => EtcdError::Canceled.into(),
            WaitError::Failed(error) => error,
        }
    }

    /// Leaves the queue. Retries until the key is deleted, or gone with its lease.
    async fn leave(&self, client: &PermittedCall) {
        // As the member, so that the key is deleted even if the user has lost its permission meanwhile.
        let client = &client.as_member();
        if self.session.end(client).await || !self.entry.should_delete() {
            return;
        }
        loop {
            let deleted = delete_if_created_at(client, &self.key, self.created);
            let is_left = deleted.await.is_ok();
            let member = &client.context.member;
            let is_lease_gone = !member.has_lease(&client.permit, self.session.lease);
            if is_left || is_lease_gone || *client.context.is_closing.borrow() {
                return;
            }
            sleep(LEAVE_RETRY_INTERVAL).await;
        }
    }
}

/// Deletes a key, if it is still the one created at revision `created`.
pub(super) async fn delete_if_created_at(
    client: &PermittedCall,
    key: &Bytes,
    created: i64,
) -> Result<TxnResponse, CallError> {
    let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
    if_created_at(client, key, created, Request::RequestDeleteRange(delete), None).await
}

/// Sets a key, if it is still the one created at revision `created`.
pub(super) async fn put_if_created_at(
    client: &PermittedCall,
    key: &Bytes,
    created: i64,
    value: Bytes,
    lease: LeaseId,
) -> Result<TxnResponse, CallError> {
    let put = PutRequest { key: key.clone(), value, lease: lease.0, ..PutRequest::default() };
    if_created_at(client, key, created, Request::RequestPut(put), None).await
}

/// Tells the work that its call has ended.
pub(super) struct CallEnded(oneshot::Receiver<Infallible>);

impl CallEnded {
    /// True if the call has ended.
    pub(super) fn is_now(&mut self) -> bool {
        matches!(self.0.try_recv(), Err(TryRecvError::Closed))
    }

    /// Returns once the call has ended: its client went away, or its deadline has passed.
    pub(super) async fn wait(&mut self) {
        // Nothing is ever sent; the channel closes when the call is dropped.
        let _ = (&mut self.0).await;
    }
}

/// Runs `work` in its own task. If the call is cancelled, `work` is notified and continues.
pub(super) async fn run_detached<T: Send + 'static, W>(
    client: &PermittedCall,
    work: impl FnOnce(PermittedCall, CallEnded) -> W,
) -> Result<T, CallError>
where
    W: Future<Output = Result<T, CallError>> + Send + 'static,
{
    let charge = client.account.lasting(WAITING_BYTES)?;
    let (_here, ended) = oneshot::channel();
    let working = work(client.clone(), CallEnded(ended));
    let task = tokio::spawn(async move {
        let _charge = charge;
        working.await
    });
    task.await.map_err(|error| client.context.task_error(error))?
}

/// Runs `then` if a key was created at this revision, where 0 means that it does not exist. Otherwise reads `or_read`.
async fn if_created_at(
    client: &PermittedCall,
    key: &Bytes,
    created: i64,
    then: Request,
    or_read: Option<RangeRequest>,
) -> Result<TxnResponse, CallError> {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(TargetUnion::CreateRevision(created)),
    };
    let operation = |request| RequestOp { request: Some(request) };
    let failure = or_read.map(Request::RequestRange).map(operation).into_iter().collect();
    let request = TxnRequest { compare: vec![compare], success: vec![operation(then)], failure };
    let operations_max = client.context.config.clients.limits.max_txn_ops;
    validate::txn(&request, operations_max).map_err(|error| CallError::from(error).relayed())?;
    let reply = client.write(CommandKind::Txn, request.encode_to_vec().into()).await;
    let Reply::Txn(mut response) = reply.map_err(CallError::relayed)? else {
        return Err(CallError::Internal.relayed());
    };
    client.context.fill(&mut response.header);
    Ok(response)
}

/// The key-value that the first operation of a transaction has read.
fn read_by(response: &TxnResponse) -> Option<KeyValue> {
    match response.responses.first()?.response.as_ref()? {
        Response::ResponseRange(range) => range.kvs.first().cloned(),
        _ => None,
    }
}
