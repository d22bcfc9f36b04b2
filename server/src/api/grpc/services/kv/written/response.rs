//! Sends the response to a write, whole or in chunks.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use kvorum_machine::{DeferredReads, PartialReply, Reply};
use prost::Message;

use super::layout::{Part, Written};
use super::values::Values;
use crate::api::errors::CallError;
use crate::api::grpc::call::reads::{self, Reads, Size};
use crate::api::grpc::context::Context;
use crate::api::grpc::wire::reply::{Answered, Messages};

/// Answers a put, a delete or a transaction. `select` takes its response out of the reply.
pub(crate) async fn answer<M: Message + Written + 'static>(
    call: Reads<'_>,
    PartialReply { reply, reads }: PartialReply,
    select: fn(Reply) -> Option<M>,
) -> Result<Answered, CallError> {
    let Some(reads) = reads else {
        let response = response(call.context, select(reply))?;
        return call.encode_applied(response).await.map(Answered::One);
    };
    // Boxed, to keep the tasks of other writes small.
    Box::pin(answer_with_values(call, reply, reads.into(), select))
        .await
        .map_err(CallError::after_write)
}

async fn answer_with_values<M: Message + Written + 'static>(
    call: Reads<'_>,
    reply: Reply,
    reads: Arc<DeferredReads>,
    select: fn(Reply) -> Option<M>,
) -> Result<Answered, CallError> {
    let view = reads.view().clone();
    let sizes = reads.reads().iter().map(|read| reads::size_of_range(&view, &read.request));
    let size = sizes.fold(Size::Small, Size::plus);
    let without_values = reply.clone();
    let all = reads.clone();
    let whole = call.answer_from(view, size, move |context, view| {
        let mut response =
            select(all.complete(view, reply.clone())?).expect("a reply keeps its kind");
        context.fill(response.header());
        Ok(response)
    });
    match whole.await {
        // The write is applied, so a lack of memory must not refuse it.
        Err(CallError::NoMemory(_)) => {
            let response = response(call.context, select(without_values))?;
            in_chunks(call, &response, reads).await.map(Answered::Many)
        }
        whole => whole.map(Answered::One),
    }
}

fn response<M: Written>(context: &Context, selected: Option<M>) -> Result<M, CallError> {
    let mut response = selected.ok_or(CallError::Internal)?;
    context.fill(response.header());
    Ok(response)
}

/// Sends `response` with the values of `reads`, holding one chunk at a time.
async fn in_chunks(
    call: Reads<'_>,
    response: &(impl Written + Sync),
    reads: Arc<DeferredReads>,
) -> Result<Messages, CallError> {
    let context = call.context.clone();
    let values = Values { context, account: call.account.clone(), reads: reads.clone() };
    let operations: Vec<usize> = reads.reads().iter().map(|read| read.operation).collect();
    let layout = response.layout(&operations);
    // A message begins with its length, so all values are read once and dropped.
    let mut lengths = Vec::with_capacity(operations.len());
    for (read, field) in layout.value_fields().enumerate() {
        let add = async |bytes, chunk: bytes::Bytes| Ok(bytes + chunk.len());
        lengths.push(values.chunks(read, field).try_fold(0, add).await?);
    }
    let chunks = stream::iter(layout.encode(&lengths)?).flat_map(move |part| match part {
        Part::Encoded(bytes) => stream::iter([Ok(bytes)]).boxed(),
        Part::Values { read, field } => values.chunks(read, field).boxed(),
    });
    Ok(Box::pin(chunks.map_err(CallError::after_write)))
}
