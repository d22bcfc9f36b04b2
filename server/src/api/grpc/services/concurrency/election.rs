//! The Election service, except Observe.

use bytes::Bytes;
use kvorum_proto::api::mvccpb;
use kvorum_proto::api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use kvorum_proto::errors::EtcdError;
use kvorum_proto::wire::KeyValue;
use prost::Message;

use super::candidate::{Candidate, WaitError, delete_if_created_at, put_if_created_at};
use super::queue_range::QueueRange;
use super::session::Session;
use super::task::CallEnded;
use crate::api::errors::CallError;
use crate::api::grpc::context::Permitted;

/// Waits for the leadership, which lasts as long as the lease.
pub(super) async fn campaign(
    context: Permitted,
    request: CampaignRequest,
    mut ended: CallEnded,
) -> Result<CampaignResponse, CallError> {
    let (context, CampaignRequest { name, lease, value }) = (&context, request);
    let session = Session::begin(context, lease).await?;
    let candidate = match Candidate::enter(context, session, &name, value.clone()).await {
        Ok(candidate) => candidate,
        Err(error) => {
            session.end(context).await;
            return Err(error);
        }
    };
    let stood = async {
        if candidate.value.as_ref().is_some_and(|found| *found != value) {
            candidate.set_value(context, value).await?;
        }
        candidate.wait_turn(context, &mut ended).await
    };
    match stood.await {
        Ok(_) => Ok(CampaignResponse {
            header: candidate.header,
            leader: Some(LeaderKey {
                name,
                key: candidate.key,
                rev: candidate.created,
                lease: session.lease.0,
            }),
        }),
        Err(error) => {
            candidate.leave(context).await;
            Err(match error {
                WaitError::Lost => CallError::ElectionNotLeader,
                WaitError::CallEnded => EtcdError::Canceled.into(),
                WaitError::Failed(error) => error,
            })
        }
    }
}

/// Changes the value of the leader's key, if the caller is still the leader.
pub(super) async fn proclaim(
    context: &Permitted,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, CallError> {
    let leader = request.leader.ok_or(CallError::LeaderKeyMissing)?;
    let session = Session::begin(context, leader.lease).await?;
    let LeaderKey { key, rev, .. } = leader;
    let put = put_if_created_at(context, &key, rev, request.value, session.lease).await;
    if !put.as_ref().is_ok_and(|put| put.succeeded) {
        session.end(context).await;
    }
    match put? {
        put if put.succeeded => Ok(ProclaimResponse { header: put.header }),
        _ => Err(CallError::ElectionNotLeader),
    }
}

/// Resigns the leadership. Succeeds too if it is already over.
pub(super) async fn resign(
    context: &Permitted,
    request: ResignRequest,
) -> Result<ResignResponse, CallError> {
    let leader = request.leader.ok_or(CallError::LeaderKeyMissing)?;
    let deleted = delete_if_created_at(context, &leader.key, leader.rev).await?;
    Ok(ResignResponse { header: deleted.header })
}

/// The current leader and its value.
pub(super) async fn leader(
    context: &Permitted,
    request: &LeaderRequest,
) -> Result<LeaderResponse, CallError> {
    let (found, revision) = QueueRange::below(&request.name).find_first(context).await?;
    let found = found.ok_or(CallError::ElectionNoLeader)?;
    leader_response(context, &found, revision)
}

/// The response for a leader's key.
pub(super) fn leader_response(
    context: &Permitted,
    found: &KeyValue,
    revision: i64,
) -> Result<LeaderResponse, CallError> {
    let kv = mvccpb::KeyValue::decode(Bytes::copy_from_slice(found.encoded()));
    let kv = kv.map_err(|_| CallError::Internal)?;
    Ok(LeaderResponse { header: context.header(revision), kv: Some(kv) })
}
