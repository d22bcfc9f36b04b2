//! The protobuf messages that a program reaches in 0.3.0. Those between members may gain fields.

use std::fmt::Debug;
use std::hash::Hash;

use bytes::Bytes;
use kvorum_proto as proto;
use kvorum_proto::admin;
use kvorum_proto::api::{authpb, etcdserverpb as pb, mvccpb, v3electionpb, v3lockpb};
use prost::Message;

use super::macros::any;

enums! {
    admin::Severity { Unspecified, Warning, Critical }
    authpb::permission::Type { Read, Write, Readwrite }
    mvccpb::event::EventType { Put, Delete }
    pb::AlarmType { None, Nospace, Corrupt }
    pb::alarm_request::AlarmAction { Get, Activate, Deactivate }
    pb::compare::CompareResult { Equal, Greater, Less, NotEqual }
    pb::compare::CompareTarget { Version, Create, Mod, Value, Lease }
    pb::compare::TargetUnion { Version(i64), CreateRevision(i64), ModRevision(i64), Value(Bytes), Lease(i64) }
    pb::downgrade_request::DowngradeAction { Validate, Enable, Cancel }
    pb::range_request::SortOrder { None, Ascend, Descend }
    pb::range_request::SortTarget { Key, Version, Create, Mod, Value }
    pb::request_op::Request {
        RequestRange(pb::RangeRequest), RequestPut(pb::PutRequest), RequestDeleteRange(pb::DeleteRangeRequest),
        RequestTxn(pb::TxnRequest),
    }
    pb::response_op::Response {
        ResponseRange(pb::RangeResponse), ResponsePut(pb::PutResponse), ResponseDeleteRange(pb::DeleteRangeResponse),
        ResponseTxn(pb::TxnResponse),
    }
    pb::watch_create_request::FilterType { Noput, Nodelete }
    pb::watch_request::RequestUnion {
        CreateRequest(pb::WatchCreateRequest), CancelRequest(pb::WatchCancelRequest),
        ProgressRequest(pb::WatchProgressRequest),
    }
    proto::entry::CommandKind {
        Unspecified, Put, DeleteRange, Txn, Compaction, MemberAttributes, LeaseGrant, LeaseRevoke, LeaseExpire,
        LeaseCheckpoint, MemberAdd, MemberRemove, MemberUpdate, MemberPromote, Alarm, Downgrade, RaiseLevel, Auth,
        MemberObserve, Quota,
    }
    proto::wire::response_op::Response {
        ResponseRange(proto::wire::RangeResponse), ResponsePut(proto::wire::PutResponse),
        ResponseDeleteRange(proto::wire::DeleteRangeResponse), ResponseTxn(proto::wire::TxnResponse),
    }
}

