//! Sends spans to the collector.
//!
//! Spans that the collector cannot take for the moment are sent again, with growing pauses, for [`RETRY_TIME_MAX`].
//! Meanwhile new ones wait in the queue. At a graceful stop all of them get one last attempt.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use http::uri::PathAndQuery;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tonic::client::Grpc;
use tonic::metadata::{AsciiMetadataKey, AsciiMetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;
use tracing::warn;

use super::Tracer;
use super::messages::{
    ExportRequest, ExportResponse, KeyValue, Resource, ResourceSpans, Scope, ScopeSpans, Span,
};
use crate::config::version::VERSIONS;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const INTERVAL: Duration = Duration::from_secs(1);
const EXPORT_TIME_MAX: Duration = Duration::from_secs(10);

/// Time after which spans are not sent again, as in OpenTelemetry's libraries.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);

/// The pause before the next attempt doubles from [`INTERVAL`] up to this.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);

/// Time limit for the last attempt, by which a stop takes longer.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// Handle of the task that sends spans. Dropping it ends the task, and loses the spans that wait.
pub(crate) struct Exporter {
    /// Asks for the last attempt. The task drops the sender that it gets when that is over.
    flush: oneshot::Sender<oneshot::Sender<()>>,
}

impl Exporter {
    /// Creates the handle, and the task to run.
    pub(crate) fn new(tracer: Arc<Tracer>) -> (Exporter, impl Future<Output = ()> + Send) {
        let (flush, flush_asked) = oneshot::channel();
        (Exporter { flush }, tracer.export(flush_asked))
    }

    /// Sends the spans that wait, and ends the task. Takes at most [`FLUSH_TIME_MAX`].
    pub(crate) async fn flush(self) {
        let (done, is_done) = oneshot::channel();
        if self.flush.send(done).is_ok() {
            let _ = is_done.await;
        }
    }
}

impl Tracer {
    async fn export(self: Arc<Tracer>, flush_asked: oneshot::Receiver<oneshot::Sender<()>>) {
        // The address was checked with the other settings.
        let Ok(endpoint) = Endpoint::from_shared(format!("http://{}", self.options.address)) else {
            return;
        };
        let mut collector = Grpc::new(endpoint.connect_lazy());
        let mut in_flight = Vec::new();
        let asked = tokio::select! {
            never = self.send_batches(&mut collector, &mut in_flight) => match never {},
            asked = flush_asked => asked,
        };
        let Ok(_done) = asked else { return };
        let waiting = mem::take(&mut *self.spans.lock());
        let end = Instant::now() + FLUSH_TIME_MAX;
        for spans in [in_flight, waiting].into_iter().filter(|spans| !spans.is_empty()) {
            let time_max = end.saturating_duration_since(Instant::now());
            if let Err(status) = self.send(&mut collector, &spans, time_max).await {
                self.report_lost(spans.len(), &status);
            }
        }
    }

    /// Sends the spans once a second. `in_flight` holds those that the collector has not confirmed.
    async fn send_batches(
        &self,
        collector: &mut Grpc<Channel>,
        in_flight: &mut Vec<Span>,
    ) -> Infallible {
        loop {
            sleep(INTERVAL).await;
            *in_flight = mem::take(&mut *self.spans.lock());
            if !in_flight.is_empty()
                && let Err(status) = self.send_with_retries(collector, in_flight).await
            {
                self.report_lost(in_flight.len(), &status);
            }
            *in_flight = Vec::new();
        }
    }

    async fn send_with_retries(
        &self,
        collector: &mut Grpc<Channel>,
        spans: &[Span],
    ) -> Result<(), Status> {
        let end = Instant::now() + RETRY_TIME_MAX;
        let mut pause = INTERVAL;
        loop {
            match self.send(collector, spans, EXPORT_TIME_MAX).await {
                Err(status) if is_temporary(&status) && Instant::now() + pause < end => {}
                done => return done,
            }
            sleep(pause).await;
            pause = (2 * pause).min(RETRY_PAUSE_MAX);
        }
    }

    async fn send(
        &self,
        collector: &mut Grpc<Channel>,
        spans: &[Span],
        time_max: Duration,
    ) -> Result<(), Status> {
        let sending = async {
            let ready = collector.ready().await;
            ready.map_err(|error| Status::unavailable(error.to_string()))?;
            let codec = ProstCodec::<ExportRequest, ExportResponse>::default();
            let path = PathAndQuery::from_static(EXPORT);
            collector.unary(self.request(spans.to_vec()), path, codec).await.map(drop)
        };
        let late = |_| Status::deadline_exceeded(format!("no answer within {time_max:?}"));
        timeout(time_max, sending).await.map_err(late)?
    }

    fn report_lost(&self, span_count: usize, status: &Status) {
        self.dropped.add(span_count as u64);
        if let Some(suppressed) = self.warnings.pass("export of traces") {
            warn!(
                address = self.options.address,
                error = status.message(),
                suppressed,
                "cannot send traces, they are lost; check that a collector listens there for OTLP over gRPC"
            );
        }
    }

    fn request(&self, spans: Vec<Span>) -> Request<ExportRequest> {
        let options = &self.options;
        let given = options.resource_attributes.iter().map(|(name, value)| (name.as_str(), value));
        let mut attributes: BTreeMap<&str, &String> = given.collect();
        attributes.insert("service.name", &options.service_name);
        if !options.instance_id.is_empty() {
            attributes.insert("service.instance.id", &options.instance_id);
        }
        let attributes = attributes.iter().map(|(name, value)| KeyValue::text(name, value));
        let resource = Some(Resource { attributes: attributes.collect() });
        let scope = Scope { name: "kvorum".to_owned(), version: VERSIONS.kvorum.to_owned() };
        let scope_spans = vec![ScopeSpans { scope: Some(scope), spans }];
        let resource_spans = vec![ResourceSpans { resource, scope_spans }];
        let mut request = Request::new(ExportRequest { resource_spans });
        for (name, value) in &options.headers {
            if let (Ok(name), Ok(value)) =
                (name.parse::<AsciiMetadataKey>(), value.parse::<AsciiMetadataValue>())
            {
                request.metadata_mut().insert(name, value);
            }
        }
        request
    }
}

/// True for the codes after which OTLP allows a retry, and for a connection that broke during the call.
fn is_temporary(status: &Status) -> bool {
    match status.code() {
        Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => true,
        Code::OutOfRange | Code::Unavailable | Code::DataLoss => true,
        _ => std::error::Error::source(status).is_some(),
    }
}
