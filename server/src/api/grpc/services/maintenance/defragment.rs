//! The Defragment call: returns disk space that the store no longer needs, and erases what compactions have removed.
//!
//! etcd blocks all reads and writes meanwhile, and defragments once for each call. Here reads and writes go on, and
//! calls that arrive during a defragmentation share the next one.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvorum_consensus::EraseError;
use kvorum_mvcc::DefragmentationStatus;
use kvorum_proto::admin::{DefragmentationRequest, DefragmentationResponse};
use kvorum_proto::api::etcdserverpb::{DefragmentRequest, DefragmentResponse};
use kvorum_proto::errors::EtcdError;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::context::{Context, Permit};
use crate::api::grpc::wire::reply::frame;
use crate::tasks::erasure::ErasureError;

/// Rewrites each segment that has superfluous changes, and answers when their space is free.
pub(crate) async fn defragment(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentRequest {} = call.accept()?;
    let context = call.context;
    let run = context.defragmentations.join(measured(context.clone(), call.permit.clone()));
    run.await.unwrap_or(Err(EtcdError::Stopped.into()))?;
    // As in etcd, the response has no header.
    frame(&DefragmentResponse::default())
}

/// Progress of the running defragmentation.
pub(crate) async fn progress(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentationRequest {} = call.accept()?;
    let (moved_bytes, total_bytes) = match call.context.reader().defragmentation() {
        Some(DefragmentationStatus::Running { done_bytes, total_bytes }) => {
            (done_bytes, total_bytes)
        }
        _ => (0, call.context.reader().sizes().disk_bytes),
    };
    frame(&DefragmentationResponse { moved_bytes, total_bytes })
}

/// Defragments, with metrics for the duration and for a run in progress.
async fn measured(context: Arc<Context>, permit: Permit) -> Result<(), CallError> {
    let operations = &context.telemetry.metrics.operations;
    let since = Instant::now();
    operations.defragmenting.set(true);
    let ended = context.maintenance(&permit).eraser.erase().await;
    operations.defragmenting.set(false);
    if ended.is_ok() {
        operations.defragment.observe(since.elapsed());
    }
    ended.map_err(|error| match error {
        ErasureError::Log(EraseError::Stopped) => EtcdError::Stopped.into(),
        error => CallError::NotDefragmented(error.to_string()),
    })
}
