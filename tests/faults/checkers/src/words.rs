//! Short texts for requests, responses and whole histories, for the people who read a report.

use std::fmt;

use kvorum_proto::api::etcdserverpb::compare::{CompareResult, TargetUnion};
use kvorum_proto::api::etcdserverpb::request_op::Request;
use kvorum_proto::api::etcdserverpb::response_op::Response;
use kvorum_proto::api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
    TxnResponse, WatchResponse,
};
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_proto::api::mvccpb::{Event, KeyValue};

use crate::history::{History, Input, Op, Output, Watcher};
use crate::key_range::KeyRange;

/// The text of a request.
pub fn input(input: &Input) -> String {
    match input {
        Input::Put(request) => put(request),
        Input::DeleteRange(request) => delete(request),
        Input::Txn(request) => txn(request),
        Input::Range(request) => range(request),
        Input::Compact { revision } => format!("compact {revision}"),
        Input::Grant { id, ttl } => format!("grant lease {id:x} for {ttl} s"),
        Input::KeepAlive { id } => format!("keep lease {id:x} alive"),
        Input::TimeToLive { id } => format!("time to live of lease {id:x}"),
        Input::Revoke { id } => format!("revoke lease {id:x}"),
    }
}

/// The text of a response.
pub fn output(output: &Output) -> String {
    let what = match output {
        Output::Put(response) => response.prev_kv.as_ref().map_or(String::new(), was),
        Output::DeleteRange(response) => deleted(response.deleted, &response.prev_kvs),
        Output::Txn(response) => answered(response),
        Output::Range(response) => found(&response.kvs, response.count, response.more),
        Output::Compacted { .. } | Output::Revoked { .. } => String::new(),
        Output::Granted { ttl } | Output::Kept { ttl } | Output::Left { ttl } => format!("{ttl} s"),
        Output::Rejected(refusal) => format!("rejected: {refusal:?}"),
        Output::Unknown => "unknown".to_owned(),
    };
    match output.revision() {
        Some(revision) if what.is_empty() => format!("revision {revision}"),
        Some(revision) => format!("{what}, revision {revision}"),
        None => what,
    }
}

/// The text of a key-value with its revisions, version and lease.
pub fn key_value(kv: &KeyValue) -> String {
    let lease = if kv.lease == 0 { String::new() } else { format!(" lease {:x}", kv.lease) };
    let (created, modified, version) = (kv.create_revision, kv.mod_revision, kv.version);
    format!("{} = {} (c{created} m{modified} v{version}{lease})", text(&kv.key), text(&kv.value))
}

/// The text of a watch event.
pub fn event(event: &Event) -> String {
    let Some(kv) = &event.kv else { return "an event without a key".to_owned() };
    match event.r#type() {
        EventType::Put => format!("put {}", key_value(kv)),
        EventType::Delete => format!("delete {} (m{})", text(&kv.key), kv.mod_revision),
    }
}

/// Escapes bytes as ASCII text.
pub fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// The text of a watch response.
pub fn message(response: &WatchResponse) -> String {
    let events = response.events.iter().map(event).collect::<Vec<_>>().join(", ");
    let marks = [
        (response.created, " created"),
        (response.canceled, " cancelled"),
        (response.fragment, " fragment"),
    ];
    let marks: String = marks.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word).collect();
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    format!("watcher {}, revision {revision}{marks}: [{events}]", response.watch_id)
}

impl fmt::Display for Op {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = self.end.map_or("?".to_owned(), |end| end.place.to_string());
        let (client, member, call) = (self.client, self.member, self.call.place);
        write!(out, "[{call}..{end}] client {client} at {member:x}: ")?;
        write!(out, "{} -> {}", input(&self.input), output(&self.output))
    }
}

impl fmt::Display for Watcher {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Watcher { client, member, call, request, series, .. } = self;
        let range = KeyRange::new(&request.key, &request.range_end);
        let end = range.end.as_ref().map_or("..".to_owned(), |end| text(end));
        let (place, first) = (call.place, text(&range.first));
        write!(out, "[{place}] client {client} at {member:x}, series {series:x}: ")?;
        let filters: Vec<_> = request.filters().collect();
        let start = request.start_revision;
        write!(out, "watch [{first}, {end}) from {start}, filters {filters:?}")
    }
}

