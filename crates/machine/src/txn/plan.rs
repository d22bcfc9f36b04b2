//! The plan of a transaction: the operations that its compares select.

use kvorum_mvcc as mvcc;
use kvorum_mvcc::Read;
use kvorum_proto::wire::request_op::Request;
use kvorum_proto::wire::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use kvorum_types::KeyRange;

use crate::txn::compare;

/// One step of a transaction's plan, made after all compares are evaluated.
pub(super) enum Step<'a> {
    /// Start of the outermost or a nested transaction.
    Enter {
        succeeded: bool,
        operation_count: usize,
    },
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    DeleteRange(&'a DeleteRangeRequest),
    /// End of the transaction entered last.
    Leave,
}

/// Evaluates all compares and lists the selected operations.
pub(super) fn plan<'a>(
    read: &impl Read,
    request: &'a TxnRequest,
) -> Result<Vec<Step<'a>>, mvcc::ReadError> {
    let mut steps = Vec::with_capacity(request.success.len() + 2);
    let mut branches = vec![enter(read, request, &mut steps)?.iter()];
    while let Some(branch) = branches.last_mut() {
        match branch.next().map(|operation| &operation.request) {
            Some(Some(Request::RequestRange(request))) => steps.push(Step::Range(request)),
            Some(Some(Request::RequestPut(request))) => steps.push(Step::Put(request)),
            Some(Some(Request::RequestDeleteRange(request))) => {
                steps.push(Step::DeleteRange(request));
            }
            Some(Some(Request::RequestTxn(nested))) => {
                branches.push(enter(read, nested, &mut steps)?.iter());
            }
            // Validation has already refused empty operations.
            Some(None) => {}
            None => {
                steps.push(Step::Leave);
                branches.pop();
            }
        }
    }
    Ok(steps)
}

/// Evaluates the compares of a transaction and returns the operations of the selected branch.
fn enter<'a>(
    read: &impl Read,
    request: &'a TxnRequest,
    steps: &mut Vec<Step<'a>>,
) -> Result<&'a [RequestOp], mvcc::ReadError> {
    let succeeded = compare::all_hold(read, &request.compare)?;
    let operations = if succeeded { &request.success } else { &request.failure };
    steps.push(Step::Enter { succeeded, operation_count: operations.len() });
    Ok(operations)
}

/// The keys whose current records the machine may read to apply a transaction, in either branch: for compares of values and
/// leases, and for puts that keep one of these.
pub fn records_read(request: &TxnRequest) -> Vec<KeyRange> {
    let mut keys = Vec::new();
    let mut nested = Vec::new();
    let mut next = Some(request);
    while let Some(txn) = next {
        let reading = txn.compare.iter().filter(|compare| compare::needs_record(compare));
        keys.extend(reading.map(|it| KeyRange::from_wire(it.key.clone(), it.range_end.clone())));
        for operation in txn.success.iter().chain(&txn.failure) {
            match &operation.request {
                Some(Request::RequestTxn(inner)) => nested.push(inner),
                Some(Request::RequestPut(put)) if put.ignore_value || put.ignore_lease => {
                    keys.push(KeyRange::point(put.key.clone()));
                }
                _ => {}
            }
        }
        next = nested.pop();
    }
    keys
}
