//! The Lock service.

use bytes::Bytes;
use kvorum_machine::{Reply, validate};
use kvorum_proto::api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::DeleteRangeRequest;
use prost::Message;

use super::candidate::{Candidate, WaitError};
use super::relayed;
use super::session::Session;
use super::task::CallEnded;
use crate::api::errors::CallError;
use crate::api::grpc::context::Permitted;

/// Waits for a lock, which is held as long as the lease.
pub(super) async fn lock(
    context: Permitted,
    request: LockRequest,
    mut ended: CallEnded,
) -> Result<LockResponse, CallError> {
    let context = &context;
    let session = Session::begin(context, request.lease).await?;
    let candidate = match Candidate::enter(context, session, &request.name, Bytes::new()).await {
        Ok(candidate) => candidate,
        Err(error) => {
            session.end(context).await;
            return Err(error);
        }
    };
    match candidate.wait_turn(context, &mut ended).await {
        Ok(header) => Ok(LockResponse { header, key: candidate.key }),
        Err(error) => {
            candidate.leave(context).await;
            Err(match error {
                WaitError::Lost => CallError::SessionExpired,
                WaitError::CallEnded => EtcdError::Canceled.into(),
                WaitError::Failed(error) => error,
            })
        }
    }
}

/// Releases a lock by deleting its key.
pub(super) async fn unlock(
    context: &Permitted,
    request: UnlockRequest,
) -> Result<UnlockResponse, CallError> {
    let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
    let deleting = async {
        validate::delete_range(&delete)?;
        match context.propose(CommandKind::DeleteRange, delete.encode_to_vec().into()).await? {
            Reply::DeleteRange(mut response) => {
                context.fill(&mut response.header);
                Ok(UnlockResponse { header: response.header })
            }
            _ => Err(CallError::Internal),
        }
    };
    deleting.await.map_err(relayed)
}
