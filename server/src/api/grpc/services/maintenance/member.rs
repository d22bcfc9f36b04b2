//! The Maintenance calls on this member: status, hashes, leadership, alarms and defragmentation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_consensus::EraseError;
use kvorum_machine::{Alarm, Reply};
use kvorum_mvcc::{CompactionHash, DefragmentationStatus, HashResult, Read, View};
use kvorum_proto::admin::{
    CompareRequest, CompareResponse, DefragmentationRequest, DefragmentationResponse,
};
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, StatusRequest, StatusResponse,
};
use kvorum_proto::entry::CommandKind;
use kvorum_proto::errors::EtcdError;
use kvorum_types::MemberId;
use prost::Message;
use tokio::time::sleep;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::context::{Context, Permit};
use crate::api::grpc::wire::reply::frame;
use crate::config::version::{self, VERSIONS};
use crate::tasks::erasure::ErasureError;

/// The interval at which a call looks whether the hash of a compaction is ready.
const HASH_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The time after the start of a transfer until which `MoveLeader` waits for the new leader's first read. etcdctl waits 5 s.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(3);

/// The status of this member. Works without a leader.
pub(crate) async fn status(call: Call<'_>) -> Result<Bytes, CallError> {
    let StatusRequest {} = call.accept()?;
    let context = call.context;
    context.admit_status().await;
    call.permit.confirm(context)?;
    // Checked before the state is read, so that an old revision never comes without this error.
    let catching_up = catching_up(context);
    let status = context.member.status();

    let sizes = context.reader().sizes();
    let in_use_bytes = i64::try_from(sizes.in_use_bytes).unwrap_or(i64::MAX);
    // Never 0, because tools divide by it. Both sizes are without compression, so their difference is what a
    // defragmentation frees.
    let db_size = i64::try_from(sizes.stored_bytes).unwrap_or(i64::MAX).max(1);
    let no_leader = status.leader.is_none().then(|| EtcdError::NoLeader.message().to_owned());
    let alarms = context.reader().alarms();
    let full_disks = context.member.full_disks();
    let full_disks = full_disks.iter().map(|id| format!("member {id} has a full disk"));
    let errors = no_leader.into_iter().chain(catching_up);
    let errors = errors.chain(alarms.iter().map(describe_alarm)).chain(full_disks).collect();
    let downgrade = context.reader().downgrade();
    frame(&StatusResponse {
        header: context.current_header(),
        version: VERSIONS.server.to_owned(),
        db_size,
        // An empty store takes some space too.
        db_size_in_use: if in_use_bytes == 0 { db_size } else { in_use_bytes },
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: index_to_proto(status.committed_index),
        raft_term: status.term,
        raft_applied_index: index_to_proto(status.applied_index),
        errors,
        is_learner: context.is_learner(),
        storage_version: version::reported(downgrade.is_some()).storage.to_owned(),
        db_size_quota: quota_bytes(context),
        downgrade_info: Some(DowngradeInfo {
            enabled: downgrade.is_some(),
            target_version: downgrade.as_deref().unwrap_or_default().to_owned(),
        }),
    })
}

/// The error that `Status` reports while a restarted member does not answer reads yet.
fn catching_up(context: &Context) -> Option<String> {
    let is_behind = !context.member.has_caught_up();
    is_behind
        .then(|| "kvorum: started and still catching up: reads are not answered yet".to_owned())
}

/// The quota in bytes; 0 if there is none.
fn quota_bytes(context: &Context) -> i64 {
    let quota = context.resources.space.quota_bytes();
    quota.map_or(0, |quota| i64::try_from(quota).unwrap_or(i64::MAX))
}

/// A log index as in etcd, counted from 1; 0 for none.
fn index_to_proto(index: Option<u64>) -> u64 {
    index.map_or(0, |index| index.saturating_add(1))
}

