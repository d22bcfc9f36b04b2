//! The calls of the KV service that have one response.

use std::convert::identity;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_machine::{AlarmKind, Reply, range, txn, validate};
use kvorum_mvcc::View;
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, TxnRequest,
    request_op::Request,
};
use kvorum_types::KeyRange;
use prost::Message;
use tokio::time::sleep;

use super::written;
use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::reads;
use crate::api::grpc::context::Context;
use crate::api::grpc::wire::reply::{Answered, frame};
use crate::limits::memory::{Account, Charge};

/// Interval at which a physical compaction is checked for completion.
const RECLAIM_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Reads keys at the newest or an older revision. As in etcd, a learner answers serializable reads.
pub(crate) async fn range(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: RangeRequest = call.decode()?;
    let context = call.context;
    context.admit(call.headers, request.serializable)?;
    validate::range(&request)?;
    context.telemetry.metrics.events.ranges.increment();
    let since = Instant::now();
    let answer = read_range(&call, request, identity).await;
    context.telemetry.metrics.operations.count_range(since, answer.is_ok());
    context.telemetry.slow_requests.read(since, || format_range(&call));
    answer
}

/// The range of a slow request, for the log.
fn format_range(call: &Call<'_>) -> String {
    let request: RangeRequest = call.decode().unwrap_or_default();
    let [key, end] = [&request.key, &request.range_end].map(|key| key.escape_ascii());
    format!(
        "key:\"{key}\" range_end:\"{end}\" limit:{} revision:{}",
        request.limit, request.revision
    )
}

/// Reads a whole range, and encodes the message that `wrap` makes of the response.
pub(super) async fn read_range<M: Message + 'static>(
    call: &Call<'_>,
    request: RangeRequest,
    wrap: impl Fn(RangeResponse) -> M + Send + 'static,
) -> Result<Bytes, CallError> {
    call.context.admit_read(request.serializable).await?;
    let view = call.context.view(&call.permit)?;
    let size = reads::size_of_range(&view, &request);
    let read = move |context: &Context, view: &View| {
        let mut response = range::range(view, &request)?;
        context.fill(&mut response.header);
        Ok(wrap(response))
    };
    call.reads().answer_from(view, size, read).await
}

/// Sets a key.
pub(crate) async fn put(call: Call<'_>) -> Result<Answered, CallError> {
    let request: PutRequest = call.accept()?;
    let context = call.context;
    validate::put(&request)?;
    context.resources.memory_limit.admit_put()?;
    // The applier reads the old record, which must not be corrupt.
    if request.ignore_value || request.ignore_lease {
        let key = vec![KeyRange::point(request.key.clone())];
        Box::pin(context.admit_applier_reads(&call.permit, key)).await?;
    }
    let retained_bytes =
        reads::retained_bytes(context.member.store(&call.permit), [&request].into_iter());
    let _reservation = reserve(call.account(), retained_bytes).await?;
    context.admit_bytes(call.encoded.len() + retained_bytes.unwrap_or(0)).await?;
    let reads = call.reads();
    let client = Some(call.account().client());
    let reply = context.propose(&call.permit, client, CommandKind::Put, call.encoded).await?;
    call.audit.record(&reply.reply);
    let select = |reply| if let Reply::Put(response) = reply { Some(response) } else { None };
    written::answer(reads, reply, select).await
}

/// Deletes keys.
pub(crate) async fn delete_range(call: Call<'_>) -> Result<Answered, CallError> {
    let request: DeleteRangeRequest = call.accept()?;
    let context = call.context;
    validate::delete_range(&request)?;
    let bytes = reads::previous_bytes(context.member.store(&call.permit), &request);
    admit_response(call.account(), bytes).await?;
    let reads = call.reads();
    let client = Some(call.account().client());
    let reply =
        context.propose(&call.permit, client, CommandKind::DeleteRange, call.encoded).await?;
    call.audit.record(&reply.reply);
    let select =
        |reply| if let Reply::DeleteRange(response) = reply { Some(response) } else { None };
    written::answer(reads, reply, select).await
}

