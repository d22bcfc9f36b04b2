//! Short constructors of requests, and helpers for responses.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb as pb;
pub use kvorum_proto::api::etcdserverpb::watch_create_request::FilterType;
pub use kvorum_proto::api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_server::Builder;
use kvorum_tests::{Cluster, Endpoint, Watching};
use pb::request_op::Request as Op;
pub use tonic::{Code, Status};

pub const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// Starts a cluster of one member in memory, and connects to it.
pub async fn member() -> (Cluster, Endpoint) {
    member_with(|builder| builder).await
}

/// Like `member`, with other settings.
pub async fn member_with(
    adapt: impl Fn(Builder) -> Builder + Send + Sync + 'static,
) -> (Cluster, Endpoint) {
    let cluster = Cluster::of(1).configure(move |builder| adapt(builder.in_memory()));
    let cluster = cluster.start().await;
    let endpoint = cluster.endpoint(0);
    (cluster, endpoint)
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// A watch of one key, or of all keys from `key` up to `end`, from now on.
pub fn watch(key: &str, end: &str) -> WatchCreateRequest {
    WatchCreateRequest { key: bytes(key), range_end: bytes(end), ..Default::default() }
}

/// A watch of a range from a revision on.
pub fn watch_from(start_revision: i64, key: &str, end: &str) -> WatchCreateRequest {
    WatchCreateRequest { start_revision, ..watch(key, end) }
}

/// Opens a stream with one watcher, and waits for its creation.
pub async fn watching(endpoint: &Endpoint, request: WatchCreateRequest) -> Watching {
    let mut watching = endpoint.watch();
    watching.create(request).await;
    let created = watching.response().await;
    assert!(created.created && !created.canceled, "{created:?}");
    watching
}

pub fn put_op(key: &str, value: impl Into<Bytes>) -> pb::RequestOp {
    let put = pb::PutRequest { key: bytes(key), value: value.into(), ..Default::default() };
    pb::RequestOp { request: Some(Op::RequestPut(put)) }
}

pub fn delete_op(key: &str, end: &str) -> pb::RequestOp {
    let range_end = bytes(end);
    let delete = pb::DeleteRangeRequest { key: bytes(key), range_end, prev_kv: false };
    pb::RequestOp { request: Some(Op::RequestDeleteRange(delete)) }
}

/// Runs operations in one transaction, and returns its revision.
pub async fn all_at_once(endpoint: &Endpoint, operations: Vec<pb::RequestOp>) -> i64 {
    let request = pb::TxnRequest { success: operations, ..Default::default() };
    revision_of(&endpoint.txn(request).await.unwrap().header)
}

/// Puts a key and returns the revision.
pub async fn put(endpoint: &Endpoint, key: &str, value: &str) -> i64 {
    revision_of(&endpoint.put(key, value).await.unwrap().header)
}

/// Deletes a key and returns the revision.
pub async fn delete(endpoint: &Endpoint, key: &str) -> i64 {
    revision_of(&endpoint.delete(key).await.unwrap().header)
}

/// The revision in a header.
pub fn revision_of(header: &Option<pb::ResponseHeader>) -> i64 {
    header.as_ref().expect("there is a header").revision
}

/// The revision in a response's header.
pub fn revision(response: &WatchResponse) -> i64 {
    revision_of(&response.header)
}

/// The events of a response as text: `put a=1 @2`, with ` was 0` if the previous value is included, or `delete a @3`.
pub fn event_lines(response: &WatchResponse) -> Vec<String> {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let events = response.events.iter().map(|event| {
        let kv = event.kv.clone().expect("an event has a key");
        let was = event.prev_kv.as_ref().map(|prev| format!(" was {}", text(&prev.value)));
        let was = was.unwrap_or_default();
        let (key, at) = (text(&kv.key), kv.mod_revision);
        match event.r#type() {
            EventType::Put => format!("put {key}={} @{at}{was}", text(&kv.value)),
            EventType::Delete => {
                let bare = (kv.create_revision, kv.version, kv.value.len(), kv.lease);
                assert_eq!(bare, (0, 0, 0, 0), "of a deleted key only the name is told");
                format!("delete {key} @{at}{was}")
            }
        }
    });
    events.collect()
}

/// The events of the next responses as text, until there are at least `count`.
pub async fn next_event_lines(watching: &mut Watching, count: usize) -> Vec<String> {
    let mut all = Vec::new();
    while all.len() < count {
        let response = watching.response().await;
        assert!(!response.canceled, "{response:?}");
        all.extend(event_lines(&response));
    }
    all
}

/// The response without its header.
pub fn bare(response: &WatchResponse) -> WatchResponse {
    WatchResponse { header: None, ..response.clone() }
}

/// Fails unless a stream ended with exactly this error.
#[track_caller]
pub fn assert_ended(end: Option<Status>, code: Code, message: &str) {
    let end = end.expect("the stream ends with an error");
    assert_eq!((end.code(), end.message()), (code, message));
}
