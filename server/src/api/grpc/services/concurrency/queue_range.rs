//! Lookup of queue keys by creation order.

use bytes::Bytes;
use kvorum_machine::range;
use kvorum_mvcc::View;
use kvorum_proto::api::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvorum_proto::wire::{KeyValue, RangeRequest};
use kvorum_types::LeaseId;

use crate::api::errors::CallError;
use crate::api::grpc::call::reads;
use crate::api::grpc::context::PermittedCall;
use crate::limits::memory::Use;

/// Separator between the name and the lease id in a key.
const SEPARATOR: u8 = b'/';

/// The range of all queue keys below a name.
#[derive(Clone, Debug)]
pub(super) struct QueueRange {
    pub(super) first: Bytes,
    pub(super) end: Bytes,
}

impl QueueRange {
    pub(super) fn below(name: &[u8]) -> QueueRange {
        let with = |last: u8| Bytes::from([name, &[last]].concat());
        QueueRange { first: with(SEPARATOR), end: with(SEPARATOR + 1) }
    }

    /// The queue key of a lease, in the format of etcd's clients.
    pub(super) fn key_of(&self, lease: LeaseId) -> Bytes {
        let sign = if lease.0 < 0 { "-" } else { "" };
        let lease = format!("{sign}{:x}", lease.0.unsigned_abs());
        Bytes::from([&self.first, lease.as_bytes()].concat())
    }

    /// A request for the oldest key.
    fn created_first(&self) -> RangeRequest {
        self.by_creation(SortOrder::Ascend)
    }

    /// A request for the newest key that was created before `revision`.
    fn created_last_before(&self, revision: i64) -> RangeRequest {
        let max_create_revision = revision.saturating_sub(1);
        RangeRequest { max_create_revision, ..self.by_creation(SortOrder::Descend) }
    }

    fn by_creation(&self, order: SortOrder) -> RangeRequest {
        RangeRequest {
            key: self.first.clone(),
            range_end: self.end.clone(),
            limit: 1,
            sort_order: order.into(),
            sort_target: SortTarget::Create.into(),
            // The creation order is in the index, so the values need not be read.
            keys_only: true,
            ..RangeRequest::default()
        }
    }

    /// Finds the oldest key.
    pub(super) async fn find_first(
        &self,
        client: &PermittedCall,
        view: View,
    ) -> Result<Option<Bytes>, CallError> {
        let first = find_one(client, view, self.created_first()).await?;
        Ok(first.map(|first| Bytes::copy_from_slice(first.key())))
    }

    /// Finds the newest key that was created before `revision`.
    pub(super) async fn find_last_before(
        &self,
        client: &PermittedCall,
        view: View,
        revision: i64,
    ) -> Result<Option<KeyValue>, CallError> {
        find_one(client, view, self.created_last_before(revision)).await
    }
}

/// A view that includes every write acknowledged before the call.
pub(super) async fn linearizable_view(client: &PermittedCall) -> Result<View, CallError> {
    client.context.admit_read(false).await.map_err(CallError::relayed)?;
    client.view().map_err(CallError::relayed)
}

async fn find_one(
    client: &PermittedCall,
    view: View,
    request: RangeRequest,
) -> Result<Option<KeyValue>, CallError> {
    let is_large = reads::is_large_range(&view, &request);
    let account = client.account.clone();
    let found = client.context.read(view, is_large, move |view| {
        // Charged without a check: a refused caller would lose its position in the queue.
        let mut charge = account.empty(Use::Reserved);
        charge.resize(reads::estimated_bytes(view, &request));
        range::range(view, &request)
    });
    Ok(found.await.map_err(CallError::relayed)?.kvs.into_iter().next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_as_etcds_clients_name_them() {
        let queue = QueueRange::below(b"my-lock");
        assert_eq!((&*queue.first, &*queue.end), (&b"my-lock/"[..], &b"my-lock0"[..]));
        assert_eq!(queue.key_of(LeaseId(0x33a1)), "my-lock/33a1");
        assert_eq!(queue.key_of(LeaseId(i64::MAX)), "my-lock/7fffffffffffffff");
        assert_eq!(queue.key_of(LeaseId(-78)), "my-lock/-4e");
        assert_eq!(queue.key_of(LeaseId(i64::MIN)), "my-lock/-8000000000000000");
        assert_eq!(QueueRange::below(b"").key_of(LeaseId(1)), "/1");
    }
}
