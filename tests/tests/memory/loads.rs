//! Loads that try to make a member use memory: every kind of call, in the sizes that cost the most.

use kvorum_client::api::etcdserverpb::request_op::Request;
use kvorum_client::api::etcdserverpb::watch_request::RequestUnion;
use kvorum_client::api::etcdserverpb::{
    AuthenticateRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
};
use kvorum_proto::api::v3electionpb::LeaderRequest;
use kvorum_proto::api::v3lockpb::LockRequest;
use kvorum_tests::Endpoint;
use prost::Message;

use crate::raw::RawCall;

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const LEADER: &str = "/v3electionpb.Election/Leader";
pub(crate) const OBSERVE: &str = "/v3electionpb.Election/Observe";
const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const REFLECTION: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

/// The lease of the keys of medium size, which also holds a lock, and one that waits for the lock.
const LEASES: [i64; 2] = [1, 2];

/// The number of keys of 1 MB, and of those of 60 kB.
pub(crate) const LARGE_KEYS: usize = 24;
const MEDIUM_KEYS: usize = 100;

/// The requests of a load.
pub(crate) enum Load {
    /// A call, and the most that one round makes of it.
    Grpc(RawCall, usize),
    /// The bytes of an HTTP/1.1 connection, and the most connections of one round.
    Http(Vec<u8>, usize),
}

/// Writes the keys that the loads read.
pub(crate) async fn fill(endpoint: &Endpoint) {
    for lease in LEASES {
        endpoint.grant(lease, 3600).await.unwrap();
    }
    for number in 0..LARGE_KEYS {
        endpoint.put(format!("large/{number}"), vec![number as u8; 1_000_000]).await.unwrap();
    }
    for number in 0..MEDIUM_KEYS {
        endpoint
            .put_leased(format!("medium/{number}"), vec![b'm'; 60_000], LEASES[0])
            .await
            .unwrap();
    }
    endpoint.put("previous", vec![b'p'; 1_000_000]).await.unwrap();
    endpoint.lock().lock(LockRequest { name: "lock".into(), lease: LEASES[0] }).await.unwrap();
}

pub(crate) fn get(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

pub(crate) fn list(prefix: &str) -> RangeRequest {
    RangeRequest { range_end: format!("{prefix}0").into(), ..get(&format!("{prefix}/")) }
}

pub(crate) fn then(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let operations = operations.into_iter().map(|request| RequestOp { request: Some(request) });
    TxnRequest { success: operations.collect(), ..TxnRequest::default() }
}

/// An encoded request for a watcher of a prefix.
pub(crate) fn watcher(prefix: &str, start_revision: i64) -> Vec<u8> {
    let RangeRequest { key, range_end, .. } = list(prefix);
    let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }.encode_to_vec()
}

/// All loads, by name. Requests of HTTP carry `token`.
pub(crate) fn all(token: &str) -> Vec<(&'static str, Load)> {
    let calls = [reads(), writes(), streams(), inputs()].concat();
    let calls = calls.into_iter().map(|(name, call, count)| (name, Load::Grpc(call, count)));
    calls.chain(http(token)).collect()
}

