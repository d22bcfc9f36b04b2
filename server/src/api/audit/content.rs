//! The keys, users and roles that a request names. Values and passwords stay behind here, so no line can have them.

use bytes::Bytes;
use kvorum_auth::Access;
use kvorum_lease::LeaseView;
use kvorum_proto::admin::{ChangesRequest, GrantPrivilegeRequest, RevokePrivilegeRequest};
use kvorum_proto::api::authpb::Permission;
use kvorum_proto::api::etcdserverpb as pb;
use kvorum_proto::api::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use kvorum_proto::api::v3lockpb::{LockRequest, UnlockRequest};
use kvorum_proto::wire::request_op::Request;
use kvorum_proto::wire::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, TxnRequest,
};
use kvorum_types::LeaseId;
use prost::{DecodeError, Message};

use super::effect::{Branch, Operation};
use crate::config::RequestKind;

/// Maximum number of keys that are recorded of a request. Further ones are only counted.
pub(super) const KEYS_MAX: usize = 1000;

/// The names of methods that change nothing, beside those that end in `Get`, `List` or `Status`.
const READING_METHODS: [&str; 19] = [
    "LeaseTimeToLive",
    "LeaseLeases",
    "Leader",
    "Observe",
    "Hash",
    "HashKV",
    "Snapshot",
    "Increment",
    "Measure",
    "ListQuotas",
    "Count",
    "Diagnose",
    "Activity",
    "View",
    "Details",
    "Stats",
    "GetPolicy",
    "Compare",
    "Defragmentation",
];

/// The fields of a request for its line.
#[derive(Debug, Default)]
pub(super) struct Content {
    /// Keys that it writes, keys that it reads, and keys in branches that did not run. They are in this order in the line,
    /// which may have no space for all.
    writes: Vec<KeyUse>,
    reads: Vec<KeyUse>,
    skipped: Vec<KeyUse>,
    /// True if it asks for a write of a key, in any branch.
    has_write: bool,
    /// The branch of the outermost transaction that ran: true for `success`.
    pub(super) succeeded: Option<bool>,
    /// Number of keys, with those that were not recorded.
    key_count: usize,
    pub(super) lease: Option<LeaseId>,
    /// The user that the request is about.
    pub(super) user: Option<String>,
    /// The role that the request is about.
    pub(super) role: Option<String>,
    /// The member, the URLs, the revision or the privilege that the request is about.
    pub(super) target: Option<String>,
}

/// A key or a range in a request.
#[derive(Debug)]
pub(super) struct KeyUse {
    pub(super) action: &'static str,
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    pub(super) result: KeyResult,
}

/// The result of an operation in a transaction, as far as its line reports one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum KeyResult {
    Unreported,
    /// The operation is in a branch that did not run.
    Skipped,
    Deleted(i64),
}

/// The part that a transaction, or one of its branches, has had in an applied request.
#[derive(Clone, Copy)]
enum Execution<'a> {
    /// The request has no reply.
    Unknown,
    Skipped,
    Ran(&'a Branch),
}

/// The kind of a method's requests; `None` for those that get no line. A transaction counts as a write until its content is
/// known.
pub(super) fn kind(method: &str) -> Option<RequestKind> {
    Some(match method.trim_start_matches('/').split_once('/')? {
        // Health checks come every few seconds, and tell nothing.
        ("grpc.health.v1.Health", _) => return None,
        ("etcdserverpb.KV", "Range" | "RangeStream") | ("kvorum.admin.v1.History", _) => {
            RequestKind::Read
        }
        ("etcdserverpb.KV", _) => RequestKind::Write,
        ("etcdserverpb.Watch", _) => RequestKind::Watch,
        ("etcdserverpb.Lease", "LeaseKeepAlive") => RequestKind::KeepAlive,
        ("etcdserverpb.Lease", _) => RequestKind::Lease,
        ("v3lockpb.Lock" | "v3electionpb.Election", _) => RequestKind::Lock,
        ("etcdserverpb.Auth", "Authenticate") => RequestKind::Login,
        ("etcdserverpb.Auth" | "kvorum.admin.v1.Privileges", _) => RequestKind::Auth,
        _ => RequestKind::Admin,
    })
}

