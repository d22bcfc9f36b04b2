//! The Cluster service: lists and changes the members.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kvorum_consensus::{MemberChange, Reconfiguration};
use kvorum_machine as machine;
use kvorum_proto::api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use kvorum_proto::errors::EtcdError;
use kvorum_types::MemberId;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::frame;
use crate::config::ServerUrl;
use crate::config::identity::member_id;

/// Number of learners that a cluster takes while it replays an etcd: enough to grow from one member to seven.
const FOLLOWING_LEARNERS_MAX: usize = 6;

/// Adds a member under a new id. The member is started afterwards, and finds its id by its peer URLs.
pub(crate) async fn add(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: MemberAddRequest = call.accept()?;
    let context = call.context;
    let mut urls = parse(&request.peer_ur_ls)?;
    urls.sort();
    let peer_urls = texts(&urls);
    let is_learner = request.is_learner;
    let joined_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    // As in etcd, the token is left out, so that only the time distinguishes members at the same address.
    let id = member_id(&peer_urls, "", Some(joined_at));
    let added = MemberChange::Add { id, peer_urls: peer_urls.clone(), is_learner };
    let members = change(&call, added).await?;
    let member = Member { id: id.0, peer_ur_ls: peer_urls, is_learner, ..Member::default() };
    frame(&MemberAddResponse { header: context.header(0), member: Some(member), members })
}

pub(crate) async fn remove(call: Call<'_>) -> Result<Bytes, CallError> {
    let MemberRemoveRequest { id } = call.accept()?;
    let context = call.context;
    let members = change(&call, MemberChange::Remove { id: MemberId(id) }).await?;
    frame(&MemberRemoveResponse { header: context.header(0), members })
}

/// Changes the peer URLs of a member.
pub(crate) async fn update(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: MemberUpdateRequest = call.accept()?;
    let context = call.context;
    let id = MemberId(request.id);
    context.known(id).ok_or(EtcdError::MemberNotFound)?;
    let peer_urls = texts(&parse(&request.peer_ur_ls)?);
    let members = change(&call, MemberChange::Update { id, peer_urls }).await?;
    frame(&MemberUpdateResponse { header: context.header(0), members })
}

/// Gives a learner a vote.
pub(crate) async fn promote(call: Call<'_>) -> Result<Bytes, CallError> {
    let MemberPromoteRequest { id } = call.accept()?;
    let context = call.context;
    let promoted = change(&call, MemberChange::Promote { id: MemberId(id) }).await;
    match &promoted {
        Ok(_) => context.telemetry.metrics.operations.promoted.increment(),
        Err(error) => {
            context.telemetry.metrics.operations.count_promotion_failed(&error.to_string())
        }
    }
    frame(&MemberPromoteResponse { header: context.header(0), members: promoted? })
}

/// The members, sorted by id.
pub(crate) async fn list(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: MemberListRequest = call.accept()?;
    let context = call.context;
    match request.linearizable {
        true => context.read_barrier().await?,
        false => context.admit_read(true).await?,
    }
    call.permit.confirm(context)?;
    let members = context.reader().members();
    // As in etcd, responses about members carry no revision.
    frame(&MemberListResponse {
        header: context.header(0),
        members: members.iter().map(to_proto).collect(),
    })
}

/// Changes the members; returns the new list.
async fn change(call: &Call<'_>, change: MemberChange) -> Result<Vec<Member>, CallError> {
    let context = call.context;
    let policy = context.config.raft.membership;
    let learners_max = match context.phase().is_replaying {
        true => policy.max_learners.max(FOLLOWING_LEARNERS_MAX),
        false => policy.max_learners,
    };
    let policy = Reconfiguration { strict: policy.strict_reconfig_check, learners_max };
    let member = context.member.clone();
    let permit = call.permit.clone();
    let changing = async move { member.change_members(&permit, change, policy).await };
    let changed = context.on_core(changing).await;
    if changed == Err(EtcdError::AuthOldRevision.into()) {
        // The leader has refused the client. This member can name the reason once it has caught up.
        context.read_barrier().await?;
        call.permit.confirm(context)?;
    }
    Ok(changed?.iter().map(to_proto).collect())
}

/// Parses peer URLs. etcd leaves the check of an update's URLs to the client; here unusable URLs are always refused.
fn parse(urls: &[String]) -> Result<Vec<ServerUrl>, CallError> {
    let parsed = urls.iter().map(|url| url.parse()).collect::<Result<Vec<ServerUrl>, _>>();
    match parsed {
        Ok(urls) if !urls.is_empty() => Ok(urls),
        Ok(_) | Err(_) => Err(EtcdError::MemberBadUrls.into()),
    }
}

fn texts(urls: &[ServerUrl]) -> Vec<String> {
    urls.iter().map(|url| url.as_str().to_owned()).collect()
}

fn to_proto(member: &machine::Member) -> Member {
    Member {
        id: member.id.0,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}
