//! The messages of OpenTelemetry's trace service that are used here, with the original field numbers.

use std::time::SystemTime;

use kvorum_peer::clock::unix_nanos;
use prost::Message;
use tonic::Code;

use super::Trace;

/// A call that this server answers.
const SERVER: i32 = 2;
/// Work within a call.
const INTERNAL: i32 = 1;
const ERROR: i32 = 2;

#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) resource_spans: Vec<ResourceSpans>,
}

/// The answer. The number of spans that the collector refused is not read.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportResponse {}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    pub(super) resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    pub(super) scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Resource {
    #[prost(message, repeated, tag = "1")]
    pub(super) attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    pub(super) scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    pub(super) spans: Vec<Span>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Scope {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) version: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
}

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Value>,
}

/// One of the two is set.
#[derive(Clone, PartialEq, Message)]
struct Value {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(int64, optional, tag = "3")]
    number: Option<i64>,
}

impl KeyValue {
    pub(super) fn text(key: &str, text: &str) -> KeyValue {
        let value = Value { text: Some(text.to_owned()), number: None };
        KeyValue { key: key.to_owned(), value: Some(value) }
    }

    fn number(key: &str, number: i64) -> KeyValue {
        let value = Value { text: None, number: Some(number) };
        KeyValue { key: key.to_owned(), value: Some(value) }
    }
}

impl Span {
    /// The span of a whole call.
    pub(super) fn of_call(trace: &Trace, path: &str, code: Code, ended: SystemTime) -> Span {
        let name = path.trim_start_matches('/');
        let (service, method) = name.split_once('/').unwrap_or((name, ""));
        let attributes = vec![
            KeyValue::text("rpc.system", "grpc"),
            KeyValue::text("rpc.service", service),
            KeyValue::text("rpc.method", method),
            KeyValue::number("rpc.grpc.status_code", i64::from(i32::from(code))),
        ];
        let status = (code != Code::Ok).then_some(Status { code: ERROR });
        let parent = trace.parent.map_or_else(Vec::new, |id| id.to_be_bytes().to_vec());
        Span {
            parent_span_id: parent,
            kind: SERVER,
            attributes,
            status,
            ..Span::new(trace, trace.span, (name, trace.began, ended))
        }
    }

    /// The span of something that the call has waited for.
    pub(super) fn of_step(trace: &Trace, id: u64, step: (&str, SystemTime, SystemTime)) -> Span {
        let parent_span_id = trace.span.to_be_bytes().to_vec();
        Span { parent_span_id, kind: INTERNAL, ..Span::new(trace, id, step) }
    }

    fn new(trace: &Trace, id: u64, (name, began, ended): (&str, SystemTime, SystemTime)) -> Span {
        Span {
            trace_id: trace.id.to_be_bytes().to_vec(),
            span_id: id.to_be_bytes().to_vec(),
            name: name.to_owned(),
            start_time_unix_nano: unix_nanos(began).cast_unsigned(),
            end_time_unix_nano: unix_nanos(ended).cast_unsigned(),
            ..Span::default()
        }
    }
}