/// True if a request may change keys, leases, users, members or settings. A method that is not known to only read may.
pub(super) fn may_change(method: &str, content: &Content) -> bool {
    let name = method.rsplit('/').next().unwrap_or(method);
    match kind(method) {
        Some(RequestKind::Write) => name != "Txn" || !content.only_reads(),
        Some(RequestKind::Lease | RequestKind::Lock | RequestKind::Auth | RequestKind::Admin) => {
            let is_lookup = ["Get", "List", "Status"].iter().any(|suffix| name.ends_with(suffix));
            !is_lookup && !READING_METHODS.contains(&name)
        }
        _ => false,
    }
}

impl Content {
    /// Reads a request. One that cannot be decoded names nothing. `leases` are those at its arrival, for the keys that it
    /// would delete with a lease. `branches` are those that ran, if it is a transaction that was applied.
    pub(super) fn of(
        method: &str,
        request: &Bytes,
        leases: Option<&LeaseView>,
        branches: &[Branch],
    ) -> Content {
        let (service, name) =
            method.trim_start_matches('/').split_once('/').unwrap_or((method, ""));
        let read = match service {
            "etcdserverpb.KV" | "kvorum.admin.v1.History" => of_keys(name, request, branches),
            // A new watcher is checked and logged as a request to read its range.
            "etcdserverpb.Watch" => decode(request)
                .map(|range: RangeRequest| Content::of_key("watch", range.key, range.range_end)),
            "etcdserverpb.Lease" => of_lease(name, request, leases),
            "v3lockpb.Lock" | "v3electionpb.Election" => of_lock(name, request),
            "etcdserverpb.Auth" if name.starts_with("Role") => of_role(name, request),
            "etcdserverpb.Auth" => of_user(name, request),
            "kvorum.admin.v1.Privileges" => of_privilege(name, request),
            "etcdserverpb.Cluster" | "etcdserverpb.Maintenance" => of_member(name, request),
            _ => Ok(Content::default()),
        };
        read.unwrap_or_default()
    }

    /// A revoke of `lease` that deletes `key_count` keys, which begin with `keys`.
    pub(super) fn of_revoke(
        lease: Option<LeaseId>,
        keys: impl IntoIterator<Item = Bytes>,
        key_count: usize,
    ) -> Content {
        let mut content = Content { lease, ..Content::default() };
        for key in keys.into_iter().take(KEYS_MAX) {
            content.add_key("delete", key, Bytes::new(), KeyResult::Unreported);
        }
        Content { key_count, ..content }
    }

    /// True if the request asks for no write of a key.
    pub(super) fn only_reads(&self) -> bool {
        !self.has_write
    }

    /// The keys that were recorded.
    pub(super) fn keys(&self) -> impl Iterator<Item = &KeyUse> {
        self.writes.iter().chain(&self.reads).chain(&self.skipped)
    }

    /// Number of keys in the request.
    pub(super) fn key_count(&self) -> usize {
        self.key_count
    }

    /// Adds a key, or a range.
    pub(super) fn add_key(
        &mut self,
        action: &'static str,
        key: Bytes,
        range_end: Bytes,
        result: KeyResult,
    ) {
        self.key_count += 1;
        let is_read = matches!(action, "read" | "compare" | "watch");
        self.has_write |= !is_read;
        let keys = match result {
            KeyResult::Skipped => &mut self.skipped,
            _ if is_read => &mut self.reads,
            _ => &mut self.writes,
        };
        if keys.len() < KEYS_MAX {
            keys.push(KeyUse { action, key, range_end, result });
        }
    }

    fn of_key(action: &'static str, key: Bytes, range_end: Bytes) -> Content {
        let mut content = Content::default();
        content.add_key(action, key, range_end, KeyResult::Unreported);
        content
    }

    fn of_user(name: String) -> Content {
        Content { user: Some(name), ..Content::default() }
    }

    fn of_role(name: String) -> Content {
        Content { role: Some(name), ..Content::default() }
    }

