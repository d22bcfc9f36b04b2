//! The RangeStream call: sends a range in chunks, and reads each chunk only after the one before it has been sent.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use kvorum_machine::stream::{Chunks, is_one_chunk};
use kvorum_mvcc::View;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::{RangeRequest, RangeStreamResponse};

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::leader_watch::LeaderWatch;
use crate::api::grpc::call::reads::{self, FEW_KEYS, Size};
use crate::api::grpc::context::{Context, Permit, requires_leader};
use crate::api::grpc::wire::reply::Messages;
use crate::limits::memory::Account;

/// Starts a stream. An invalid request fails before the first chunk is read.
pub(crate) async fn range_stream(call: Call<'_>) -> Result<Messages, CallError> {
    let request: RangeRequest = call.accept()?;
    let context = call.context.clone();
    kvorum_machine::validate::range_stream(&request)?;
    let leader = LeaderWatch::begin(&context, requires_leader(call.headers));
    context.admit_read(request.serializable).await?;
    let view = context.view(&call.permit)?;
    let is_large = is_one_chunk(&request) && reads::is_large_range(&view, &request);
    let chunk_bytes = context.components.config.clients.limits.max_request_bytes;
    let chunks =
        Chunks::new(view, request, chunk_bytes).map_err(|error| context.range_error(error))?;
    let (permit, account) = (call.permit.clone(), call.account().clone());
    let streaming = Streaming { context, permit, chunks: Some(chunks), is_large, leader, account };
    Ok(Box::pin(stream::unfold(streaming, |mut streaming| async move {
        let read = AssertUnwindSafe(streaming.next()).catch_unwind().await;
        let message = read.unwrap_or_else(|_| Some(Err(streaming.context.note_panic())))?;
        Some((message, streaming))
    })))
}

/// A running stream.
struct Streaming {
    context: Arc<Context>,
    permit: Permit,
    /// `None` once there is nothing more to send.
    chunks: Option<Chunks<View>>,
    /// True if the next chunk may hold many keys.
    is_large: bool,
    leader: LeaderWatch,
    account: Account,
}

impl Streaming {
    async fn next(&mut self) -> Option<Result<Bytes, CallError>> {
        let chunks = self.chunks.take()?;
        self.account.wait_for_reader().await;
        self.context.components.traffic.note();
        if self.leader.take_lost() {
            return Some(Err(EtcdError::NoLeader.into()));
        }
        if let Err(error) = self.permit.confirm(&self.context) {
            return Some(Err(error));
        }
        // Memory is requested before reading, so that nobody waits for memory while holding a chunk.
        let charge = match self.account.reserve(reads::answer_bytes(chunks.next_bytes())).await {
            Ok(charge) => charge,
            Err(shortage) => return Some(Err(shortage.into())),
        };
        let size =
            if self.is_large { Size::Large { bytes: chunks.next_bytes() } } else { Size::Small };
        let read =
            self.context.read_blocking((self.account.client(), size), chunks, Chunks::next_chunk);
        let (mut chunk, chunks) = match read.await {
            Ok((chunk, chunks)) => (chunk?, chunks),
            Err(error) => return Some(Err(error)),
        };
        // Only the last chunk has a header.
        let last = chunk.range_response.as_mut().filter(|range| range.header.is_some());
        let is_last = last.map(|range| self.context.fill(&mut range.header)).is_some();
        // A chunk has at most twice as many keys as the one before it.
        self.is_large = key_count(&chunk) > FEW_KEYS / 2;
        let framed = reads::encode(&self.context, charge, chunk).await;
        // After an error there is nothing more to send.
        self.chunks = (framed.is_ok() && !is_last).then_some(chunks);
        Some(framed)
    }
}

fn key_count(chunk: &RangeStreamResponse) -> usize {
    chunk.range_response.as_ref().map_or(0, |range| range.kvs.len())
}
