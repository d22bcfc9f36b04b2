//! The Lock service.

use bytes::Bytes;
use kvorum_machine::{Reply, validate};
use kvorum_proto::api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::wire::DeleteRangeRequest;
use prost::Message;

use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::frame;

use super::candidate::{self, CallEnded, Candidate};
use crate::api::errors::CallError;
use crate::api::grpc::context::PermittedCall;

/// Waits for a lock, which is held as long as the lease.
pub(crate) async fn lock(call: Call<'_>) -> Result<Bytes, CallError> {
    let LockRequest { name, lease } = call.accept()?;
    let audit = call.audit.clone();
    let locking = |client: PermittedCall, mut ended: CallEnded| async move {
        let candidate = Candidate::enter(&client, lease, &name, Bytes::new(), &audit).await?;
        match candidate.wait_turn(&client, &mut ended).await {
            Ok(header) => Ok(LockResponse { header, key: candidate.key }),
            Err(error) => Err(candidate.abort(&client, error, CallError::SessionExpired).await),
        }
    };
    frame(&candidate::run_detached(&call.permitted(), locking).await?)
}

/// Releases a lock by deleting its key.
pub(crate) async fn unlock(call: Call<'_>) -> Result<Bytes, CallError> {
    let UnlockRequest { key } = call.accept()?;
    let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    validate::delete_range(&delete).map_err(|error| CallError::from(error).relayed())?;
    let request = delete.encode_to_vec().into();
    let reply = call.permitted().write(CommandKind::DeleteRange, request).await;
    let reply = reply.map_err(CallError::relayed)?;
    call.audit.record(&reply);
    let Reply::DeleteRange(mut response) = reply else {
        return Err(CallError::Internal.relayed());
    };
    call.context.fill(&mut response.header);
    frame(&UnlockResponse { header: response.header })
}
