//! The Location service: the state of the continuous backups, and a full backup on request.

use bytes::Bytes;
use kvorum_proto::admin::{BackupStatusRequest, SaveBackupRequest};

use super::call::Call;
use super::reply::frame;
use crate::api::errors::CallError;

pub(super) async fn status(call: Call<'_>) -> Result<Bytes, CallError> {
    let BackupStatusRequest {} = call.accept()?;
    let doctor = call.context.components.doctor.clone();
    frame(&call.context.on_core(async move { doctor.backup_status().await }).await?)
}

/// The backup is made even if the client stops waiting.
pub(super) async fn save(call: Call<'_>) -> Result<Bytes, CallError> {
    let SaveBackupRequest {} = call.accept()?;
    let doctor = call.context.components.doctor.clone();
    frame(&call.context.on_core(async move { doctor.save_backup().await }).await?)
}
