//! Short constructors of requests.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use kvorum_proto::wire::request_op::Request;
use kvorum_proto::wire::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

/// The range end for all keys with the prefix `prefix`, whose last byte must not be 0xff.
pub fn prefix_end(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// Reads one key.
pub fn get(key: &Bytes) -> RangeRequest {
    RangeRequest { key: key.clone(), ..RangeRequest::default() }
}

/// Reads all keys with a prefix.
pub fn list(prefix: &str) -> RangeRequest {
    let (key, range_end) = (Bytes::copy_from_slice(prefix.as_bytes()), prefix_end(prefix));
    RangeRequest { key, range_end, ..RangeRequest::default() }
}

/// Sets a key.
pub fn put(key: &Bytes, value: Bytes) -> PutRequest {
    PutRequest { key: key.clone(), value, ..PutRequest::default() }
}

/// Deletes a key.
pub fn delete(key: &Bytes) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() }
}

/// An operation of a transaction.
pub fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// A put as an operation of a transaction.
pub fn put_op(request: PutRequest) -> RequestOp {
    op(Request::RequestPut(request))
}

/// A read as an operation of a transaction.
pub fn range_op(request: RangeRequest) -> RequestOp {
    op(Request::RequestRange(request))
}

/// A deletion as an operation of a transaction.
pub fn delete_op(request: DeleteRangeRequest) -> RequestOp {
    op(Request::RequestDeleteRange(request))
}

/// A nested transaction.
pub fn txn_op(request: TxnRequest) -> RequestOp {
    op(Request::RequestTxn(request))
}

fn compare(key: &Bytes, target: CompareTarget, union: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: key.clone(),
        range_end: Bytes::new(),
        target_union: Some(union),
    }
}

/// Compares the mod revision of a key; 0 means that the key does not exist.
pub fn modified_at(key: &Bytes, revision: i64) -> Compare {
    compare(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
}

/// Compares the create revision of a key; 0 means that the key does not exist.
pub fn created_at(key: &Bytes, revision: i64) -> Compare {
    compare(key, CompareTarget::Create, TargetUnion::CreateRevision(revision))
}

/// Compares the version of a key.
pub fn has_version(key: &Bytes, version: i64) -> Compare {
    compare(key, CompareTarget::Version, TargetUnion::Version(version))
}

/// Compares the value of a key.
pub fn holds(key: &Bytes, value: Bytes) -> Compare {
    compare(key, CompareTarget::Value, TargetUnion::Value(value))
}
