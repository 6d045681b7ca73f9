//! Spans of calls, sent to an OpenTelemetry collector as those of etcd are: the same names,
//! attributes and scope, so that what people search for finds the calls of both.
//!
//! A call never waits for the collector. Spans that ended go to a queue of 2048, and what finds it
//! full is dropped; a thread sends them every five seconds, or 512 at once. `OTEL_BSP_…` variables
//! change these numbers, as they do for etcd.

use http::{HeaderMap, Request};
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{Span as _, SpanBuilder, SpanKind, Status as SpanStatus};
use opentelemetry::trace::{Tracer as _, TracerProvider as _};
use opentelemetry::{Context, InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter as Otlp, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{
    Sampler, SdkTracer, SdkTracerProvider, Span, SpanData, SpanExporter,
};
use parking_lot::Mutex;
use rusd_pb::methods::Method;
use rusd_transport::app::PeerInfo;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tonic::{Code, Status};

/// What collectors are told has made the spans (etcd v3.5.17 `go.mod` otelgrpc).
const SCOPE: (&str, &str) =
    ("go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc", "0.46.0");
/// How long the end of the process may wait for the collector to take the last spans.
const LAST_SPANS: Duration = Duration::from_secs(1);

/// Where spans go, and which.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// `host:port` of the collector.
    pub address: String,
    /// The service's name, the same on all members.
    pub service: String,
    /// This member's own, if it has one.
    pub instance: Option<String>,
    /// Calls that are traced out of a million; a client that is traced itself decides for its own.
    pub of_a_million: u32,
}

/// Makes the spans of a member.
pub struct Tracer {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

impl Tracer {
    /// Starts the thread that sends them; the collector need not be there. Needs a tokio runtime.
    pub fn start(settings: &Settings) -> Result<Tracer, String> {
        let exporter = Otlp::builder()
            .with_tonic()
            .with_endpoint(format!("http://{}", settings.address))
            .build()
            .map_err(|error| error.to_string())?;
        let exporter = LoggedExporter {
            exporter,
            address: settings.address.clone(),
            failing: AtomicBool::new(false),
        };
        let instance = settings.instance.clone();
        let instance = instance.map(|id| KeyValue::new("service.instance.id", id));
        let resource = Resource::builder_empty()
            .with_detector(Box::new(EnvResourceDetector::new()))
            .with_service_name(settings.service.clone())
            .with_attributes(instance)
            .build();
        let own = Sampler::TraceIdRatioBased(f64::from(settings.of_a_million) / 1e6);
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource)
            .with_sampler(Sampler::ParentBased(Box::new(own)))
            .build();
        let scope = InstrumentationScope::builder(SCOPE.0).with_version(SCOPE.1).build();
        let tracer = provider.tracer_with_scope(scope);
        Ok(Tracer { provider, tracer })
    }

    /// Sends what is left, if the collector takes it soon. Blocks.
    pub fn stop(&self) {
        // What failed has been logged.
        let _ = self.provider.shutdown_with_timeout(LAST_SPANS);
    }

    /// A call that has just come. In a box, since what is kept of every call is not to grow by it.
    pub(crate) fn coming<B>(self: &Arc<Self>, request: &Request<B>) -> Box<Trace> {
        let headers = Headers(request.headers());
        let caller = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
        let peer = request.extensions().get::<PeerInfo>().map(|peer| peer.addr.clone());
        Box::new(Trace { tracer: self.clone(), caller, peer, span: Mutex::default() })
    }
}

/// The trace that one call belongs to.
pub struct Trace {
    tracer: Arc<Tracer>,
    caller: Context,
    peer: Option<Arc<str>>,
    /// From the call's beginning to its end.
    span: Mutex<Option<Span>>,
}

impl Trace {
    pub(crate) fn begin(&self, method: &Method) {
        let mut attributes = vec![
            KeyValue::new("rpc.system", "grpc"),
            KeyValue::new("rpc.service", method.service),
            KeyValue::new("rpc.method", method.name),
        ];
        // That of a unix socket has no port, and is left out.
        if let Some(peer) = self.peer.as_deref().and_then(|peer| peer.parse::<SocketAddr>().ok()) {
            attributes.push(KeyValue::new("net.sock.peer.addr", peer.ip().to_string()));
            attributes.push(KeyValue::new("net.sock.peer.port", i64::from(peer.port())));
        }
        let span = SpanBuilder::from_name(format!("{}/{}", method.service, method.name))
            .with_kind(SpanKind::Server)
            .with_attributes(attributes);
        let span = self.tracer.tracer.build_with_context(span, &self.caller);
        *self.span.lock() = Some(span);
    }

    /// The call ends; `status` is only asked for if somebody will see it.
    pub(crate) fn end(&self, code: Code, status: impl FnOnce() -> Status) {
        let Some(mut span) = self.span.lock().take() else { return };
        if span.is_recording() {
            span.set_attribute(KeyValue::new("rpc.grpc.status_code", code as i64));
            if is_servers_fault(code) {
                span.set_status(SpanStatus::error(status().message().to_owned()));
            }
        }
        span.end();
    }
}

/// Codes that OpenTelemetry's conventions count as errors of a server.
fn is_servers_fault(code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    [Unknown, DeadlineExceeded, Unimplemented, Internal, Unavailable, DataLoss].contains(&code)
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).and_then(|value| value.to_str().ok())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

/// Tells the log when the collector goes and when it is back, not of every batch between.
#[derive(Debug)]
struct LoggedExporter {
    exporter: Otlp,
    address: String,
    failing: AtomicBool,
}

impl SpanExporter for LoggedExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let result = self.exporter.export(batch).await;
        let was_failing = self.failing.swap(result.is_err(), Ordering::Relaxed);
        let address = &self.address;
        match &result {
            Err(error) if !was_failing => {
                tracing::warn!(address, %error, spans, "failed to export traces; they are lost");
            }
            Ok(()) if was_failing => tracing::info!(address, "traces are exported again"),
            _ => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
