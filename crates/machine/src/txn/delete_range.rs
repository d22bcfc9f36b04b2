//! The delete-range command, alone or in a transaction.

use kvorum_mvcc::{Read, WriteTxn};
use kvorum_proto::wire::{DeleteRangeRequest, DeleteRangeResponse, RangeRequest};
use kvorum_types::KeyRange;

use crate::deferred::ReadList;
use crate::leases::Attachments;
use crate::range;

/// Deletes the keys, and returns a response if there is a list for its `reads`. The revision changes only if a key was
/// deleted.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    attachments: &mut Attachments,
    request: &DeleteRangeRequest,
    mut reads: Option<&mut ReadList>,
) -> Option<DeleteRangeResponse> {
    let key = request.key.clone();
    let range_end = request.range_end.clone();
    let keys = KeyRange::from_wire(key.clone(), range_end.clone());
    if let Some(reads) = &mut reads {
        let previous = RangeRequest { key, range_end, ..RangeRequest::default() };
        reads.add(txn, request.prev_kv.then_some(previous));
    }
    let deleted = i64::try_from(txn.delete_range(&keys)).unwrap_or(i64::MAX);
    attachments.deleted(keys);
    let header = range::header(txn.revision());
    reads.map(|_| DeleteRangeResponse { header, deleted, prev_kvs: Vec::new() })
}
