//! The Election service, except Observe.

use bytes::Bytes;
use kvorum_machine::range;
use kvorum_mvcc::{Read, View};
use kvorum_proto::api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use kvorum_proto::wire::RangeRequest;

use crate::api::grpc::call::Call;
use crate::api::grpc::call::reads::{Reads, Size};
use crate::api::grpc::wire::reply::frame;

use super::candidate::{self, CallEnded, Candidate, delete_if_created_at, put_if_created_at};
use super::queue_range::{QueueRange, linearizable_view};
use super::session::Session;
use crate::api::errors::CallError;
use crate::api::grpc::context::{Context, PermittedCall};

/// Waits for the leadership, which lasts as long as the lease.
pub(crate) async fn campaign(call: Call<'_>) -> Result<Bytes, CallError> {
    let CampaignRequest { name, lease, value } = call.accept()?;
    let audit = call.audit.clone();
    let campaigning = |client: PermittedCall, mut ended: CallEnded| async move {
        let candidate = Candidate::enter(&client, lease, &name, value.clone(), &audit).await?;
        let waiting = async {
            // The key of an earlier campaign keeps its position, and gets the new value.
            if candidate.value.as_ref().is_some_and(|found| *found != value) {
                candidate.set_value(&client, value, &audit).await?;
            }
            candidate.wait_turn(&client, &mut ended).await
        };
        if let Err(error) = waiting.await {
            return Err(candidate.abort(&client, error, CallError::ElectionNotLeader).await);
        }
        let lease = candidate.session.lease.0;
        let leader = LeaderKey { name, key: candidate.key, rev: candidate.created, lease };
        Ok(CampaignResponse { header: candidate.header, leader: Some(leader) })
    };
    frame(&candidate::run_detached(&call.permitted(), campaigning).await?)
}

/// Changes the value of the leader's key, if the caller is still the leader.
pub(crate) async fn proclaim(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: ProclaimRequest = call.accept()?;
    let client = &call.permitted();
    let leader = request.leader.ok_or(CallError::LeaderKeyMissing)?;
    let session = Session::begin(client, leader.lease).await?;
    let LeaderKey { key, rev, .. } = leader;
    let put = put_if_created_at(client, &key, rev, request.value, session.lease).await;
    if !put.as_ref().is_ok_and(|put| put.succeeded) {
        session.end(client).await;
    }
    match put.inspect(|put| call.audit.record_txn(put))? {
        put if put.succeeded => frame(&ProclaimResponse { header: put.header }),
        _ => Err(CallError::ElectionNotLeader),
    }
}

/// Resigns the leadership. Succeeds too if it is already over.
pub(crate) async fn resign(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: ResignRequest = call.accept()?;
    let client = &call.permitted();
    let leader = request.leader.ok_or(CallError::LeaderKeyMissing)?;
    let deleted = delete_if_created_at(client, &leader.key, leader.rev).await?;
    call.audit.record_txn(&deleted);
    frame(&ResignResponse { header: deleted.header })
}

/// The current leader and its value.
pub(crate) async fn leader(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: LeaderRequest = call.accept()?;
    let client = &call.permitted();
    let view = linearizable_view(client).await?;
    let key = QueueRange::below(&request.name).find_first(client, view.clone()).await?;
    read_leader(client, view, key.ok_or(CallError::ElectionNoLeader)?).await
}

/// Reads the leader's key, and encodes the response. The value may be large, so the read asks for its memory as a range does.
pub(super) async fn read_leader(
    client: &PermittedCall,
    view: View,
    key: Bytes,
) -> Result<Bytes, CallError> {
    let request = RangeRequest { key, ..RangeRequest::default() };
    let read = move |context: &Context, view: &View| {
        let kv = range::range(view, &request)?.kvs.first().map(Into::into);
        Ok(LeaderResponse { header: context.header(view.revision()), kv })
    };
    let reads = Reads { context: &client.context, account: &client.account };
    reads.answer_from(view, Size::Small, read).await
}
