//! gRPC's health service. The server reports "serving" as long as its port is open; `/readyz` tells whether it has a
//! leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::{Messages, frame};

/// The service name that stands for the whole server, the only name known here.
const WHOLE_SERVER: &str = "";

/// `grpc.health.v1.HealthListResponse`, which tonic-health lacks.
#[derive(Clone, PartialEq, Message)]
struct HealthListResponse {
    #[prost(btree_map = "string, message", tag = "1")]
    statuses: BTreeMap<String, HealthCheckResponse>,
}

/// The current status of a service.
pub(crate) async fn check(call: Call<'_>) -> Result<Bytes, CallError> {
    status_of(&call.accept()?)
}

fn status_of(request: &HealthCheckRequest) -> Result<Bytes, CallError> {
    if request.service != WHOLE_SERVER {
        return Err(CallError::HealthUnknown);
    }
    frame(&response(ServingStatus::Serving))
}

/// Streams the status of a service. It never changes, so there is only one message.
pub(crate) async fn watch(call: Call<'_>) -> Result<Messages, CallError> {
    let request: HealthCheckRequest = call.accept()?;
    let status = match request.service.as_str() {
        WHOLE_SERVER => ServingStatus::Serving,
        _ => ServingStatus::ServiceUnknown,
    };
    let first = frame(&response(status));
    Ok(Box::pin(stream::once(async move { first }).chain(stream::pending())))
}

/// The status of all services.
pub(crate) async fn list(call: Call<'_>) -> Result<Bytes, CallError> {
    call.admit()?;
    all_statuses()
}

fn all_statuses() -> Result<Bytes, CallError> {
    let whole = (WHOLE_SERVER.to_owned(), response(ServingStatus::Serving));
    frame(&HealthListResponse { statuses: BTreeMap::from([whole]) })
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_server_serves_and_no_other_name_is_known() {
        let request = |service: &str| HealthCheckRequest { service: service.to_owned() };
        let serving = status_of(&request("")).unwrap();
        assert_eq!(serving.as_ref(), [0, 0, 0, 0, 2, 0x08, 1]);
        assert_eq!(status_of(&request("etcdserverpb.KV")), Err(CallError::HealthUnknown));
        // One map entry: an empty key, which is not encoded, and the status.
        let listed = [0, 0, 0, 0, 6, 0x0a, 4, 0x12, 2, 0x08, 1];
        assert_eq!(all_statuses().unwrap().as_ref(), listed);
    }
}