/// Prints a line for each request, watch response and lock action, ordered by place.
impl fmt::Display for History {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let asked = self.ops.iter().map(|op| (op.call.place, op.to_string()));
        let watched = self.watchers.iter().flat_map(|watcher| {
            let heard = watcher.heard.iter().map(|heard| {
                let (place, message) = (heard.at.place, message(&heard.response));
                (
                    place,
                    format!(
                        "[{place}] client {}, series {:x}, {message}",
                        watcher.client, watcher.series
                    ),
                )
            });
            std::iter::once((watcher.call.place, watcher.to_string())).chain(heard)
        });
        let mut lines: Vec<(u64, String)> = asked.chain(watched).collect();
        lines.sort();
        lines.iter().try_for_each(|(_, line)| writeln!(out, "{line}"))
    }
}

fn was(kv: &KeyValue) -> String {
    format!("was {}", key_value(kv))
}

fn keys(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        b"" => text(key),
        b"\0" => format!("[{}, ..)", text(key)),
        end => format!("[{}, {})", text(key), text(end)),
    }
}

fn put(request: &PutRequest) -> String {
    let mut words = format!("put {} = {}", text(&request.key), text(&request.value));
    if request.lease != 0 {
        words += &format!(" lease {:x}", request.lease);
    }
    for (is_set, word) in
        [(request.ignore_value, " ignore_value"), (request.ignore_lease, " ignore_lease")]
    {
        words += if is_set { word } else { "" };
    }
    words
}

fn delete(request: &DeleteRangeRequest) -> String {
    format!("delete {}", keys(&request.key, &request.range_end))
}

fn range(request: &RangeRequest) -> String {
    let mut words = format!("get {}", keys(&request.key, &request.range_end));
    if request.revision > 0 {
        words += &format!(" at {}", request.revision);
    }
    if request.limit > 0 {
        words += &format!(" limit {}", request.limit);
    }
    words + if request.serializable { " serializable" } else { "" }
}

fn txn(request: &TxnRequest) -> String {
    let all = |ops: &[RequestOp]| ops.iter().map(request_op).collect::<Vec<_>>().join("; ");
    let compares = request.compare.iter().map(compare).collect::<Vec<_>>().join(" and ");
    let (success, failure) = (all(&request.success), all(&request.failure));
    format!("txn if ({compares}) {{{success}}} else {{{failure}}}")
}

fn request_op(op: &RequestOp) -> String {
    match &op.request {
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete(request),
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestTxn(request)) => txn(request),
        None => "nothing".to_owned(),
    }
}

fn compare(compare: &Compare) -> String {
    let sign = match compare.result() {
        CompareResult::Equal => "=",
        CompareResult::Greater => ">",
        CompareResult::Less => "<",
        CompareResult::NotEqual => "!=",
    };
    let (target, value) = match &compare.target_union {
        Some(TargetUnion::Version(version)) => ("version", version.to_string()),
        Some(TargetUnion::CreateRevision(revision)) => ("create", revision.to_string()),
        Some(TargetUnion::ModRevision(revision)) => ("mod", revision.to_string()),
        Some(TargetUnion::Value(value)) => ("value", text(value)),
        Some(TargetUnion::Lease(lease)) => ("lease", format!("{lease:x}")),
        None => (compare.target().as_str_name(), "nothing".to_owned()),
    };
    format!("{target} of {} {sign} {value}", keys(&compare.key, &compare.range_end))
}

fn deleted(count: i64, previous: &[KeyValue]) -> String {
    let previous = previous.iter().map(|kv| format!(", {}", was(kv))).collect::<String>();
    format!("{count} deleted{previous}")
}

fn found(kvs: &[KeyValue], count: i64, more: bool) -> String {
    let kvs = kvs.iter().map(key_value).collect::<Vec<_>>().join(", ");
    let more = if more { ", more" } else { "" };
    format!("[{kvs}] of {count}{more}")
}

fn answered(response: &TxnResponse) -> String {
    let answers = response.responses.iter().map(response_op).collect::<Vec<_>>().join("; ");
    format!("{} {{{answers}}}", if response.succeeded { "then" } else { "else" })
}

fn response_op(op: &ResponseOp) -> String {
    match &op.response {
        Some(Response::ResponsePut(put)) => put.prev_kv.as_ref().map_or("put".to_owned(), was),
        Some(Response::ResponseDeleteRange(response)) => {
            deleted(response.deleted, &response.prev_kvs)
        }
        Some(Response::ResponseRange(range)) => found(&range.kvs, range.count, range.more),
        Some(Response::ResponseTxn(response)) => answered(response),
        None => "nothing".to_owned(),
    }
}
