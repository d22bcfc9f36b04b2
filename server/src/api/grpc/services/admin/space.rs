//! The services Space and Leases: usage by folder, quotas by prefix, and leases by user.

use std::ops::ControlFlow;

use bytes::Bytes;
use kvorum_auth::{KeyAccess, Privilege};
use kvorum_machine::quota::{Limits, STEP_ITEMS};
use kvorum_mvcc::{Read, View};
use kvorum_proto::admin::{
    self, CountLeasesRequest, CountLeasesResponse, DeleteQuotaRequest, DeleteQuotaResponse,
    ListQuotasRequest, ListQuotasResponse, MeasureRequest, MeasureResponse, QuotaUsage,
    SetQuotaRequest, SetQuotaResponse,
};
use kvorum_proto::entry::quota_change::Change;
use kvorum_proto::entry::{CommandKind, QuotaChange};
use kvorum_types::{KeyRange, NamedUsage, RangeEnd, Usage, UsageCounter};
use prost::Message;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::reads::Size;
use crate::api::grpc::context::Context;
use crate::api::grpc::wire::reply::frame;
use crate::tasks::usage::{self, UsageLog};

/// Maximum number of folders, and of keys, in a response.
const ROWS_MAX: u32 = 10_000;

/// A walk over one key of the index costs about as much as a list of this many bytes.
const KEY_COST_BYTES: usize = 16;

/// Sums up the keys that the user may read, or all keys for a user with the privilege `monitor`.
pub(crate) async fn measure(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: MeasureRequest = call.decode()?;
    let context = call.context;
    context.admit(call.headers, request.serializable)?;
    context.admit_read(request.serializable).await?;
    let view = context.view(&call.permit)?;
    let user = call.permit.admitted();
    // Read after the view, so that the auth state is not older than the keys.
    let auth_state = context.reader().auth().state();
    let size = walk_size(&view, &request.prefix);
    let usage_log = context.maintenance(&call.permit).usage_log.clone();
    let turn = context.turns.read(call.account().client(), size).await?;
    let measuring = context.run_with_slot(turn, move || {
        let access = match user {
            Some((user, ..)) => {
                let readable = auth_state.key_access(user.claim(&auth_state))?;
                let is_monitor =
                    auth_state.check_privilege(user.name(), Privilege::Monitor).is_ok();
                if is_monitor { KeyAccess::ALL } else { readable }
            }
            None => KeyAccess::ALL,
        };
        Ok::<_, CallError>(measure_in(&usage_log, &view, &request, &access))
    });
    frame(&measuring.await??)
}

fn measure_in(
    usage_log: &UsageLog,
    view: &View,
    request: &MeasureRequest,
    access: &KeyAccess<'_>,
) -> MeasureResponse {
    let [folders_max, keys_max] =
        [request.folder_limit, request.key_limit].map(|it| it.min(ROWS_MAX) as usize);
    let counter = UsageCounter::new(&request.prefix, request.depth as usize, folders_max, keys_max);
    let may_read = |key: &[u8]| access.check_read(key, &[]).is_ok();
    let summary = usage::summarize(view, request.prefix.clone(), counter, may_read);
    let since = Some(request.since_unix_seconds).filter(|since| *since > 0);
    let sample = since.and_then(|since| usage_log.at(since));
    let folder = |folder: NamedUsage| {
        // A sample counts all keys.
        let sample = sample.as_ref().filter(|_| may_read_all(access, &folder.name));
        let earlier = sample.and_then(|sample| usage::earlier(sample, &folder));
        admin::NamedUsage { earlier: earlier.map(usage_to_proto), ..to_proto(folder) }
    };
    MeasureResponse {
        revision: view.revision(),
        total: Some(folder(NamedUsage { name: request.prefix.clone(), usage: summary.total })),
        folders: summary.folders.into_iter().map(folder).collect(),
        keys: summary.keys.into_iter().map(to_proto).collect(),
        folder_count: summary.folder_count,
        earlier_unix_seconds: sample.as_ref().map_or(0, |sample| sample.unix_seconds),
    }
}

/// Counts the leases of each user. Only a user with the privilege `monitor` learns of others.
pub(crate) async fn count_leases(call: Call<'_>) -> Result<Bytes, CallError> {
    let CountLeasesRequest { serializable } = call.decode()?;
    let context = call.context;
    context.admit(call.headers, serializable)?;
    call.admit_read(serializable).await?;
    let mut users = context.member.leases_by_user(&call.permit, &context.config);
    if let Some((own, _)) = call.permit.user()
        && context.reader().auth().state().check_privilege(&own, Privilege::Monitor).is_err()
    {
        users.retain(|row| row.user == *own);
    }
    users.truncate(ROWS_MAX as usize);
    frame(&CountLeasesResponse { users })
}

