//! The operations of a transaction, and the properties that follow from its request alone.

use kvorum_proto::wire::request_op::Request;
use kvorum_proto::wire::{RangeRequest, RequestOp, TxnRequest};

/// True when a transaction cannot write, so that it needs no log entry. A nested transaction counts as a write.
pub fn is_read_only(request: &TxnRequest) -> bool {
    all_ranges(request, |_| true)
}

/// True when the client has asked for a read without a read barrier: the transaction has ranges, and all of them are
/// `serializable`.
///
/// A transaction that only compares has no way to ask for that, so it is linearizable. etcd answers it from the member's own
/// state, where it may confirm a lock that has been revoked.
pub fn is_serializable(request: &TxnRequest) -> bool {
    let has_operations = !request.success.is_empty() || !request.failure.is_empty();
    has_operations && all_ranges(request, |range| range.serializable)
}

/// All operations in both branches of a transaction. Nested transactions are replaced by their own operations.
pub fn operations(request: &TxnRequest) -> impl Iterator<Item = &Request> {
    let mut open = vec![request.success.iter().chain(&request.failure)];
    std::iter::from_fn(move || {
        loop {
            match open.last_mut()?.next().map(|operation| &operation.request) {
                Some(Some(Request::RequestTxn(nested))) => {
                    open.push(nested.success.iter().chain(&nested.failure));
                }
                Some(Some(found)) => return Some(found),
                Some(None) => {}
                None => drop(open.pop()),
            }
        }
    })
}

/// True when a transaction, or one nested in it, may put a key.
pub fn may_put(request: &TxnRequest) -> bool {
    operations(request).any(|operation| matches!(operation, Request::RequestPut(_)))
}

/// True when the state machine refuses a transaction while the alarm NOSPACE stands, because one of its branches has a
/// put. Nested transactions are ignored, as in version 0.1.0, so that members of all versions apply an entry alike. Who
/// proposes a transaction checks them with [`may_put`].
pub fn has_put(request: &TxnRequest) -> bool {
    let is_put = |operation: &RequestOp| matches!(operation.request, Some(Request::RequestPut(_)));
    request.success.iter().chain(&request.failure).any(is_put)
}

fn all_ranges(request: &TxnRequest, accepts: impl Fn(&RangeRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|operation| {
        matches!(&operation.request, Some(Request::RequestRange(range)) if accepts(range))
    })
}