/// Transfers the leadership. Only the leader does that, and only to a voter.
pub(crate) async fn move_leader(call: Call<'_>) -> Result<Bytes, CallError> {
    let MoveLeaderRequest { target_id } = call.accept()?;
    let context = call.context;
    let own = context.member_id;
    let target = MemberId(target_id);
    if context.leader() != Some(own) {
        return Err(EtcdError::NotLeader.into());
    }
    if context.known(target).is_none_or(|member| member.is_learner) {
        return Err(EtcdError::BadLeaderTransferee.into());
    }
    // A transfer from the leader to itself is already done.
    if target != own {
        let deadline = tokio::time::Instant::now() + MOVE_WAIT_MAX;
        let member = context.member.clone();
        let permit = call.permit.clone();
        context.on_core(async move { member.transfer_leadership(&permit, target).await }).await?;
        // The new leader has won its election. Wait until a majority has confirmed it, so that the next call finds a
        // usable leader. If that takes too long, it leads nevertheless.
        let _ = tokio::time::timeout_at(deadline, context.read_barrier()).await;
    }
    frame(&MoveLeaderResponse::default())
}

/// The hash of all keys and their history since the last compaction. etcd hashes its database file, which cannot be
/// compared between members; this hash is equal on members with the same history.
pub(crate) async fn hash(call: Call<'_>) -> Result<Bytes, CallError> {
    let HashRequest {} = call.accept()?;
    let context = call.context;
    let view = context.view(&call.permit)?;
    let header = context.header(view.revision());
    let since = Instant::now();
    let found = hashed(&call, view, 0).await?;
    context.telemetry.metrics.operations.hash.observe(since.elapsed());
    frame(&HashResponse { header, hash: found.hash })
}

/// Compares the data of all members.
pub(crate) async fn compare(call: Call<'_>) -> Result<Bytes, CallError> {
    let CompareRequest {} = call.accept()?;
    let context = call.context;
    frame(&compare_members(context, &call.permit).await.ok_or(EtcdError::Timeout)?)
}

/// Compares the data of all members; concurrent callers share one comparison. `None` if it is impossible now.
async fn compare_members(context: &Context, permit: &Permit) -> Option<CompareResponse> {
    let member = context.member.clone();
    let transport = context.maintenance(permit).transport.clone();
    let core = context.core.clone();
    let permit = permit.clone();
    let comparing = async move {
        let comparing = core.spawn(async move { member.compare(&permit, &transport).await });
        comparing.await.ok().flatten()
    };
    context.comparisons.join(comparing).await.flatten()
}

/// The hash of the keys up to a revision. Members with the same history have the same hash. At the revision of one of
/// the last compactions it is the hash from before that.
pub(crate) async fn hash_kv(call: Call<'_>) -> Result<Bytes, CallError> {
    let HashKvRequest { revision } = call.accept()?;
    let context = call.context;
    if let Some(found) = compaction_hash(context, &call.permit, revision).await {
        call.permit.confirm(context)?;
        return frame(&hash_kv_response(context, context.reader().revision(), found));
    }
    let view = context.view(&call.permit)?;
    let newest_revision = view.revision();
    let since = Instant::now();
    let found = hashed(&call, view, revision).await?;
    context.telemetry.metrics.operations.hash_of_revision.observe(since.elapsed());
    frame(&hash_kv_response(context, newest_revision, found))
}

/// As in etcd, the response lists the alarms of one kind, or all alarms, of any member; a request that raises or
/// disarms an alarm is answered with that alarm, if there was anything to change.
pub(crate) async fn alarm(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: AlarmRequest = call.accept()?;
    let context = call.context;
    let alarms = match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Activate | AlarmAction::Deactivate) => {
            let encoded = request.encode_to_vec();
            match context
                .propose(&call.permit, None, CommandKind::Alarm, encoded.into())
                .await?
                .reply
            {
                Reply::Alarm(alarms) => alarms,
                _ => return Err(CallError::Internal),
            }
        }
        Ok(AlarmAction::Get) => {
            let alarms = context.reader().alarms();
            let is_any = request.alarm == AlarmType::None as i32;
            let is_requested = |alarm: &&Alarm| is_any || to_proto(alarm).alarm == request.alarm;
            alarms.iter().filter(is_requested).copied().collect()
        }
        Err(_) => Vec::new(),
    };
    let header = context.current_header();
    frame(&AlarmResponse { header, alarms: alarms.iter().map(to_proto).collect() })
}

