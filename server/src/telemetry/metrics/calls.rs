//! Metrics of gRPC calls, by method and status code.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::Stream;
use kvorum_metrics::{Counter, Family, Histogram, Registry};
use tonic::Code;

/// Number of gRPC status codes.
const CODE_COUNT: usize = 17;

/// Maximum number of client versions that get their own series.
const CLIENT_VERSIONS_MAX: usize = 64;

/// Maximum length of a client version; longer ones count as unknown.
const CLIENT_VERSION_BYTES_MAX: usize = 32;

/// Length of the prefix of a gRPC message.
const PREFIX_BYTES: usize = 5;

/// Bounds of the durations of calls, as in Go's library for gRPC metrics.
const CALL_SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

const LABELS: &[&str] = &["grpc_type", "grpc_service", "grpc_method"];
const LABELS_WITH_CODE: &[&str] = &["grpc_type", "grpc_service", "grpc_method", "grpc_code"];

/// The metrics of all calls.
pub(crate) struct CallMetrics {
    started: Family<Counter>,
    received: Family<Counter>,
    sent: Family<Counter>,
    handled: Family<Counter>,
    durations: Family<Histogram>,
    clients: Family<Counter>,
    unversioned: [Counter; 2],
    received_bytes: Counter,
    sent_bytes: Counter,
    panics: Counter,
}

/// The metrics of one method.
#[derive(Clone)]
pub(crate) struct MethodMetrics(Arc<Handles>);

struct Handles {
    labels: [&'static str; 3],
    started: Counter,
    received: Counter,
    sent: Counter,
    handled: Family<Counter>,
    /// One counter for each status code, most of which are created when a call first ends with it.
    handled_with: [OnceLock<Counter>; CODE_COUNT],
    durations: Family<Histogram>,
    /// Created when the first call ends.
    duration: OnceLock<Histogram>,
    received_bytes: Counter,
    sent_bytes: Counter,
}

impl CallMetrics {
    pub(super) fn new(registry: &mut Registry) -> CallMetrics {
        let methods_max = 64;
        let clients = registry.counters(
            "etcd_server_client_requests_total",
            "Calls by kind and by the version that the client says it has",
            &["type", "client_api_version"],
            CLIENT_VERSIONS_MAX,
        );
        let mut by_method = |name, help| registry.counters(name, help, LABELS, methods_max);
        CallMetrics {
            started: by_method("grpc_server_started_total", "Calls begun"),
            received: by_method("grpc_server_msg_received_total", "Messages received"),
            sent: by_method("grpc_server_msg_sent_total", "Messages sent"),
            handled: registry.counters(
                "grpc_server_handled_total",
                "Calls ended, by code",
                LABELS_WITH_CODE,
                methods_max * CODE_COUNT,
            ),
            durations: registry.histograms(
                "grpc_server_handling_seconds",
                "Duration of calls",
                LABELS,
                (&CALL_SECONDS, methods_max),
            ),
            unversioned: ["unary", "stream"].map(|kind| clients.with(&[kind, "unknown"])),
            clients,
            received_bytes: registry.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes of messages from clients",
            ),
            sent_bytes: registry.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Bytes of messages to clients",
            ),
            panics: registry.counter(
                "kvorum_handler_panics_total",
                "Requests that failed because their handler panicked",
            ),
        }
    }

    /// Creates the metrics of a method, for the member's whole life.
    pub(crate) fn method(&self, path: &'static str, is_stream: (bool, bool)) -> MethodMetrics {
        let kind = match is_stream {
            (false, false) => "unary",
            (true, false) => "client_stream",
            (false, true) => "server_stream",
            (true, true) => "bidi_stream",
        };
        let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or((path, ""));
        let labels = [kind, service, name];
        let handles = Arc::new(Handles {
            started: self.started.with(&labels),
            received: self.received.with(&labels),
            sent: self.sent.with(&labels),
            handled: self.handled.clone(),
            handled_with: [const { OnceLock::new() }; CODE_COUNT],
            durations: self.durations.clone(),
            duration: OnceLock::new(),
            received_bytes: self.received_bytes.clone(),
            sent_bytes: self.sent_bytes.clone(),
            labels,
        });
        // Dashboards subtract the calls that ended from those that began, and divide the failed ones by all. That gives
        // nothing as long as one series is missing.
        for code in [Code::Ok, Code::Unavailable] {
            handles.ended_with(code);
        }
        MethodMetrics(handles)
    }

    /// Counts a call by its client's version. An invalid version counts as unknown.
    pub(crate) fn count_client(&self, is_stream: bool, version: Option<&[u8]>) {
        let [unary, stream] = &self.unversioned;
        let kind = if is_stream { "stream" } else { "unary" };
        match version.and_then(|version| str::from_utf8(version).ok()) {
            Some(version) if is_version(version) => self.clients.with(&[kind, version]).increment(),
            _ if is_stream => stream.increment(),
            _ => unary.increment(),
        }
    }

    /// Counts the panic of a handler, and returns the total.
    pub(crate) fn count_panic(&self) -> u64 {
        self.panics.increment();
        self.panics.total()
    }

    /// Number of lookups that hit the limit on series.
    pub(super) fn overflowed(&self) -> u64 {
        [&self.started, &self.received, &self.sent, &self.handled, &self.clients]
            .map(|family| family.overflowed())
            .iter()
            .sum::<u64>()
            + self.durations.overflowed()
    }
}

