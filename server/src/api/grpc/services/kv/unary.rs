//! The calls of the KV service that have one response.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_machine::{AlarmKind, PartialReply, Reply, level, range, txn, validate};
use kvorum_proto::entry::{CommandKind, RaiseLevel};
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
    request_op::Request,
};
use kvorum_types::KeyRange;
use prost::Message;
use tokio::time::sleep;

use super::written;
use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::reads;
use crate::api::grpc::context::{Context, Permit};
use crate::api::grpc::wire::reply::{Answered, frame};
use crate::limits::memory::{Account, Charge};

/// Interval at which a physical compaction is checked for completion.
const SCRUB_INTERVAL: Duration = Duration::from_millis(10);

/// Reads keys at the newest or an older revision. As in etcd, a learner answers serializable reads.
pub(crate) async fn range(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: RangeRequest = call.decode()?;
    let context = call.context;
    context.admit(call.headers, request.serializable)?;
    validate::range(&request)?;
    context.components.metrics.events.ranges.increment();
    let since = Instant::now();
    let answer = read_range(context, (&call.permit, call.account()), request).await;
    context.components.metrics.operations.count_range(since, answer.is_ok());
    context.components.slow_requests.read(since, || format_range(&call));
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

async fn read_range(
    context: &Arc<Context>,
    (permit, account): (&Permit, &Account),
    request: RangeRequest,
) -> Result<Bytes, CallError> {
    context.admit_read(request.serializable).await?;
    let view = context.view(permit)?;
    let size = reads::size_of_range(&view, &request);
    reads::answer_from((context, account), view, size, move |context, view| {
        let mut response = range::range(view, &request)?;
        context.fill(&mut response.header);
        Ok(response)
    })
    .await
}

/// Sets a key.
pub(crate) async fn put(call: Call<'_>) -> Result<Answered, CallError> {
    let request: PutRequest = call.accept()?;
    let (context, account, encoded) = (call.context, call.account(), call.encoded);
    validate::put(&request)?;
    context.components.memory_limit.admit_put()?;
    if request.ignore_value || request.ignore_lease {
        let key = vec![KeyRange::point(request.key.clone())];
        Box::pin(context.admit_applier_reads(&call.permit, key)).await?;
    }
    let kept_bytes =
        reads::kept_bytes(context.components.member.store(&call.permit), [&request].into_iter());
    let _kept = reserve(account, kept_bytes).await?;
    context.admit_bytes(encoded.len() + kept_bytes.unwrap_or(0)).await?;
    let reply = propose(context, (&call.permit, account), CommandKind::Put, encoded).await?;
    let select = |reply| if let Reply::Put(response) = reply { Some(response) } else { None };
    written::answer((context, account), reply, select).await
}

/// Deletes keys.
pub(crate) async fn delete_range(call: Call<'_>) -> Result<Answered, CallError> {
    let request: DeleteRangeRequest = call.accept()?;
    let (context, account, encoded) = (call.context, call.account(), call.encoded);
    validate::delete_range(&request)?;
    let bytes = reads::previous_bytes(context.components.member.store(&call.permit), &request);
    admit_response(account, bytes).await?;
    let reply =
        propose(context, (&call.permit, account), CommandKind::DeleteRange, encoded).await?;
    let select =
        |reply| if let Reply::DeleteRange(response) = reply { Some(response) } else { None };
    written::answer((context, account), reply, select).await
}

/// Runs a transaction. One that can only read leaves no entry in the log.
pub(crate) async fn txn(call: Call<'_>) -> Result<Answered, CallError> {
    let request: TxnRequest = call.accept()?;
    let (context, account, encoded) = (call.context, call.account(), call.encoded);
    validate::txn(&request, context.components.config.clients.limits.max_txn_ops)?;
    if txn::is_read_only(&request) {
        let since = Instant::now();
        let answer = read_only_txn(context, (&call.permit, account), request).await;
        context.components.metrics.operations.requests.count_read_only_txn(since, answer.is_ok());
        return answer.map(Answered::One);
    }
    let keys = txn::records_read(&request);
    if !keys.is_empty() {
        Box::pin(context.admit_applier_reads(&call.permit, keys)).await?;
    }
    let puts = txn::operations(&request).filter_map(|operation| match operation {
        Request::RequestPut(put) => Some(put),
        _ => None,
    });
    let kept_bytes = reads::kept_bytes(context.components.member.store(&call.permit), puts);
    let _kept = reserve(account, kept_bytes).await?;
    if txn::may_put(&request) {
        context.components.memory_limit.admit_put()?;
        context.admit_bytes(encoded.len() + kept_bytes.unwrap_or(0)).await?;
        if !txn::has_put(&request) {
            admit_nested_puts(context).await?;
        }
    }
    let level = level::of_txn(&request);
    if level > context.reader().level() {
        let raise = RaiseLevel { level, ..RaiseLevel::default() };
        context
            .propose(&call.permit, CommandKind::RaiseLevel, raise.encode_to_vec().into())
            .await?;
    }
    let bytes = reads::bytes_beside_writes(context.components.member.store(&call.permit), &request);
    admit_response(account, bytes).await?;
    let reply = propose(context, (&call.permit, account), CommandKind::Txn, encoded).await?;
    let select = |reply| if let Reply::Txn(response) = reply { Some(response) } else { None };
    written::answer((context, account), reply, select).await
}

/// Proposes a write when it is its client's turn.
async fn propose(
    context: &Context,
    (permit, account): (&Permit, &Account),
    kind: CommandKind,
    request: Bytes,
) -> Result<PartialReply, CallError> {
    let _turn = context.turns.write(account.client(), request.len()).await?;
    context.propose_deferred(permit, kind, request).await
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

async fn read_only_txn(
    context: &Arc<Context>,
    (permit, account): (&Permit, &Account),
    request: TxnRequest,
) -> Result<Bytes, CallError> {
    context.admit_read(txn::is_serializable(&request)).await?;
    let view = context.view(permit)?;
    let size = reads::size_of_txn(&view, &request);
    reads::answer_from((context, account), view, size, move |context, view| {
        let mut response = txn::read_only(view, &request)?;
        context.fill(&mut response.header);
        Ok(response)
    })
    .await
}

/// Compacts history. A physical compaction is answered once its disk space is free.
pub(crate) async fn compact(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: CompactionRequest = call.accept()?;
    let context = call.context;
    let compacted = context.propose(&call.permit, CommandKind::Compaction, call.encoded).await?;
    let Reply::Compaction(mut response) = compacted else {
        return Err(CallError::Internal);
    };
    if request.physical {
        let store = context.reader().store();
        let _unpaused = store.unpause();
        while !store.is_reclaimed_up_to(request.revision) {
            sleep(SCRUB_INTERVAL).await;
        }
    }
    context.fill(&mut response.header);
    frame(&response)
}