    fn with_lease(mut self, id: i64) -> Content {
        self.lease = Some(LeaseId(id)).filter(|lease| *lease != LeaseId::NONE);
        self
    }

    /// Adds the keys of a transaction, of both branches and of nested transactions. `branches` are those that ran.
    fn add_txn(&mut self, txn: &TxnRequest, branches: &[Branch]) {
        // The client chooses how deep transactions nest, so this does not recurse.
        let mut open = vec![(txn, branches.first().map_or(Execution::Unknown, Execution::Ran))];
        while let Some((txn, execution)) = open.pop() {
            let result = execution.key_result(None);
            for compare in &txn.compare {
                self.add_key("compare", compare.key.clone(), compare.range_end.clone(), result);
            }
            for (operations, is_success) in [(&txn.success, true), (&txn.failure, false)] {
                let execution = execution.of_branch(is_success);
                for (index, operation) in operations.iter().enumerate() {
                    let (action, key, range_end) = match &operation.request {
                        Some(Request::RequestRange(range)) => {
                            ("read", &range.key, range.range_end.clone())
                        }
                        Some(Request::RequestPut(put)) => ("put", &put.key, Bytes::new()),
                        Some(Request::RequestDeleteRange(delete)) => {
                            ("delete", &delete.key, delete.range_end.clone())
                        }
                        Some(Request::RequestTxn(nested)) => {
                            open.push((nested, execution.of_nested(index, branches)));
                            continue;
                        }
                        None => continue,
                    };
                    let result = execution.key_result(execution.operation(index));
                    self.add_key(action, key.clone(), range_end, result);
                }
            }
        }
        self.succeeded = branches.first().map(|branch| branch.succeeded);
    }
}

impl<'a> Execution<'a> {
    /// The execution of one of this transaction's two branches.
    fn of_branch(self, is_success: bool) -> Execution<'a> {
        match self {
            Execution::Ran(branch) if branch.succeeded != is_success => Execution::Skipped,
            _ => self,
        }
    }

    /// The execution of the transaction that is operation `index` of this branch.
    fn of_nested(self, index: usize, branches: &'a [Branch]) -> Execution<'a> {
        match (self, self.operation(index)) {
            (Execution::Skipped, _) => Execution::Skipped,
            (_, Some(Operation::Txn { branch })) => Execution::Ran(&branches[branch]),
            _ => Execution::Unknown,
        }
    }

    fn operation(self, index: usize) -> Option<Operation> {
        let Execution::Ran(branch) = self else { return None };
        branch.operations.get(index).copied()
    }

    fn key_result(self, operation: Option<Operation>) -> KeyResult {
        match (self, operation) {
            (Execution::Skipped, _) => KeyResult::Skipped,
            (_, Some(Operation::Delete { deleted_count })) => KeyResult::Deleted(deleted_count),
            _ => KeyResult::Unreported,
        }
    }
}

fn decode<M: Message + Default>(request: &Bytes) -> Result<M, DecodeError> {
    M::decode(request.clone())
}

fn of_keys(method: &str, request: &Bytes, branches: &[Branch]) -> Result<Content, DecodeError> {
    Ok(match method {
        "Range" | "RangeStream" => {
            let RangeRequest { key, range_end, .. } = decode(request)?;
            Content::of_key("read", key, range_end)
        }
        "Changes" => Content::of_key("read", decode::<ChangesRequest>(request)?.key, Bytes::new()),
        "Put" => {
            let PutRequest { key, lease, .. } = decode(request)?;
            Content::of_key("put", key, Bytes::new()).with_lease(lease)
        }
        "DeleteRange" => {
            let DeleteRangeRequest { key, range_end, .. } = decode(request)?;
            Content::of_key("delete", key, range_end)
        }
        "Txn" => {
            let mut content = Content::default();
            content.add_txn(&decode(request)?, branches);
            content
        }
        "Compact" => {
            let CompactionRequest { revision, .. } = decode(request)?;
            Content { target: Some(revision.to_string()), ..Content::default() }
        }
        _ => Content::default(),
    })
}

