//! The response to a write that has been applied, and can no longer be refused.
//!
//! The member that answers reads the values of the response from a view. If they fit into the connection's share, they
//! are read and encoded at once, like those of a read. Otherwise the response is sent in chunks:
//!
//! 1. [`values`] reads all values once and drops them, because a message begins with its length.
//! 2. [`layout`] encodes everything else, with gaps for the values.
//! 3. The values are read again, one chunk whenever the client has read the last.

mod layout;
mod values;

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use kvorum_machine::{DeferredReads, PartialReply, Reply};
use prost::Message;

use self::layout::{Part, Written};
use self::values::Values;
use crate::api::errors::CallError;
use crate::api::grpc::call::reads::{self, Size};
use crate::api::grpc::context::Context;
use crate::api::grpc::wire::reply::{Answered, Messages};
use crate::limits::memory::Account;

/// Answers a put, a delete or a transaction. `select` takes its response out of the reply.
pub(crate) async fn answer<M: Message + Written + 'static>(
    (context, account): (&Arc<Context>, &Account),
    PartialReply { reply, reads }: PartialReply,
    select: fn(Reply) -> Option<M>,
) -> Result<Answered, CallError> {
    let Some(reads) = reads else {
        let response = response(context, select(reply))?;
        return reads::encode_applied((context, account), response).await.map(Answered::One);
    };
    // Boxed, to keep the tasks of other writes small.
    Box::pin(answer_with_values((context, account), reply, reads.into(), select))
        .await
        .map_err(CallError::after_write)
}

async fn answer_with_values<M: Message + Written + 'static>(
    (context, account): (&Arc<Context>, &Account),
    reply: Reply,
    reads: Arc<DeferredReads>,
    select: fn(Reply) -> Option<M>,
) -> Result<Answered, CallError> {
    let view = reads.view().clone();
    let sizes = reads.reads().iter().map(|read| reads::size_of_range(&view, &read.request));
    let size = sizes.fold(Size::Small, Size::plus);
    let (without_values, all) = (reply.clone(), reads.clone());
    let whole = reads::answer_from((context, account), view, size, move |context, view| {
        let mut response =
            select(all.complete(view, reply.clone())?).expect("a reply keeps its kind");
        context.fill(response.header());
        Ok(response)
    });
    match whole.await {
        Err(CallError::NoMemory(_)) => {
            let response = response(context, select(without_values))?;
            in_chunks((context, account), &response, reads).await.map(Answered::Many)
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
    (context, account): (&Arc<Context>, &Account),
    response: &(impl Written + Sync),
    reads: Arc<DeferredReads>,
) -> Result<Messages, CallError> {
    let (context, account) = (context.clone(), account.clone());
    let values = Values::new(context, account, reads.clone());
    let operations: Vec<usize> = reads.reads().iter().map(|read| read.operation).collect();
    let layout = response.layout(&operations);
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