/// Rewrites each segment that has superfluous changes, and answers when their space is free.
///
/// etcd blocks all reads and writes meanwhile, and defragments once for each call. Here reads and writes continue, and
/// calls that arrive during a defragmentation share the next one.
pub(crate) async fn defragment(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentRequest {} = call.accept()?;
    let context = call.context;
    let run = context.defragmentations.join(measured(context.clone(), call.permit.clone()));
    run.await.unwrap_or(Err(EtcdError::Stopped.into()))?;
    // As in etcd, the response has no header.
    frame(&DefragmentResponse::default())
}

/// Progress of the running defragmentation.
pub(crate) async fn defragment_progress(call: Call<'_>) -> Result<Bytes, CallError> {
    let DefragmentationRequest {} = call.accept()?;
    let (moved_bytes, total_bytes) = match call.context.reader().defragmentation() {
        Some(DefragmentationStatus::Running { done_bytes, total_bytes }) => {
            (done_bytes, total_bytes)
        }
        _ => (0, call.context.reader().sizes().disk_bytes),
    };
    frame(&DefragmentationResponse { moved_bytes, total_bytes })
}

/// The hash that the store computes while it sweeps a compaction to `revision`. None if the member has not seen that compaction,
/// for example because it got its state as a snapshot, or if a full disk holds up the sweep.
async fn compaction_hash(context: &Context, permit: &Permit, revision: i64) -> Option<HashResult> {
    let store = context.member.store(permit);
    let mut unpaused = None;
    loop {
        match store.compaction_hash(revision) {
            CompactionHash::Known(hash) => return Some(hash),
            CompactionHash::Unknown => return None,
            CompactionHash::Pending if store.lacks_space() || context.member.is_stopped() => {
                return None;
            }
            CompactionHash::Pending => {
                unpaused.get_or_insert_with(|| store.unpause());
                sleep(HASH_POLL_INTERVAL).await;
            }
        }
    }
}

fn hash_kv_response(context: &Context, revision: i64, found: HashResult) -> HashKvResponse {
    HashKvResponse {
        header: context.header(revision),
        hash: found.hash,
        compact_revision: found.compact_revision,
        hash_revision: found.revision,
    }
}

/// The hash of history up to `revision`. Aborted when the member stops.
async fn hashed(call: &Call<'_>, view: View, revision: i64) -> Result<HashResult, CallError> {
    let context = call.context;
    let member = context.member.clone();
    let hash = move |view: &View| Ok(view.hash_while(revision, || !member.is_stopped())?);
    let found = context.read(view, true, hash).await?.ok_or(EtcdError::Stopped)?;
    // A hash of a large store takes minutes.
    call.permit.confirm(context)?;
    Ok(found)
}

fn to_proto(alarm: &Alarm) -> AlarmMember {
    AlarmMember { member_id: alarm.member.0, alarm: alarm.kind.number() }
}

/// An alarm as `Status` shows it: the Go text of the message.
fn describe_alarm(alarm: &Alarm) -> String {
    let kind = AlarmType::try_from(alarm.kind.number()).unwrap_or_default();
    format!("memberID:{} alarm:{}", alarm.member.0, kind.as_str_name())
}

/// Defragments, with metrics for the duration and for a run in progress.
async fn measured(context: Arc<Context>, permit: Permit) -> Result<(), CallError> {
    let operations = &context.telemetry.metrics.operations;
    let since = Instant::now();
    operations.defragmenting.set(true);
    let ended = context.maintenance(&permit).eraser.erase().await;
    operations.defragmenting.set(false);
    if ended.is_ok() {
        operations.defragment.observe(since.elapsed());
    }
    ended.map_err(|error| match error {
        ErasureError::Log(EraseError::Stopped) => EtcdError::Stopped.into(),
        error => CallError::NotDefragmented(error.to_string()),
    })
}
