//! The Defragment call: returns disk space that the store no longer needs.
//!
//! etcd blocks all reads and writes meanwhile, and defragments once for each call. Here reads and writes go on, and
//! calls that arrive during a defragmentation share the next one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_mvcc::DefragmentationStatus;
use kvorum_proto::admin::{DefragmentationRequest, DefragmentationResponse};
use kvorum_proto::api::etcdserverpb::{DefragmentRequest, DefragmentResponse};
use kvorum_proto::errors::EtcdError;
use tokio::time::sleep;
use tracing::info;

use super::call::Call;
use super::context::{Context, Permit};
use super::reply::frame;
use crate::api::errors::CallError;

/// The interval at which a defragmentation is checked for its end.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The longest wait for the replaced segments to be deleted. Old views, and rewrites for later compactions, can put it off.
const FREE_TIMEOUT: Duration = Duration::from_secs(5);

/// Rewrites each segment that has superfluous changes, and answers when their space is free.
pub(super) async fn defragment(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentRequest {} = call.accept()?;
    let context = call.context;
    let run = context.defragmentations.join(measured(context.clone(), call.permit.clone()));
    run.await.unwrap_or(Err(EtcdError::Stopped.into()))?;
    // As in etcd, the response has no header.
    frame(&DefragmentResponse::default())
}

/// Progress of the running defragmentation.
pub(super) async fn progress(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentationRequest {} = call.accept()?;
    let (moved_bytes, total_bytes) = match call.context.reader().store().defragmentation() {
        Some(DefragmentationStatus::Running { done_bytes, total_bytes }) => {
            (done_bytes, total_bytes)
        }
        _ => (0, call.context.reader().sizes().disk_bytes),
    };
    frame(&DefragmentationResponse { moved_bytes, total_bytes })
}

/// Defragments, with metrics for the duration and for a run in progress.
async fn measured(context: Arc<Context>, permit: Permit) -> Result<(), CallError> {
    let (operations, since) = (&context.components.metrics.operations, Instant::now());
    operations.defragmenting.set(true);
    let ended = run(&context, &permit).await;
    operations.defragmenting.set(false);
    if ended.is_ok() {
        operations.defragment.observe(since.elapsed());
    }
    ended
}

async fn run(context: &Context, permit: &Permit) -> Result<(), CallError> {
    let member = &context.components.member;
    let bytes_before = context.reader().sizes().disk_bytes;
    let defragmentation = member.defragment(permit);
    loop {
        match defragmentation.status() {
            DefragmentationStatus::Done => break,
            DefragmentationStatus::NoSpace { needed_bytes, available_bytes } => {
                return Err(CallError::NotDefragmented { needed_bytes, available_bytes });
            }
            DefragmentationStatus::Running { .. } if member.is_stopped() => {
                return Err(EtcdError::Stopped.into());
            }
            DefragmentationStatus::Running { .. } => sleep(POLL_INTERVAL).await,
        }
    }
    let (store, since) = (context.reader().store(), Instant::now());
    let _unpaused = store.unpause();
    while store.retired_bytes() > 0 && since.elapsed() < FREE_TIMEOUT && !member.is_stopped() {
        sleep(POLL_INTERVAL).await;
    }
    info!(bytes_before, bytes_after = context.reader().sizes().disk_bytes, "defragmentation done");
    Ok(())
}