fn is_version(version: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b".+-_".contains(&byte);
    (1..=CLIENT_VERSION_BYTES_MAX).contains(&version.len()) && version.bytes().all(is_part)
}

impl MethodMetrics {
    /// True if the client or the server may send several messages.
    pub(crate) fn is_stream(&self) -> bool {
        self.0.labels[0] != "unary"
    }

    /// Counts the start of a call.
    pub(crate) fn begin(&self) -> OpenCall {
        self.0.started.increment();
        OpenCall { method: Some(self.clone()), since: Instant::now() }
    }

    /// Counts a message from the client.
    pub(crate) fn count_received(&self, bytes: usize) {
        self.0.received.increment();
        self.0.received_bytes.add(bytes as u64);
    }

    fn count_sent(&self, messages: u64, bytes: usize) {
        self.0.sent.add(messages);
        self.0.sent_bytes.add(bytes as u64);
    }

    fn count_handled(&self, code: Code, since: Instant) {
        let handles = &self.0;
        let find = || handles.durations.with(&handles.labels);
        handles.duration.get_or_init(find).observe(since.elapsed());
        handles.ended_with(code).into_iter().for_each(Counter::increment);
    }
}

impl Handles {
    /// The counter of the calls that end with `code`.
    fn ended_with(&self, code: Code) -> Option<&Counter> {
        let [kind, service, method] = self.labels;
        let resolve = || self.handled.with(&[kind, service, method, &code_name(code)]);
        Some(self.handled_with.get(code as usize)?.get_or_init(resolve))
    }
}

/// A call in progress. Dropping it counts the call as cancelled by its client.
pub(crate) struct OpenCall {
    method: Option<MethodMetrics>,
    since: Instant,
}

impl OpenCall {
    /// A call without metrics.
    pub(crate) fn uncounted() -> OpenCall {
        OpenCall { method: None, since: Instant::now() }
    }

    /// The time at which the call began.
    pub(crate) fn since(&self) -> Instant {
        self.since
    }

    /// Time since the call began.
    pub(crate) fn took(&self) -> Duration {
        self.since.elapsed()
    }

    /// Counts the response and the end of a unary call.
    pub(crate) fn answered(mut self, message: &Bytes) {
        if let Some(method) = self.method.take() {
            method.count_sent(1, message.len());
            method.count_handled(Code::Ok, self.since);
        }
    }

    /// Counts the request of a unary call.
    pub(crate) fn count_received(&self, bytes: usize) {
        self.method.iter().for_each(|method| method.count_received(bytes));
    }

    /// Counts a call that failed before its first message.
    pub(crate) fn failed(mut self, code: Code) {
        self.end(code);
    }

    /// Counts the end of the call, unless that is done already.
    fn end(&mut self, code: Code) {
        if let Some(method) = self.method.take() {
            method.count_handled(code, self.since);
        }
    }

