//! The Doctor service: findings about the cluster, and the activity of this member.

use bytes::Bytes;
use kvorum_proto::admin::{ActivityRequest, DiagnoseRequest};
use kvorum_proto::errors::EtcdError;

use super::call::Call;
use super::reply::frame;
use crate::api::errors::CallError;
use crate::api::relay::is_migration_alarm;

/// Examines the cluster. Concurrent calls share one examination.
pub(super) async fn diagnose(call: Call<'_>) -> Result<Bytes, CallError> {
    let DiagnoseRequest {} = call.accept()?;
    let context = call.context.clone();
    let examining = call.context.diagnoses.join(async move {
        let alarms = context
            .reader()
            .alarms()
            .iter()
            .filter(|it| !is_migration_alarm(it))
            .copied()
            .collect();
        let doctor = context.components.doctor.clone();
        context.core.spawn(async move { doctor.diagnose(alarms).await }).await.ok()
    });
    frame(&examining.await.flatten().ok_or(EtcdError::Stopped)?)
}

pub(super) async fn activity(call: Call<'_>) -> Result<Bytes, CallError> {
    let ActivityRequest {} = call.accept()?;
    frame(&call.context.components.doctor.activity())
}