/// Runs a transaction. One that can only read leaves no entry in the log.
pub(crate) async fn txn(call: Call<'_>) -> Result<Answered, CallError> {
    let request: TxnRequest = call.accept()?;
    let context = call.context;
    validate::txn(&request, context.config.clients.limits.max_txn_ops)?;
    if txn::is_read_only(&request) {
        let since = Instant::now();
        let answer = read_only_txn(&call, request).await;
        context.telemetry.metrics.operations.requests.count_read_only_txn(since, answer.is_ok());
        return answer.map(Answered::One);
    }
    // A corrupt record would stop the applier, so the write waits here for its repair.
    let keys = txn::records_read(&request);
    if !keys.is_empty() {
        Box::pin(context.admit_applier_reads(&call.permit, keys)).await?;
    }
    // A put with `ignore_value` writes bytes that its request does not hold. They count too.
    let puts = txn::operations(&request).filter_map(|operation| match operation {
        Request::RequestPut(put) => Some(put),
        _ => None,
    });
    let retained_bytes = reads::retained_bytes(context.member.store(&call.permit), puts);
    let _reservation = reserve(call.account(), retained_bytes).await?;
    if txn::may_put(&request) {
        context.resources.memory_limit.admit_put()?;
        context.admit_bytes(call.encoded.len() + retained_bytes.unwrap_or(0)).await?;
        if !txn::has_put(&request) {
            admit_nested_puts(context).await?;
        }
    }
    let bytes = reads::bytes_beside_writes(context.member.store(&call.permit), &request);
    admit_response(call.account(), bytes).await?;
    let reads = call.reads();
    let client = Some(call.account().client());
    let reply = context.propose(&call.permit, client, CommandKind::Txn, call.encoded).await?;
    call.audit.record(&reply.reply);
    let select = |reply| if let Reply::Txn(response) = reply { Some(response) } else { None };
    written::answer(reads, reply, select).await
}

/// Refuses a write whose response of about this many bytes would not fit into memory now. Once it is proposed, it is
/// answered in any case.
async fn admit_response(account: &Account, bytes: Option<usize>) -> Result<(), CallError> {
    reserve(account, bytes).await.map(drop)
}

/// Reserves memory for values of about this many bytes: as they are read, and as they are written or encoded.
async fn reserve(account: &Account, bytes: Option<usize>) -> Result<Option<Charge>, CallError> {
    let Some(bytes) = bytes else { return Ok(None) };
    // Boxed, to keep the tasks of other writes small.
    Ok(Some(Box::pin(account.reserve(reads::answer_bytes(bytes))).await?))
}

/// Refuses a transaction that has puts in nested transactions only, while the alarm NOSPACE stands. The state machine
/// counts outer puts only: members of all versions must apply an entry alike.
async fn admit_nested_puts(context: &Context) -> Result<(), CallError> {
    let is_full = || {
        let alarms = context.reader().alarms();
        alarms.iter().any(|alarm| alarm.kind == AlarmKind::NoSpace)
    };
    if is_full() {
        // The alarm may have been disarmed through another member.
        context.read_barrier().await?;
        if is_full() {
            return Err(EtcdError::NoSpace.into());
        }
    }
    Ok(())
}

async fn read_only_txn(call: &Call<'_>, request: TxnRequest) -> Result<Bytes, CallError> {
    call.context.admit_read(txn::is_serializable(&request)).await?;
    let view = call.context.view(&call.permit)?;
    let size = reads::size_of_txn(&view, &request);
    let read = move |context: &Context, view: &View| {
        let mut response = txn::read_only(view, &request)?;
        context.fill(&mut response.header);
        Ok(response)
    };
    call.reads().answer_from(view, size, read).await
}

/// Compacts history. A physical compaction is answered once its disk space is free.
pub(crate) async fn compact(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: CompactionRequest = call.accept()?;
    let context = call.context;
    let compacted =
        context.propose(&call.permit, None, CommandKind::Compaction, call.encoded).await?;
    let Reply::Compaction(mut response) = compacted.reply else {
        return Err(CallError::Internal);
    };
    if request.physical {
        let store = context.reader();
        let _unpaused = store.unpause();
        while !store.is_reclaimed_up_to(request.revision) {
            sleep(RECLAIM_POLL_INTERVAL).await;
        }
    }
    context.fill(&mut response.header);
    frame(&response)
}