type Calls = Vec<(&'static str, RawCall, usize)>;

fn reads() -> Calls {
    let gets = |count| vec![Request::RequestRange(get("large/0")); count];
    let time_to_live = LeaseTimeToLiveRequest { id: LEASES[0], keys: true };
    let leader = LeaderRequest { name: "large".into() };
    vec![
        ("gets of 60 kB", RawCall::unary(RANGE, &get("medium/0")), 20_000),
        ("gets of 1 MB", RawCall::unary(RANGE, &get("large/1")), 2000),
        ("lists", RawCall::unary(RANGE, &list("large")), 100),
        ("lists in chunks", RawCall::unary("/etcdserverpb.KV/RangeStream", &list("large")), 200),
        ("gets in one transaction", RawCall::unary(TXN, &then(gets(40))), 100),
        ("leaders", RawCall::unary(LEADER, &leader), 1000),
        (
            "keys of a lease",
            RawCall::unary("/etcdserverpb.Lease/LeaseTimeToLive", &time_to_live),
            5000,
        ),
        ("all leases", RawCall::unary("/etcdserverpb.Lease/LeaseLeases", &()), 5000),
        ("members", RawCall::unary("/etcdserverpb.Cluster/MemberList", &()), 5000),
        ("status", RawCall::unary("/etcdserverpb.Maintenance/Status", &()), 5000),
        ("users", RawCall::unary("/etcdserverpb.Auth/UserList", &()), 5000),
        ("hashes", RawCall::unary("/etcdserverpb.Maintenance/HashKV", &()), 4),
        ("backups", RawCall::unary("/etcdserverpb.Maintenance/Snapshot", &()), 20),
    ]
}

fn writes() -> Calls {
    let put = |key: &'static str| PutRequest { key: key.into(), ..PutRequest::default() };
    let gets = |count| vec![Request::RequestRange(get("large/2")); count];
    let nested = then(vec![Request::RequestTxn(then(gets(64))); 32]);
    let beside_put = then([Request::RequestPut(put("beside"))].into_iter().chain(gets(7)));
    let previous = PutRequest { prev_kv: true, ignore_value: true, ..put("previous") };
    let large = PutRequest { value: vec![0; 1_000_000].into(), ..put("compressed") };
    let lease = LeaseGrantRequest { id: 0, ttl: 3600 };
    vec![
        ("2,048 nested gets", RawCall::unary(TXN, &nested), 4),
        ("gets beside a put", RawCall::unary(TXN, &beside_put), 200),
        ("previous values", RawCall::unary(PUT, &previous), 300),
        ("compressed puts", RawCall::compressed(PUT, &large.encode_to_vec()), 100),
        ("leases", RawCall::unary("/etcdserverpb.Lease/LeaseGrant", &lease), 2000),
    ]
}

fn streams() -> Calls {
    let renew = LeaseKeepAliveRequest { id: LEASES[0] }.encode_to_vec();
    let lock = LockRequest { name: "lock".into(), lease: LEASES[1] };
    let leader = LeaderRequest { name: "large".into() };
    // `file_containing_symbol`
    let symbol = b"\x22\x0fetcdserverpb.KV";
    vec![
        ("idle keep-alives", RawCall::idle(KEEP_ALIVE), 66_000),
        ("keep-alives", RawCall::stream(KEEP_ALIVE, &renew, 100), 400),
        ("idle watches", RawCall::idle(WATCH), 66_000),
        ("watches of history", RawCall::stream(WATCH, &watcher("medium", 1), 1), 2000),
        ("watchers of history", RawCall::stream(WATCH, &watcher("large", 1), 200), 200),
        ("watchers of long keys", RawCall::stream(WATCH, &watcher(&"k".repeat(4000), 0), 30), 100),
        ("idle reflection", RawCall::idle(REFLECTION), 20_000),
        ("reflection", RawCall::stream(REFLECTION, symbol, 20), 2000),
        ("health", RawCall::unary("/grpc.health.v1.Health/Watch", &()), 66_000),
        ("observers", RawCall::unary(OBSERVE, &leader), 1000),
        ("locks", RawCall::unary("/v3lockpb.Lock/Lock", &lock), 1000),
    ]
}

fn inputs() -> Calls {
    let name = "n".repeat(2_000_000);
    let login = AuthenticateRequest { name, password: "wrong".into() }.encode_to_vec();
    let announced = RawCall { body: vec![0, 0, 0x1f, 0, 0, 0], ..RawCall::idle(PUT) };
    let long_head = |header_bytes| RawCall { header_bytes, ..RawCall::idle(RANGE) };
    vec![
        ("logins", RawCall::compressed("/etcdserverpb.Auth/Authenticate", &login), 200),
        ("empty operations", RawCall::compressed(TXN, &b"\x12\x00".repeat(1_000_000)), 8),
        ("unfinished messages", announced, 2000),
        ("headers of 60 kB", long_head(60_000), 6000),
        ("headers of 15 MB", long_head(15_000_000), 24),
        ("unfinished headers", RawCall { is_head_cut: true, ..long_head(15_000_000) }, 24),
    ]
}

fn http(token: &str) -> [(&'static str, Load); 4] {
    let post = |path: &str, body: &str| {
        let head =
            format!("POST /v3/kv/{path} HTTP/1.1\r\nhost: localhost\r\nauthorization: {token}\r\n");
        format!("{head}content-length: {}\r\n\r\n{body}", body.len()).into_bytes()
    };
    let objects = format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(3_000_000));
    // "large/" to "large0"
    let list = r#"{"key":"bGFyZ2Uv","range_end":"bGFyZ2Uw"}"#;
    let pages = "GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(100);
    let head = format!("GET /health HTTP/1.1\r\npadding: {}", "x".repeat(400_000));
    [
        ("JSON of empty objects", Load::Http(post("txn", &objects), 4)),
        ("lists as JSON", Load::Http(post("range", list), 40)),
        ("pages of metrics", Load::Http(pages.into_bytes(), 40)),
        ("unfinished heads of HTTP", Load::Http(head.into_bytes(), 400)),
    ]
}