fn of_lease(
    method: &str,
    request: &Bytes,
    leases: Option<&LeaseView>,
) -> Result<Content, DecodeError> {
    Ok(match method {
        "LeaseGrant" => Content::default().with_lease(decode::<LeaseGrantRequest>(request)?.id),
        "LeaseRevoke" => {
            let lease = LeaseId(decode::<LeaseRevokeRequest>(request)?.id);
            let keys = || leases.into_iter().flat_map(|leases| leases.keys(lease));
            let named = Some(lease).filter(|lease| *lease != LeaseId::NONE);
            Content::of_revoke(named, keys().map(Bytes::copy_from_slice), keys().count())
        }
        "LeaseKeepAlive" => {
            Content::default().with_lease(decode::<pb::LeaseKeepAliveRequest>(request)?.id)
        }
        "LeaseTimeToLive" => {
            Content::default().with_lease(decode::<pb::LeaseTimeToLiveRequest>(request)?.id)
        }
        _ => Content::default(),
    })
}

fn of_lock(method: &str, request: &Bytes) -> Result<Content, DecodeError> {
    let of_leader = |action, leader: Option<LeaderKey>| {
        let LeaderKey { key, lease, .. } = leader.unwrap_or_default();
        Content::of_key(action, key, Bytes::new()).with_lease(lease)
    };
    Ok(match method {
        "Lock" => {
            let LockRequest { name, lease } = decode(request)?;
            Content::of_key("lock", name, Bytes::new()).with_lease(lease)
        }
        "Unlock" => Content::of_key("unlock", decode::<UnlockRequest>(request)?.key, Bytes::new()),
        "Campaign" => {
            let CampaignRequest { name, lease, .. } = decode(request)?;
            Content::of_key("campaign", name, Bytes::new()).with_lease(lease)
        }
        "Proclaim" => of_leader("proclaim", decode::<ProclaimRequest>(request)?.leader),
        "Resign" => of_leader("resign", decode::<ResignRequest>(request)?.leader),
        "Leader" | "Observe" => {
            Content::of_key("read", decode::<LeaderRequest>(request)?.name, Bytes::new())
        }
        _ => Content::default(),
    })
}

fn of_user(method: &str, request: &Bytes) -> Result<Content, DecodeError> {
    Ok(match method {
        "Authenticate" => Content::of_user(decode::<pb::AuthenticateRequest>(request)?.name),
        "UserAdd" => Content::of_user(decode::<pb::AuthUserAddRequest>(request)?.name),
        "UserGet" => Content::of_user(decode::<pb::AuthUserGetRequest>(request)?.name),
        "UserDelete" => Content::of_user(decode::<pb::AuthUserDeleteRequest>(request)?.name),
        "UserChangePassword" => {
            Content::of_user(decode::<pb::AuthUserChangePasswordRequest>(request)?.name)
        }
        "UserGrantRole" => {
            let pb::AuthUserGrantRoleRequest { user, role } = decode(request)?;
            Content { role: Some(role), ..Content::of_user(user) }
        }
        "UserRevokeRole" => {
            let pb::AuthUserRevokeRoleRequest { name, role } = decode(request)?;
            Content { role: Some(role), ..Content::of_user(name) }
        }
        _ => Content::default(),
    })
}

fn of_role(method: &str, request: &Bytes) -> Result<Content, DecodeError> {
    Ok(match method {
        "RoleAdd" => Content::of_role(decode::<pb::AuthRoleAddRequest>(request)?.name),
        "RoleGet" => Content::of_role(decode::<pb::AuthRoleGetRequest>(request)?.role),
        "RoleDelete" => Content::of_role(decode::<pb::AuthRoleDeleteRequest>(request)?.role),
        "RoleGrantPermission" => {
            let pb::AuthRoleGrantPermissionRequest { name, perm } = decode(request)?;
            let Permission { perm_type, key, range_end } = perm.unwrap_or_default();
            let action = match Access::from_number(perm_type) {
                Some(Access::Read) => "allow reading",
                Some(Access::Write) => "allow writing",
                Some(Access::ReadWrite) => "allow reading and writing",
                None => "allow",
            };
            Content { role: Some(name), ..Content::of_key(action, key, range_end) }
        }
        "RoleRevokePermission" => {
            let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = decode(request)?;
            Content { role: Some(role), ..Content::of_key("forbid", key, range_end) }
        }
        _ => Content::default(),
    })
}

