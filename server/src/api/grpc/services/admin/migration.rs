//! The Migration service: the orders of `kvorum migrate back`.

use bytes::Bytes;
use kvorum_proto::admin::{
    HandOverRequest, HandOverResponse, SetUpstreamRequest, SetUpstreamResponse,
};

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::frame;
use crate::migration::relay::{OrderKind, Refusal, UpstreamSlot};

pub(crate) async fn set_upstream(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: SetUpstreamRequest = call.accept()?;
    let relay = &call.context.relay;
    match (call.context.phase().is_replaying, relay.upstream()) {
        (false, _) => relay.order(OrderKind::SetUpstream(request)).await?,
        (true, UpstreamSlot::Ready(upstream)) if upstream.cluster == request.cluster_id => {}
        (true, _) => return Err(Refusal::Failed("it follows another etcd".to_owned()).into()),
    }
    frame(&SetUpstreamResponse {})
}

pub(crate) async fn hand_over(call: Call<'_>) -> Result<Bytes, CallError> {
    let HandOverRequest {} = call.accept()?;
    if !call.context.phase().is_replaying {
        call.context.relay.order(OrderKind::HandOver).await?;
    }
    frame(&HandOverResponse {})
}