/// Sets a quota. A large prefix is counted in steps first, between the writes of others.
pub(crate) async fn set_quota(call: Call<'_>) -> Result<Bytes, CallError> {
    let SetQuotaRequest { quota } = call.accept()?;
    let admin::Quota { prefix, key_count_max, live_bytes_max, history_bytes_max } =
        quota.unwrap_or_default();
    let limits = Limits {
        key_count: key_count_max,
        live_bytes: live_bytes_max,
        history_bytes: history_bytes_max,
    };
    if limits == Limits::default() {
        return Err(CallError::BadSetting("a quota needs a limit".to_owned()));
    }
    let context = call.context;
    let quota = limits.to_proto(prefix.clone());
    let measure = move |view: &View| {
        let mut usage = Usage::default();
        let mut item_count = 0;
        view.visit_usage(&KeyRange::prefix(prefix.clone()), |key| {
            usage += key.usage();
            item_count += 1 + limits.history_bytes.map_or(0, |_| key.changes().count() as u64);
            ControlFlow::Continue(())
        });
        Ok((usage, item_count))
    };
    let (usage, item_count) = context.read(context.view(&call.permit)?, true, measure).await?;
    // Each `Prepare` counts a bounded part of the prefix, so that no single command stalls the applier.
    for _ in 0..item_count / STEP_ITEMS {
        change_quota(&call, Change::Prepare(quota.clone())).await?;
    }
    change_quota(&call, Change::Set(quota)).await?;
    frame(&SetQuotaResponse { usage: Some(usage_to_proto(usage)) })
}

pub(crate) async fn delete_quota(call: Call<'_>) -> Result<Bytes, CallError> {
    let DeleteQuotaRequest { prefix } = call.accept()?;
    change_quota(&call, Change::Delete(prefix)).await?;
    frame(&DeleteQuotaResponse {})
}

pub(crate) async fn list_quotas(call: Call<'_>) -> Result<Bytes, CallError> {
    let ListQuotasRequest {} = call.accept()?;
    let context = call.context;
    let view = context.view(&call.permit)?;
    let quotas = context.member.quotas(&call.permit);
    let list = move |_: &Context| {
        let listed = quotas.iter().map(|(prefix, limits)| QuotaUsage {
            usage: Some(usage_to_proto(usage::total(&view, prefix))),
            quota: Some(admin::Quota {
                prefix: prefix.clone(),
                key_count_max: limits.key_count,
                live_bytes_max: limits.live_bytes,
                history_bytes_max: limits.history_bytes,
            }),
        });
        Ok(ListQuotasResponse { quotas: listed.collect() })
    };
    call.reads().answer(Size::of(true), list).await
}

async fn change_quota(call: &Call<'_>, change: Change) -> Result<(), CallError> {
    let request = QuotaChange { change: Some(change) }.encode_to_vec();
    call.context.propose(&call.permit, None, CommandKind::Quota, request.into()).await.map(drop)
}

fn walk_size(view: &View, prefix: &Bytes) -> Size {
    let key_count = view.count(&KeyRange::prefix(prefix.clone()), 0).unwrap_or(0);
    Size::Large {
        bytes: usize::try_from(key_count).unwrap_or(usize::MAX).saturating_mul(KEY_COST_BYTES),
    }
}

fn may_read_all(access: &KeyAccess<'_>, prefix: &Bytes) -> bool {
    let start = if prefix.is_empty() { &[0][..] } else { prefix };
    match KeyRange::prefix(prefix.clone()).end {
        RangeEnd::Before(end) => access.check_read(start, &end).is_ok(),
        RangeEnd::Point | RangeEnd::Unbounded => access.check_read(start, &[0]).is_ok(),
    }
}

fn to_proto(NamedUsage { name, usage }: NamedUsage) -> admin::NamedUsage {
    admin::NamedUsage { name, usage: Some(usage_to_proto(usage)), earlier: None }
}

fn usage_to_proto(Usage { key_count, live_bytes, history_bytes }: Usage) -> admin::Usage {
    admin::Usage { key_count, live_bytes, history_bytes }
}