fn of_privilege(method: &str, request: &Bytes) -> Result<Content, DecodeError> {
    Ok(match method {
        "Grant" => {
            let GrantPrivilegeRequest { role, privilege } = decode(request)?;
            Content { target: Some(privilege), ..Content::of_role(role) }
        }
        "Revoke" => {
            let RevokePrivilegeRequest { role, privilege } = decode(request)?;
            Content { target: Some(privilege), ..Content::of_role(role) }
        }
        _ => Content::default(),
    })
}

fn of_member(method: &str, request: &Bytes) -> Result<Content, DecodeError> {
    let id = |id: u64| Some(format!("{id:x}"));
    let target = match method {
        "MemberAdd" => Some(decode::<pb::MemberAddRequest>(request)?.peer_ur_ls.join(",")),
        "MemberRemove" => id(decode::<pb::MemberRemoveRequest>(request)?.id),
        "MemberUpdate" => id(decode::<pb::MemberUpdateRequest>(request)?.id),
        "MemberPromote" => id(decode::<pb::MemberPromoteRequest>(request)?.id),
        "MoveLeader" => id(decode::<pb::MoveLeaderRequest>(request)?.target_id),
        _ => None,
    };
    Ok(Content { target, ..Content::default() })
}

#[cfg(test)]
mod tests {
    use kvorum_lease::Table;
    use kvorum_proto::api::etcdserverpb::Compare;
    use kvorum_proto::wire::RequestOp;

    use super::*;

    /// Stands for values and passwords.
    const SECRET: &str = "secret";

    fn content(method: &str, message: &impl Message) -> Content {
        Content::of(method, &message.encode_to_vec().into(), None, &[])
    }

    /// The keys of a request: `action key..range_end`.
    fn keys(content: &Content) -> Vec<String> {
        let formatted = |key: &KeyUse| {
            let (key_text, end) = (key.key.escape_ascii(), key.range_end.escape_ascii());
            format!("{} {key_text}..{end}", key.action)
        };
        content.keys().map(formatted).collect()
    }

    fn put() -> PutRequest {
        PutRequest { key: "a".into(), value: SECRET.into(), lease: 7, ..PutRequest::default() }
    }

    fn operation(request: Request) -> RequestOp {
        RequestOp { request: Some(request) }
    }

    #[test]
    fn a_transaction_names_the_keys_of_all_its_branches() {
        let delete =
            DeleteRangeRequest { key: "d".into(), range_end: "e".into(), ..Default::default() };
        let range = RangeRequest { key: "r".into(), range_end: "\0".into(), ..Default::default() };
        let nested = TxnRequest {
            failure: vec![operation(Request::RequestDeleteRange(delete))],
            ..TxnRequest::default()
        };
        let reading = TxnRequest {
            compare: vec![Compare { key: "c".into(), ..Compare::default() }],
            success: vec![operation(Request::RequestRange(range))],
            ..TxnRequest::default()
        };
        let writing = TxnRequest {
            failure: vec![
                operation(Request::RequestTxn(nested)),
                operation(Request::RequestPut(put())),
            ],
            ..reading.clone()
        };
        let method = "/etcdserverpb.KV/Txn";
        let read = content(method, &reading);
        assert_eq!(keys(&read), ["compare c..", "read r..\\x00"]);
        assert!(read.only_reads());
        let written = content(method, &writing);
        let expected = ["put a..", "delete d..e", "compare c..", "read r..\\x00"];
        assert_eq!(keys(&written), expected);
        assert_eq!(written.key_count(), expected.len());
        assert!(!written.only_reads());
    }

