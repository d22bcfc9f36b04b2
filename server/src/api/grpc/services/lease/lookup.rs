//! Read-only calls about leases.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::{
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use kvorum_types::LeaseId;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::reads::{FEW_KEYS, Size};
use crate::api::grpc::context::Context;
use crate::api::grpc::wire::reply::frame;

/// The TTL that etcd reports for a lease that does not exist.
const NO_LEASE: i64 = -1;

/// The remaining TTL of a lease, and its keys.
pub(crate) async fn time_to_live(call: Call<'_>) -> Result<Bytes, CallError> {
    let LeaseTimeToLiveRequest { id, keys: wants_keys } = call.accept()?;
    let context = call.context;
    let Some(found) = context.member.time_to_live(&call.permit, LeaseId(id)).await? else {
        let header = context.current_header();
        return frame(&LeaseTimeToLiveResponse { header, id, ttl: NO_LEASE, ..Default::default() });
    };
    // Keys may have been attached since the request was checked.
    if wants_keys {
        call.permit.check_reads(found.keys())?;
    }
    call.permit.confirm(context)?;
    let is_large = wants_keys && found.keys().nth(FEW_KEYS).is_some();
    let list = move |context: &Context| {
        let keys = wants_keys.then(|| found.keys().map(Bytes::copy_from_slice).collect());
        Ok(LeaseTimeToLiveResponse {
            header: context.current_header(),
            id,
            ttl: found.ttl,
            granted_ttl: found.granted_ttl,
            keys: keys.unwrap_or_default(),
        })
    };
    call.reads().answer(Size::of(is_large), list).await
}

/// All leases, sorted by expiry if this member is the leader.
pub(crate) async fn leases(call: Call<'_>) -> Result<Bytes, CallError> {
    let LeaseLeasesRequest {} = call.accept()?;
    let context = call.context;
    context.admit_read(false).await?;
    call.permit.confirm(context)?;
    let is_large = context.reader().lease_count() > FEW_KEYS;
    let permit = call.permit.clone();
    let list = move |context: &Context| {
        let leases = context.member.leases(&permit);
        let leases = leases.into_iter().map(|id| LeaseStatus { id: id.0 }).collect();
        let header = context.current_header();
        Ok(LeaseLeasesResponse { header, leases })
    };
    call.reads().answer(Size::of(is_large), list).await
}
