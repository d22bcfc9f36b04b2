//! The services Doctor and Examination: findings about the cluster, the facts behind them, and the activity of this member.

use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use kvorum_policy::doctor::{Answer, Reply};
use kvorum_proto::admin::view_response::State;
use kvorum_proto::admin::{
    ActivityRequest, DetailsRequest, DetailsResponse, DiagnoseRequest, ViewRequest, ViewResponse,
};
use kvorum_proto::errors::EtcdError;
use kvorum_proto::peer::{CatchUps, ClusterView};
use prost::Message;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::context::Context;
use crate::api::grpc::wire::reply::{self, ReplyBody, frame};
use crate::doctor::describe_settings;
use crate::migration::relay::is_migration_alarm;

/// Diagnoses the cluster as this member sees it.
pub(crate) async fn diagnose(call: Call<'_>) -> Result<Bytes, CallError> {
    let DiagnoseRequest {} = call.accept()?;
    let endpoint = call.context.config.name.clone();
    let reply = Reply::View(examine(call.context).await?);
    let catch_ups = call.context.telemetry.doctor.catch_ups();
    frame(&kvorum_policy::doctor::diagnose(&[Answer { endpoint, reply, catch_ups }]).to_proto())
}

pub(crate) async fn view(call: Call<'_>) -> Result<Bytes, CallError> {
    let ViewRequest {} = call.accept()?;
    let mut view = without_hashes(examine(call.context).await?).encode_to_vec();
    view.extend(CatchUps { members: call.context.telemetry.doctor.catch_ups() }.encode_to_vec());
    let name = call.context.config.name.clone();
    frame(&ViewResponse { name, state: Some(State::View(view.into())) })
}

/// Removes the hashes of compactions. A user with the privilege `monitor` must learn no values, and the CRCs of two adjacent
/// revisions give a short value away. The finding that members differ needs only `differs_at`.
fn without_hashes(mut view: ClusterView) -> ClusterView {
    for report in view.members.iter_mut().filter_map(|member| member.report.as_mut()) {
        report.hashes.clear();
    }
    view
}

/// The view of a member that serves nobody yet.
pub(crate) fn waiting(name: &str, reason: String) -> Result<Bytes, CallError> {
    frame(&ViewResponse { name: name.to_owned(), state: Some(State::Wait(reason)) })
}

/// The whole response of a member that has no service yet.
pub(crate) fn early_view(name: &str, reason: String) -> Response<ReplyBody> {
    waiting(name, reason).map_or_else(reply::with_error, reply::with_message)
}

pub(crate) async fn details(call: Call<'_>) -> Result<Bytes, CallError> {
    let DetailsRequest {} = call.accept()?;
    let metrics = match call.context.pages.page().await {
        Ok(page) => String::from_utf8_lossy(&page.plain).into_owned(),
        Err(error) => format!("# {error}"),
    };
    let settings = describe_settings(&call.context.config);
    #[cfg(feature = "cli")]
    let warnings = crate::telemetry::logging::recent_warnings();
    #[cfg(not(feature = "cli"))]
    let warnings = Vec::new();
    frame(&DetailsResponse { metrics, settings, warnings })
}

pub(crate) async fn activity(call: Call<'_>) -> Result<Bytes, CallError> {
    let ActivityRequest {} = call.accept()?;
    frame(&call.context.telemetry.doctor.activity())
}

/// Concurrent calls share one examination.
async fn examine(context: &Arc<Context>) -> Result<ClusterView, CallError> {
    let shared = context.clone();
    let examining = context.examinations.join(async move {
        let alarms =
            shared.reader().alarms().iter().filter(|it| !is_migration_alarm(it)).copied().collect();
        let doctor = shared.telemetry.doctor.clone();
        shared.core.spawn(async move { doctor.view(alarms).await }).await.ok()?
    });
    Ok(examining.await.flatten().ok_or(EtcdError::Stopped)?)
}
