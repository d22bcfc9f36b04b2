//! The Location service: the state of the continuous backups, and a full backup on request.

use bytes::Bytes;
use kvorum_proto::admin::{BackupStatusRequest, SaveBackupRequest};

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::frame;

pub(crate) async fn status(call: Call<'_>) -> Result<Bytes, CallError> {
    let BackupStatusRequest {} = call.accept()?;
    let doctor = call.context.telemetry.doctor.clone();
    frame(&call.context.on_core(async move { doctor.backup_status().await }).await?)
}

/// The backup is made even if the client stops waiting.
pub(crate) async fn save(call: Call<'_>) -> Result<Bytes, CallError> {
    let SaveBackupRequest {} = call.accept()?;
    let doctor = call.context.telemetry.doctor.clone();
    frame(&call.context.on_core(async move { doctor.save_backup().await }).await?)
}