    #[test]
    fn revoking_a_lease_names_the_keys_that_it_deletes() {
        let mut leases = Table::new();
        leases.grant(LeaseId(7), 10, 0).unwrap();
        for number in 0..KEYS_MAX + 5 {
            leases.attach(format!("{number:04}").as_bytes(), LeaseId(7));
        }
        let request = Bytes::from(LeaseRevokeRequest { id: 7 }.encode_to_vec());
        let method = "/etcdserverpb.Lease/LeaseRevoke";
        let revoked = Content::of(method, &request, Some(&leases.view()), &[]);
        assert_eq!(revoked.lease, Some(LeaseId(7)));
        assert_eq!((keys(&revoked).len(), revoked.key_count()), (KEYS_MAX, KEYS_MAX + 5));
        assert_eq!(keys(&revoked)[0], "delete 0000..");
    }

    #[test]
    fn neither_values_nor_passwords_are_recorded() {
        let secret = || SECRET.to_owned();
        let leader = Some(LeaderKey { key: "k".into(), ..LeaderKey::default() });
        let contents = [
            content("/etcdserverpb.KV/Put", &put()),
            content(
                "/v3electionpb.Election/Campaign",
                &CampaignRequest { name: "n".into(), lease: 7, value: SECRET.into() },
            ),
            content(
                "/v3electionpb.Election/Proclaim",
                &ProclaimRequest { leader, value: SECRET.into() },
            ),
            content(
                "/etcdserverpb.Auth/Authenticate",
                &pb::AuthenticateRequest { name: "ada".to_owned(), password: secret() },
            ),
            content(
                "/etcdserverpb.Auth/UserAdd",
                &pb::AuthUserAddRequest {
                    name: "ada".to_owned(),
                    password: secret(),
                    hashed_password: secret(),
                    ..Default::default()
                },
            ),
            content(
                "/etcdserverpb.Auth/UserChangePassword",
                &pb::AuthUserChangePasswordRequest {
                    name: "ada".to_owned(),
                    password: secret(),
                    hashed_password: secret(),
                },
            ),
        ];
        for content in contents {
            let text = format!("{content:?}");
            assert!(!text.contains(SECRET), "{text}");
            assert!(content.key_count() > 0 || content.user.as_deref() == Some("ada"), "{text}");
        }
    }

    #[test]
    fn only_requests_that_ask_for_a_change_may_make_one() {
        let writing = TxnRequest {
            failure: vec![operation(Request::RequestPut(put()))],
            ..TxnRequest::default()
        };
        let txn = "/etcdserverpb.KV/Txn";
        assert!(may_change(txn, &content(txn, &writing)));
        for (method, expected) in [
            (txn, false),
            ("/etcdserverpb.KV/Range", false),
            ("/etcdserverpb.KV/Compact", true),
            ("/etcdserverpb.Lease/LeaseLeases", false),
            ("/etcdserverpb.Lease/LeaseRevoke", true),
            ("/v3electionpb.Election/Leader", false),
            ("/etcdserverpb.Maintenance/MoveLeader", true),
            ("/etcdserverpb.Auth/UserGet", false),
            ("/etcdserverpb.Auth/UserDelete", true),
            ("/kvorum.admin.v1.Any/Thing", true),
        ] {
            assert_eq!(may_change(method, &Content::default()), expected, "{method}");
        }
    }

    #[test]
    fn every_request_but_health_checks_has_a_kind() {
        for (method, expected) in [
            ("/etcdserverpb.KV/RangeStream", Some(RequestKind::Read)),
            ("/etcdserverpb.KV/Compact", Some(RequestKind::Write)),
            ("/etcdserverpb.Lease/LeaseKeepAlive", Some(RequestKind::KeepAlive)),
            ("/etcdserverpb.Auth/Authenticate", Some(RequestKind::Login)),
            ("/etcdserverpb.Auth/RoleAdd", Some(RequestKind::Auth)),
            ("/etcdserverpb.Maintenance/Snapshot", Some(RequestKind::Admin)),
            ("/kvorum.admin.v1.Any/Thing", Some(RequestKind::Admin)),
            ("/grpc.health.v1.Health/Check", None),
        ] {
            assert_eq!(kind(method), expected, "{method}");
        }
        // Bytes that are no message name nothing.
        assert_eq!(
            Content::of("/etcdserverpb.KV/Put", &Bytes::from_static(&[9]), None, &[]).key_count(),
            0
        );
    }
}
