//! Exports traces to an OTLP collector.

use std::{io, sync::LazyLock, time::Duration};

use opentelemetry::{KeyValue, trace::TracerProvider as _};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{self, Sampler, SdkTracerProvider, SpanData},
};
use parking_lot::Mutex;
use quorate_model::{Counter, Counters};
use tokio::runtime::{Builder, Runtime};
use tracing::{Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{Layer, filter::Targets, registry::LookupSpan};

use crate::{TraceConfig, throttle::Throttle};

/// How long the last spans may take to be sent at exit.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// The counters belong to the process, as the subscriber that exports the spans does.
static COUNTERS: LazyLock<ExportCounters> = LazyLock::new(|| {
    let declared = Counters::default();
    let failed = declared.declare(
        "quorate_trace_exports_failed_total",
        "Batches of spans that were lost because the collector did not accept them",
    );
    ExportCounters { declared, failed }
});

struct ExportCounters {
    declared: Counters,
    failed: Counter,
}

/// The running export. The library has a queue of 2,048 spans, and drops further ones while the collector does not
/// respond.
#[derive(Debug)]
pub(crate) struct TraceExport {
    provider: SdkTracerProvider,
    /// For the connection to the collector, so that it never waits for requests.
    _runtime: Runtime,
}

/// Counts and logs failed exports, which the library drops silently.
#[derive(Debug)]
struct ReportingExporter {
    inner: SpanExporter,
    endpoint: String,
    warning: Mutex<Throttle>,
}

// === impl TraceExport ===

impl TraceExport {
    /// Starts the export. `instance` identifies the member in the traces.
    pub(crate) fn start(config: &TraceConfig, instance: String) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("traces")
            .enable_all()
            .build()?;
        let entered = runtime.enter();
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(config.endpoint())
            .build();
        let exporter = ReportingExporter {
            inner: exporter.map_err(io::Error::other)?,
            endpoint: config.endpoint(),
            warning: Mutex::default(),
        };
        let resource = Resource::builder()
            .with_service_name("quorate")
            .with_attribute(KeyValue::new("service.instance.id", instance))
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
        // A trace of the client is continued, or not, as the client has decided.
        let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(config.ratio())));
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_sampler(sampler)
            .with_resource(resource.build())
            .build();
        drop(entered);
        Ok(Self {
            provider,
            _runtime: runtime,
        })
    }

    /// The counters of the export. Members show them also if the process exports nothing.
    pub(crate) fn counters() -> &'static Counters {
        &COUNTERS.declared
    }

    /// Passes the spans of requests to the export.
    pub(crate) fn layer<S>(&self) -> impl Layer<S> + use<S>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        let spans = Targets::new().with_target(quorate_trace::TARGET, LevelFilter::TRACE);
        tracing_opentelemetry::layer()
            .with_location(false)
            .with_threads(false)
            .with_tracer(self.provider.tracer("quorate"))
            .with_filter(spans)
    }

    /// Sends the last spans.
    pub(crate) fn stop(self) {
        if let Err(error) = self.provider.shutdown_with_timeout(FLUSH_MAX) {
            tracing::warn!(%error, "the last traces were not exported");
        }
    }
}

// === impl ReportingExporter ===

impl trace::SpanExporter for ReportingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        self.inner.export(batch).await.inspect_err(|error| {
            COUNTERS.failed.add(1);
            if self.warning.lock().allows() {
                tracing::warn!(
                    endpoint = self.endpoint,
                    spans,
                    %error,
                    "cannot export traces: check that a collector for OTLP over gRPC listens at trace_endpoint"
                );
            }
        })
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}