literals! {
    admin::ActivityRequest {}
    admin::ActivityResponse { samples: Vec<admin::ActivitySample>, clients: Vec<admin::ClientActivity> }
    admin::ActivitySample {
        unix_seconds: u64, millis: u64, call_count: u64, median_micros: u64, p99_micros: u64, in_use_bytes: u64,
    }
    admin::Arena {
        index: u32, thread_count: u32, small_bytes: u64, large_bytes: u64, active_bytes: u64, dirty_bytes: u64,
        muzzy_bytes: u64, resident_bytes: u64, mapped_bytes: u64, retained_bytes: u64, dirty_decay_ms: i64,
        muzzy_decay_ms: i64, metadata_bytes: u64,
    }
    admin::ChangesRequest { key: Bytes, max_revision: i64, limit: u32, serializable: bool }
    admin::ChangesResponse { changes: Vec<admin::KeyChange>, next_revision: i64 }
    admin::CheckDiskRequest { start: bool }
    admin::CheckDiskResponse {
        is_done: bool, checked_bytes: u64, total_bytes: u64, damaged_count: u64, damaged_manifest_count: u64,
        unmended_count: u64, unmended: Vec<admin::UnmendedRecord>,
    }
    admin::ClientActivity { name: String, call_count: u64, bytes: u64 }
    admin::CompareRequest {}
    admin::CompareResponse { revision: i64, members: Vec<admin::MemberData> }
    admin::DefragmentationRequest {}
    admin::DefragmentationResponse { moved_bytes: u64, total_bytes: u64 }
    admin::DeleteQuotaRequest { prefix: Bytes }
    admin::DeleteQuotaResponse {}
    admin::DiagnoseRequest {}
    admin::DiagnoseResponse { findings: Vec<admin::Finding>, member_count: u32, backups: String }
    admin::Finding { severity: i32, kind: String, member: String, evidence: String, remedy: String }
    admin::GetPolicyRequest {}
    admin::HandOverRequest {}
    admin::HandOverResponse {}
    admin::IncrementRequest { header: Bytes, digest: Bytes }
    admin::IncrementResponse { remaining_bytes: u64, blob: Bytes, version: String }
    admin::KeyChange { revision: i64, unix_seconds: u64, version: i64, value: Bytes, lease: i64 }
    admin::ListQuotasRequest {}
    admin::ListQuotasResponse { quotas: Vec<admin::QuotaUsage> }
    admin::MeasureRequest {
        prefix: Bytes, depth: u32, folder_limit: u32, key_limit: u32, since_unix_seconds: u64, serializable: bool,
    }
    admin::MeasureResponse {
        revision: i64, total: Option<admin::NamedUsage>, folders: Vec<admin::NamedUsage>, keys: Vec<admin::NamedUsage>,
        folder_count: u64, earlier_unix_seconds: u64,
    }
    admin::MemberData { member_id: u64, is_missing: bool, is_corrupt: bool, hash: u32, compact_revision: i64 }
    admin::NamedUsage { name: Bytes, usage: Option<admin::Usage>, earlier: Option<admin::Usage> }
    admin::PolicyResponse { in_force: Option<admin::Settings>, persisted: Option<admin::Settings>, memory_bytes: u64 }
    admin::ProfileRequest {}
    admin::ProfileResponse { pprof: Bytes }
    admin::PurgeRequest { arena: Option<u32> }
    admin::PurgeResponse { resident_bytes_before: u64, resident_bytes_after: u64 }
    admin::Purges { quiet: u64, soft_limit: u64, hard_limit: u64, asked_for: u64, failed: u64, given_back_bytes: u64 }
    admin::Quota {
        prefix: Bytes, key_count_max: Option<u64>, live_bytes_max: Option<u64>, history_bytes_max: Option<u64>,
    }
    admin::QuotaUsage { quota: Option<admin::Quota>, usage: Option<admin::Usage> }
    admin::RevisionAtRequest { unix_seconds: u64, serializable: bool }
    admin::RevisionAtResponse { revision: i64 }
    admin::SetPolicyRequest { policy: String, persist: bool }
    admin::SetQuotaRequest { quota: Option<admin::Quota> }
    admin::SetQuotaResponse { usage: Option<admin::Usage> }
    admin::SetRequest { settings: Option<admin::Settings>, arena: Option<u32>, persist: bool }
    admin::SetUpstreamRequest { endpoints: Vec<String>, cluster_id: u64, user: String, password: String }
    admin::SetUpstreamResponse {}
    admin::Settings {
        policy: Option<String>, background_threads: Option<bool>, dirty_decay_ms: Option<i64>,
        muzzy_decay_ms: Option<i64>, profiling: Option<bool>, arenas: Option<u32>, thread_cache_bytes: Option<u64>,
        quiet_purge_ms: Option<u64>, soft_limit_bytes: Option<u64>, hard_limit_bytes: Option<u64>,
    }
    admin::StatsRequest { arenas: bool }
    admin::StatsResponse {
        allocated_bytes: u64, active_bytes: u64, metadata_bytes: u64, resident_bytes: u64, mapped_bytes: u64,
        retained_bytes: u64, purgeable_bytes: u64, background_threads: bool, background_thread_count: u64,
        dirty_decay_ms: i64, muzzy_decay_ms: i64, arena_limit: u32, thread_cache_bytes_max: u64,
        profiling_available: bool, profiling_active: bool, profiling_sample_bytes: u64, process_resident_bytes: u64,
        promised_bytes: u64, at_hard_limit: bool, refused_count: u64, purges: Option<admin::Purges>,
        arenas: Vec<admin::Arena>,
    }
    admin::UnmendedRecord { key: Bytes, revision: i64, is_lost: bool }
    admin::Usage { key_count: u64, live_bytes: u64, history_bytes: u64 }
    authpb::Permission { perm_type: i32, key: Bytes, range_end: Bytes }
    authpb::Role { name: Bytes, key_permission: Vec<authpb::Permission> }
    authpb::User { name: Bytes, password: Bytes, roles: Vec<String>, options: Option<authpb::UserAddOptions> }
    authpb::UserAddOptions { no_password: bool }
    mvccpb::Event { r#type: i32, kv: Option<mvccpb::KeyValue>, prev_kv: Option<mvccpb::KeyValue> }
    mvccpb::KeyValue { key: Bytes, create_revision: i64, mod_revision: i64, version: i64, value: Bytes, lease: i64 }
    pb::AlarmMember { member_id: u64, alarm: i32 }
    pb::AlarmRequest { action: i32, member_id: u64, alarm: i32 }
    pb::AlarmResponse { header: Option<pb::ResponseHeader>, alarms: Vec<pb::AlarmMember> }
    pb::AuthDisableRequest {}
    pb::AuthDisableResponse { header: Option<pb::ResponseHeader> }
    pb::AuthEnableRequest {}
    pb::AuthEnableResponse { header: Option<pb::ResponseHeader> }
    pb::AuthRoleAddRequest { name: String }
    pb::AuthRoleAddResponse { header: Option<pb::ResponseHeader> }
    pb::AuthRoleDeleteRequest { role: String }
    pb::AuthRoleDeleteResponse { header: Option<pb::ResponseHeader> }
    pb::AuthRoleGetRequest { role: String }
    pb::AuthRoleGetResponse { header: Option<pb::ResponseHeader>, perm: Vec<authpb::Permission> }
    pb::AuthRoleGrantPermissionRequest { name: String, perm: Option<authpb::Permission> }
    pb::AuthRoleGrantPermissionResponse { header: Option<pb::ResponseHeader> }
    pb::AuthRoleListRequest {}
    pb::AuthRoleListResponse { header: Option<pb::ResponseHeader>, roles: Vec<String> }
    pb::AuthRoleRevokePermissionRequest { role: String, key: Bytes, range_end: Bytes }
    pb::AuthRoleRevokePermissionResponse { header: Option<pb::ResponseHeader> }
    pb::AuthStatusRequest {}
    pb::AuthStatusResponse { header: Option<pb::ResponseHeader>, enabled: bool, auth_revision: u64 }
    pb::AuthUserAddRequest {
        name: String, password: String, options: Option<authpb::UserAddOptions>, hashed_password: String,
    }
    pb::AuthUserAddResponse { header: Option<pb::ResponseHeader> }
    pb::AuthUserChangePasswordRequest { name: String, password: String, hashed_password: String }
    pb::AuthUserChangePasswordResponse { header: Option<pb::ResponseHeader> }
    pb::AuthUserDeleteRequest { name: String }
    pb::AuthUserDeleteResponse { header: Option<pb::ResponseHeader> }
    pb::AuthUserGetRequest { name: String }
    pb::AuthUserGetResponse { header: Option<pb::ResponseHeader>, roles: Vec<String> }
    pb::AuthUserGrantRoleRequest { user: String, role: String }
    pb::AuthUserGrantRoleResponse { header: Option<pb::ResponseHeader> }
    pb::AuthUserListRequest {}
    pb::AuthUserListResponse { header: Option<pb::ResponseHeader>, users: Vec<String> }
    pb::AuthUserRevokeRoleRequest { name: String, role: String }
    pb::AuthUserRevokeRoleResponse { header: Option<pb::ResponseHeader> }
    pb::AuthenticateRequest { name: String, password: String }
    pb::AuthenticateResponse { header: Option<pb::ResponseHeader>, token: String }
    pb::CompactionRequest { revision: i64, physical: bool }
    pb::CompactionResponse { header: Option<pb::ResponseHeader> }
    pb::Compare {
        result: i32, target: i32, key: Bytes, range_end: Bytes, target_union: Option<pb::compare::TargetUnion>,
    }
    pb::DefragmentRequest {}
    pb::DefragmentResponse { header: Option<pb::ResponseHeader> }
    pb::DeleteRangeRequest { key: Bytes, range_end: Bytes, prev_kv: bool }
    pb::DeleteRangeResponse { header: Option<pb::ResponseHeader>, deleted: i64, prev_kvs: Vec<mvccpb::KeyValue> }
    pb::DowngradeInfo { enabled: bool, target_version: String }
    pb::DowngradeRequest { action: i32, version: String }
    pb::DowngradeResponse { header: Option<pb::ResponseHeader>, version: String }
    pb::DowngradeVersionTestRequest { ver: String }
    pb::HashKvRequest { revision: i64 }
    pb::HashKvResponse { header: Option<pb::ResponseHeader>, hash: u32, compact_revision: i64, hash_revision: i64 }
    pb::HashRequest {}
    pb::HashResponse { header: Option<pb::ResponseHeader>, hash: u32 }
    pb::LeaseCheckpoint { id: i64, remaining_ttl: i64 }
    pb::LeaseCheckpointRequest { checkpoints: Vec<pb::LeaseCheckpoint> }
    pb::LeaseCheckpointResponse { header: Option<pb::ResponseHeader> }
    pb::LeaseGrantRequest { ttl: i64, id: i64 }
    pb::LeaseGrantResponse { header: Option<pb::ResponseHeader>, id: i64, ttl: i64, error: String }
    pb::LeaseKeepAliveRequest { id: i64 }
    pb::LeaseKeepAliveResponse { header: Option<pb::ResponseHeader>, id: i64, ttl: i64 }
    pb::LeaseLeasesRequest {}
    pb::LeaseLeasesResponse { header: Option<pb::ResponseHeader>, leases: Vec<pb::LeaseStatus> }
    pb::LeaseRevokeRequest { id: i64 }
    pb::LeaseRevokeResponse { header: Option<pb::ResponseHeader> }
    pb::LeaseStatus { id: i64 }
    pb::LeaseTimeToLiveRequest { id: i64, keys: bool }
    pb::LeaseTimeToLiveResponse {
        header: Option<pb::ResponseHeader>, id: i64, ttl: i64, granted_ttl: i64, keys: Vec<Bytes>,
    }
    pb::Member { id: u64, name: String, peer_ur_ls: Vec<String>, client_ur_ls: Vec<String>, is_learner: bool }
    pb::MemberAddRequest { peer_ur_ls: Vec<String>, is_learner: bool }
    pb::MemberAddResponse { header: Option<pb::ResponseHeader>, member: Option<pb::Member>, members: Vec<pb::Member> }
    pb::MemberListRequest { linearizable: bool }
    pb::MemberListResponse { header: Option<pb::ResponseHeader>, members: Vec<pb::Member> }
    pb::MemberPromoteRequest { id: u64 }
    pb::MemberPromoteResponse { header: Option<pb::ResponseHeader>, members: Vec<pb::Member> }
    pb::MemberRemoveRequest { id: u64 }
    pb::MemberRemoveResponse { header: Option<pb::ResponseHeader>, members: Vec<pb::Member> }
    pb::MemberUpdateRequest { id: u64, peer_ur_ls: Vec<String> }
    pb::MemberUpdateResponse { header: Option<pb::ResponseHeader>, members: Vec<pb::Member> }
    pb::MoveLeaderRequest { target_id: u64 }
    pb::MoveLeaderResponse { header: Option<pb::ResponseHeader> }
    pb::PutRequest { key: Bytes, value: Bytes, lease: i64, prev_kv: bool, ignore_value: bool, ignore_lease: bool }
    pb::PutResponse { header: Option<pb::ResponseHeader>, prev_kv: Option<mvccpb::KeyValue> }
    pb::RangeRequest {
        key: Bytes, range_end: Bytes, limit: i64, revision: i64, sort_order: i32, sort_target: i32, serializable: bool,
        keys_only: bool, count_only: bool, min_mod_revision: i64, max_mod_revision: i64, min_create_revision: i64,
        max_create_revision: i64,
    }
    pb::RangeResponse { header: Option<pb::ResponseHeader>, kvs: Vec<mvccpb::KeyValue>, more: bool, count: i64 }
    pb::RangeStreamResponse { range_response: Option<pb::RangeResponse> }
    pb::RequestOp { request: Option<pb::request_op::Request> }
    pb::ResponseHeader { cluster_id: u64, member_id: u64, revision: i64, raft_term: u64 }
    pb::ResponseOp { response: Option<pb::response_op::Response> }
    pb::SnapshotRequest {}
    pb::SnapshotResponse { header: Option<pb::ResponseHeader>, remaining_bytes: u64, blob: Bytes, version: String }
    pb::StatusRequest {}
    pb::StatusResponse {
        header: Option<pb::ResponseHeader>, version: String, db_size: i64, leader: u64, raft_index: u64, raft_term: u64,
        raft_applied_index: u64, errors: Vec<String>, db_size_in_use: i64, is_learner: bool, storage_version: String,
        db_size_quota: i64, downgrade_info: Option<pb::DowngradeInfo>,
    }
    pb::TxnRequest { compare: Vec<pb::Compare>, success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp> }
    pb::TxnResponse { header: Option<pb::ResponseHeader>, succeeded: bool, responses: Vec<pb::ResponseOp> }
    pb::WatchCancelRequest { watch_id: i64 }
    pb::WatchCreateRequest {
        key: Bytes, range_end: Bytes, start_revision: i64, progress_notify: bool, filters: Vec<i32>, prev_kv: bool,
        watch_id: i64, fragment: bool, with_state: bool,
    }
    pb::WatchProgressRequest {}
    pb::WatchRequest { request_union: Option<pb::watch_request::RequestUnion> }
    pb::WatchResponse {
        header: Option<pb::ResponseHeader>, watch_id: i64, created: bool, canceled: bool, compact_revision: i64,
        cancel_reason: String, fragment: bool, events: Vec<mvccpb::Event>, state_complete: bool,
    }
    proto::entry::Quota {
        prefix: Bytes, key_count_max: Option<u64>, live_bytes_max: Option<u64>, history_bytes_max: Option<u64>,
    }
    proto::wire::DeleteRangeResponse {
        header: Option<pb::ResponseHeader>, deleted: i64, prev_kvs: Vec<proto::wire::KeyValue>,
    }
    proto::wire::PutResponse { header: Option<pb::ResponseHeader>, prev_kv: Option<proto::wire::KeyValue> }
    proto::wire::RangeResponse {
        header: Option<pb::ResponseHeader>, kvs: Vec<proto::wire::KeyValue>, more: bool, count: i64,
    }
    proto::wire::ResponseOp { response: Option<proto::wire::response_op::Response> }
    proto::wire::TxnResponse {
        header: Option<pb::ResponseHeader>, succeeded: bool, responses: Vec<proto::wire::ResponseOp>,
    }
    v3electionpb::CampaignRequest { name: Bytes, lease: i64, value: Bytes }
    v3electionpb::CampaignResponse { header: Option<pb::ResponseHeader>, leader: Option<v3electionpb::LeaderKey> }
    v3electionpb::LeaderKey { name: Bytes, key: Bytes, rev: i64, lease: i64 }
    v3electionpb::LeaderRequest { name: Bytes }
    v3electionpb::LeaderResponse { header: Option<pb::ResponseHeader>, kv: Option<mvccpb::KeyValue> }
    v3electionpb::ProclaimRequest { leader: Option<v3electionpb::LeaderKey>, value: Bytes }
    v3electionpb::ProclaimResponse { header: Option<pb::ResponseHeader> }
    v3electionpb::ResignRequest { leader: Option<v3electionpb::LeaderKey> }
    v3electionpb::ResignResponse { header: Option<pb::ResponseHeader> }
    v3lockpb::LockRequest { name: Bytes, lease: i64 }
    v3lockpb::LockResponse { header: Option<pb::ResponseHeader>, key: Bytes }
    v3lockpb::UnlockRequest { key: Bytes }
    v3lockpb::UnlockResponse { header: Option<pb::ResponseHeader> }
}

fields! {
    proto::peer::BootstrapOffer { member: Option<proto::peer::Node>, initial_names: Vec<String>, restores: bool }
    proto::peer::DiscoverReply {
        cluster_id: u64, members: Vec<proto::peer::DiscoveredMember>, certain: bool,
        configuration_at: Option<proto::peer::LogId>,
    }
    proto::peer::DiscoveredMember {
        id: u64, name: String, peer_urls: Vec<String>, client_urls: Vec<String>, is_learner: bool, has_log: bool,
        has_vote: bool,
    }
    proto::peer::FormerIdentity { cluster_id: u64, member_id: u64 }
    proto::peer::HashReply { found: bool, hash: u32, compact_revision: i64, revision: i64 }
    proto::peer::JoinDeferral {
        reason: String, peer_urls: Vec<String>, is_duplicate: bool, holder_id: u64, is_empty: bool,
    }
    proto::peer::JoinReply { outcome: Option<proto::peer::join_reply::Outcome> }
    proto::peer::Joined { cluster_id: u64, member_id: u64, members: Vec<proto::peer::Node>, is_bootstrap: bool }
    proto::peer::LogId { term: u64, index: u64 }
    proto::peer::Newcomer {
        member_id: u64, name: String, peer_urls: Vec<String>, former: Option<proto::peer::FormerIdentity>,
        duplicate_millis: u64,
    }
    proto::peer::Node { id: u64, peer_urls: Vec<String>, name: String }
}

methods! {
    proto::wire::KeyValue {
        from_encoded(Bytes) -> Result<This, prost::DecodeError>; from_trusted(Bytes) -> This; encoded(&This) -> &Bytes;
        into_encoded(This) -> Bytes; key(&This) -> &[u8]; value(&This) -> &[u8]; create_revision(&This) -> i64;
        mod_revision(&This) -> i64; version(&This) -> i64; lease(&This) -> i64;
    }
}

traits! {
    [Clone + Debug + Default + Eq + Hash + Message] for admin::ChangesRequest, admin::ClientActivity,
        admin::DeleteQuotaRequest, admin::Finding, admin::IncrementRequest, admin::IncrementResponse, admin::KeyChange,
        admin::MeasureRequest, admin::NamedUsage, admin::PolicyResponse, admin::ProfileResponse, admin::Quota,
        admin::QuotaUsage, admin::SetPolicyRequest, admin::SetQuotaRequest, admin::SetRequest,
        admin::SetUpstreamRequest, admin::Settings, admin::UnmendedRecord, authpb::Permission, authpb::User,
        mvccpb::Event, mvccpb::KeyValue, pb::AuthRoleAddRequest, pb::AuthRoleDeleteRequest, pb::AuthRoleGetRequest,
        pb::AuthRoleGrantPermissionRequest, pb::AuthRoleListResponse, pb::AuthRoleRevokePermissionRequest,
        pb::AuthUserAddRequest, pb::AuthUserChangePasswordRequest, pb::AuthUserDeleteRequest, pb::AuthUserGetRequest,
        pb::AuthUserGetResponse, pb::AuthUserGrantRoleRequest, pb::AuthUserListResponse, pb::AuthUserRevokeRoleRequest,
        pb::AuthenticateRequest, pb::AuthenticateResponse, pb::Compare, pb::DeleteRangeRequest, pb::DowngradeInfo,
        pb::DowngradeRequest, pb::DowngradeResponse, pb::DowngradeVersionTestRequest, pb::LeaseGrantResponse,
        pb::LeaseTimeToLiveResponse, pb::Member, pb::MemberAddRequest, pb::MemberUpdateRequest, pb::PutRequest,
        pb::PutResponse, pb::RangeRequest, pb::SnapshotResponse, pb::StatusResponse, pb::WatchCreateRequest,
        pb::WatchRequest, proto::entry::Quota, proto::peer::BootstrapOffer, proto::peer::DiscoveredMember,
        proto::peer::JoinDeferral, proto::peer::Newcomer, proto::peer::Node, proto::wire::KeyValue,
        proto::wire::PutResponse, v3electionpb::CampaignRequest, v3electionpb::CampaignResponse,
        v3electionpb::LeaderKey, v3electionpb::LeaderRequest, v3electionpb::LeaderResponse,
        v3electionpb::ProclaimRequest, v3electionpb::ResignRequest, v3lockpb::LockRequest, v3lockpb::LockResponse,
        v3lockpb::UnlockRequest;
    [Clone + Debug + Default + Message + PartialEq] for admin::ActivityResponse, admin::ChangesResponse,
        admin::CheckDiskResponse, admin::CompareResponse, admin::DiagnoseResponse, admin::ListQuotasResponse,
        admin::MeasureResponse, admin::StatsResponse, authpb::Role, pb::AlarmResponse, pb::AuthRoleGetResponse,
        pb::DeleteRangeResponse, pb::LeaseCheckpointRequest, pb::LeaseLeasesResponse, pb::MemberAddResponse,
        pb::MemberListResponse, pb::MemberPromoteResponse, pb::MemberRemoveResponse, pb::MemberUpdateResponse,
        pb::RangeResponse, pb::RangeStreamResponse, pb::RequestOp, pb::ResponseOp, pb::TxnRequest, pb::TxnResponse,
        pb::WatchResponse, proto::peer::DiscoverReply, proto::peer::JoinReply, proto::peer::Joined,
        proto::wire::DeleteRangeResponse, proto::wire::RangeResponse, proto::wire::ResponseOp, proto::wire::TxnResponse;
    [Clone + Debug + Eq + Hash] for pb::compare::TargetUnion, pb::watch_request::RequestUnion;
    [Clone + Debug + PartialEq] for pb::request_op::Request, pb::response_op::Response,
        proto::peer::join_reply::Outcome, proto::wire::response_op::Response;
    [Copy + Debug + Default + Eq + Hash + Message] for admin::ActivityRequest, admin::ActivitySample, admin::Arena,
        admin::CheckDiskRequest, admin::CompareRequest, admin::DefragmentationRequest, admin::DefragmentationResponse,
        admin::DeleteQuotaResponse, admin::DiagnoseRequest, admin::GetPolicyRequest, admin::HandOverRequest,
        admin::HandOverResponse, admin::ListQuotasRequest, admin::MemberData, admin::ProfileRequest,
        admin::PurgeRequest, admin::PurgeResponse, admin::Purges, admin::RevisionAtRequest, admin::RevisionAtResponse,
        admin::SetQuotaResponse, admin::SetUpstreamResponse, admin::StatsRequest, admin::Usage, authpb::UserAddOptions,
        pb::AlarmMember, pb::AlarmRequest, pb::AuthDisableRequest, pb::AuthDisableResponse, pb::AuthEnableRequest,
        pb::AuthEnableResponse, pb::AuthRoleAddResponse, pb::AuthRoleDeleteResponse,
        pb::AuthRoleGrantPermissionResponse, pb::AuthRoleListRequest, pb::AuthRoleRevokePermissionResponse,
        pb::AuthStatusRequest, pb::AuthStatusResponse, pb::AuthUserAddResponse, pb::AuthUserChangePasswordResponse,
        pb::AuthUserDeleteResponse, pb::AuthUserGrantRoleResponse, pb::AuthUserListRequest,
        pb::AuthUserRevokeRoleResponse, pb::CompactionRequest, pb::CompactionResponse, pb::DefragmentRequest,
        pb::DefragmentResponse, pb::HashKvRequest, pb::HashKvResponse, pb::HashRequest, pb::HashResponse,
        pb::LeaseCheckpoint, pb::LeaseCheckpointResponse, pb::LeaseGrantRequest, pb::LeaseKeepAliveRequest,
        pb::LeaseKeepAliveResponse, pb::LeaseLeasesRequest, pb::LeaseRevokeRequest, pb::LeaseRevokeResponse,
        pb::LeaseStatus, pb::LeaseTimeToLiveRequest, pb::MemberListRequest, pb::MemberPromoteRequest,
        pb::MemberRemoveRequest, pb::MoveLeaderRequest, pb::MoveLeaderResponse, pb::ResponseHeader, pb::SnapshotRequest,
        pb::StatusRequest, pb::WatchCancelRequest, pb::WatchProgressRequest, proto::peer::FormerIdentity,
        proto::peer::HashReply, proto::peer::LogId, v3electionpb::ProclaimResponse, v3electionpb::ResignResponse,
        v3lockpb::UnlockResponse;
    [Copy + Debug + Hash + Ord] for admin::Severity, authpb::permission::Type, mvccpb::event::EventType, pb::AlarmType,
        pb::alarm_request::AlarmAction, pb::compare::CompareResult, pb::compare::CompareTarget,
        pb::downgrade_request::DowngradeAction, pb::range_request::SortOrder, pb::range_request::SortTarget,
        pb::watch_create_request::FilterType, proto::entry::CommandKind, proto::peer::Lane;
}
