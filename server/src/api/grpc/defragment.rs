//! The Defragment call: returns disk space that the store no longer needs.
//!
//! etcd blocks all reads and writes meanwhile, and defragments once for each call. Here reads and writes go on, and
//! calls that arrive during a defragmentation share the next one.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvorum_machine::AlarmKind;
use kvorum_mvcc::Relocated;
use kvorum_proto::admin::{DefragmentationRequest, DefragmentationResponse};
use kvorum_proto::api::etcdserverpb::{DefragmentRequest, DefragmentResponse};
use kvorum_proto::errors::EtcdError;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tracing::info;

use super::call::Call;
use super::context::{Context, Permit};
use super::reply::frame;
use crate::api::errors::CallError;

/// Moves the store to a new file, and answers once that is in use.
pub(super) async fn defragment(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentRequest {} = call.accept()?;
    let context = call.context;
    let run = context.defragmentations.join(count_move(context.clone(), call.permit.clone()));
    run.await.unwrap_or(Err(EtcdError::Stopped.into()))?;
    // As in etcd, the response has no header.
    frame(&DefragmentResponse::default())
}

/// Progress of the running defragmentation.
pub(super) async fn progress(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentationRequest {} = call.accept()?;
    let (moved_bytes, total_bytes) = call.context.reader().store().moved_bytes();
    frame(&DefragmentationResponse { moved_bytes, total_bytes })
}

/// Moves the store, with metrics for the duration and for a move in progress.
async fn count_move(context: Arc<Context>, permit: Permit) -> Result<(), CallError> {
    let (operations, since) = (&context.components.metrics.operations, Instant::now());
    operations.defragmenting.set(true);
    let moved = move_store(context.clone(), &permit).await;
    operations.defragmenting.set(false);
    if moved.is_ok() {
        operations.defragment.observe(since.elapsed());
    }
    moved
}

async fn move_store(context: Arc<Context>, permit: &Permit) -> Result<(), CallError> {
    let defragmenter = context.components.member.defragmenter(permit).clone();
    // While the NOSPACE alarm is raised or the disk is full, the move may be what ends that, so it may use all space.
    let is_alarmed = context.reader().alarms().iter().any(|alarm| alarm.kind == AlarmKind::NoSpace);
    let is_full = context.components.member.full_disks().contains(&context.member_id);
    let left_bytes = if is_alarmed || is_full { 0 } else { context.left_bytes().await? };
    let (sender, ended) = oneshot::channel();
    // The call may have been cancelled by then.
    let begin = move || defragmenter.begin(left_bytes, move |moved| drop(sender.send(moved)));
    let begun = spawn_blocking(begin).await.map_err(|_| EtcdError::Stopped)?;
    begun.map_err(|error| CallError::defragment(&error))?;
    let moved = ended.await.map_err(|_| EtcdError::Stopped)?;
    let Relocated { bytes_before, bytes_after } =
        moved.map_err(|error| CallError::defragment(&error))?;
    info!(bytes_before, bytes_after, "defragmentation done");
    Ok(())
}