    /// Counts the messages of a streaming call, and its end. `code_of` gives the status of an error.
    pub(crate) fn messages<S, E>(
        self,
        messages: S,
        code_of: fn(&E) -> Code,
    ) -> CountedMessages<S, E> {
        CountedMessages { messages, code_of, call: self, missing_bytes: 0 }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        // The panic of a handler unwinds through this drop.
        self.end(if std::thread::panicking() { Code::Internal } else { Code::Cancelled });
    }
}

/// A stream of framed messages that counts them.
pub(crate) struct CountedMessages<S, E> {
    messages: S,
    code_of: fn(&E) -> Code,
    call: OpenCall,
    /// Bytes still to come of the last message.
    missing_bytes: usize,
}

impl<S, E> Stream for CountedMessages<S, E>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
{
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let polled = Pin::new(&mut self.messages).poll_next(cx);
        let Poll::Ready(item) = &polled else { return polled };
        match item {
            Some(Ok(framed)) => {
                let (messages, missing_bytes) = count_frames(self.missing_bytes, framed);
                self.missing_bytes = missing_bytes;
                if let Some(method) = &self.call.method {
                    method.count_sent(messages, framed.len());
                }
            }
            Some(Err(error)) => {
                let code = (self.code_of)(error);
                self.call.end(code);
            }
            None => self.call.end(Code::Ok),
        }
        polled
    }
}

/// Number of messages that start in `framed` after the rest of an earlier one, and the bytes still to come of the last
/// one. A prefix is never split.
fn count_frames(missing_bytes: usize, framed: &[u8]) -> (u64, usize) {
    let mut count = 0;
    let mut at = missing_bytes;
    while let Some([_, length @ ..]) = framed.get(at..).and_then(<[u8]>::first_chunk::<5>) {
        count += 1;
        at += PREFIX_BYTES + u32::from_be_bytes(*length) as usize;
    }
    (count, at.saturating_sub(framed.len()))
}

/// Names of status codes, as in Go's library for gRPC metrics.
fn code_name(code: Code) -> String {
    match code {
        Code::Ok => "OK".into(),
        Code::Cancelled => "Canceled".into(),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(lengths: &[u32]) -> Vec<u8> {
        let frame = |length: &u32| {
            let mut frame = vec![0];
            frame.extend(length.to_be_bytes());
            frame.resize(PREFIX_BYTES + *length as usize, 7);
            frame
        };
        lengths.iter().flat_map(frame).collect()
    }

    #[test]
    fn messages_are_counted_however_they_are_cut() {
        let bytes = framed(&[0, 3, 100, 1]);
        assert_eq!(count_frames(0, &bytes), (4, 0));
        // The third message begins at 13, and its prefix ends at 18.
        let (first, second) = bytes.split_at(50);
        let (count, missing_bytes) = count_frames(0, first);
        assert_eq!((count, missing_bytes), (3, 68));
        assert_eq!(count_frames(missing_bytes, second), (1, 0));
        assert_eq!(count_frames(200, &[0; 50]), (0, 150));
    }

    #[test]
    fn a_method_shows_that_none_of_its_calls_has_ended() {
        let mut registry = Registry::new();
        let calls = CallMetrics::new(&mut registry);
        calls.method("/etcdserverpb.Watch/Watch", (true, true)).begin();
        let mut page = String::new();
        registry.render(&mut page);
        let watch =
            r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;
        for line in [
            format!("grpc_server_started_total{{{watch}}} 1\n"),
            format!("grpc_server_handled_total{{grpc_code=\"OK\",{watch}}} 0\n"),
            format!("grpc_server_handled_total{{grpc_code=\"Unavailable\",{watch}}} 0\n"),
        ] {
            assert!(page.contains(&line), "{line}{page}");
        }
    }

    #[test]
    fn invalid_versions_count_as_unknown_and_excess_ones_share_a_series() {
        let mut registry = Registry::new();
        let calls = CallMetrics::new(&mut registry);
        for version in [&b"\xff"[..], b"", b"a b", &[b'1'; 33]] {
            calls.count_client(false, Some(version));
        }
        assert_eq!(calls.unversioned[0].total(), 4);
        for version in 0..200 {
            calls.count_client(true, Some(format!("3.{version}").as_bytes()));
        }
        assert_eq!(calls.clients.len(), CLIENT_VERSIONS_MAX);
        assert_eq!(calls.overflowed(), 200 + 2 - CLIENT_VERSIONS_MAX as u64);
    }
}
