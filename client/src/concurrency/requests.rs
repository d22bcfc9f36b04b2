//! Requests about the keys of a queue.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::compare::{CompareResult, TargetUnion};
use kvorum_proto::api::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::etcdserverpb::{Compare, RangeRequest, RequestOp, TxnResponse};
use kvorum_proto::api::mvccpb::KeyValue;

use super::claims::KeyRevisions;
use super::session::Session;
use crate::error::Error;
use crate::range::prefix_end;
use crate::txn;

/// Deletes the session's key if it was last written at `revision`. Returns true if it was deleted.
pub(super) async fn delete_if_written_at(
    session: &Session,
    key: &Bytes,
    revision: i64,
) -> Result<bool, Error> {
    let is_unchanged = txn::key(key.clone()).is_at_revision(revision);
    Ok(delete_if(session, key, is_unchanged).await?.succeeded)
}

/// Deletes the session's key if `compare` holds. `succeeded` in the answer says whether it did.
pub(super) async fn delete_if(
    session: &Session,
    key: &Bytes,
    compare: Compare,
) -> Result<TxnResponse, Error> {
    session.client().txn(txn::when(compare).then(txn::delete(key.clone())).into()).await
}

/// Reads the revisions of the session's key; `None` if it does not exist.
pub(super) async fn read(session: &Session, key: &Bytes) -> Result<Option<KeyRevisions>, Error> {
    let answer = session.client().range(own_request(key)).await?;
    let seen =
        |kv: &KeyValue| KeyRevisions { created: kv.create_revision, written: kv.mod_revision };
    Ok(answer.kvs.first().map(seen))
}

/// A request for this key alone.
pub(super) fn own_request(key: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), ..Default::default() }
}

/// A comparison that holds if the key was created at `revision`; 0 means that the key does not exist.
pub(super) fn created_at(key: &Bytes, revision: i64) -> Compare {
    txn::key(key.clone()).compare(CompareResult::Equal, TargetUnion::CreateRevision(revision))
}

/// A request for the key that was created first under the prefix.
pub(super) fn first_request(prefix: &Bytes) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..Default::default()
    }
}

pub(super) fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}
