//! The tracer of this process.

use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

use anyhow::anyhow;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider};
use prometheus_client::registry::Registry;

use crate::contexts::TraceContextCache;
use crate::exporter::SpanExportTask;
use crate::queue::{QueueingSpanProcessor, SpanQueue};
use crate::settings::{OtlpEndpoint, Service, TracingConfig};

/// Maximum time that an exiting process waits for the export of its last spans.
const FLUSH_MAX: Duration = Duration::from_secs(1);

static TRACER: OnceLock<Tracer> = OnceLock::new();

pub(crate) struct Tracer {
    pub(crate) sdk: SdkTracer,
    pub(crate) queue: Arc<SpanQueue>,
    pub(crate) contexts: TraceContextCache,
}

impl Tracer {
    pub(crate) fn new(sampler: Sampler, queued_spans_max: usize) -> Self {
        let queue = Arc::new(SpanQueue::new(queued_spans_max));
        // The SDK reads the variables too, and would repeat our warnings in the log.
        let provider = tracing::dispatcher::with_default(&tracing::Dispatch::none(), || {
            SdkTracerProvider::builder()
                .with_sampler(sampler)
                .with_span_processor(QueueingSpanProcessor(Arc::clone(&queue)))
                .build()
        });
        Self {
            sdk: provider.tracer("raftlog"),
            queue,
            contexts: TraceContextCache::default(),
        }
    }
}

/// Keeps the export running. Dropping it exports the remaining spans, and blocks for a second at most.
#[derive(Debug)]
pub struct Tracing {
    ended: mpsc::Receiver<()>,
    warn: fn(&str),
}

/// Turns tracing on if `endpoint` or the `OTEL_` variables specify a collector. Variables are often set for many processes at once, so
/// values that cannot be used only cause a warning, and leave tracing off.
#[must_use]
pub fn start(service: Service, endpoint: Option<&OtlpEndpoint>) -> Option<Tracing> {
    try_start(service, endpoint).unwrap_or_else(|why| {
        (service.warn)(&format!("tracing is off: {why:#}"));
        None
    })
}

fn try_start(service: Service, endpoint: Option<&OtlpEndpoint>) -> anyhow::Result<Option<Tracing>> {
    let Some(settings) = TracingConfig::read(service, endpoint, &|name| std::env::var(name).ok())? else {
        return Ok(None);
    };
    let tracer = Tracer::new(settings.sampler, settings.queued_spans_max);
    let exporter = SpanExportTask::new(settings.export, Arc::clone(&tracer.queue), service.warn)?;
    let no_thread = |error| anyhow!("cannot start a thread: {error}; see ulimit -u");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(no_thread)?;
    TRACER
        .set(tracer)
        .map_err(|_| anyhow!("it can be started only once"))?;
    let (running, ended) = mpsc::channel();
    // On a thread of its own, encoding does not delay operations.
    let export = move || {
        runtime.block_on(exporter.run());
        drop(running);
    };
    std::thread::Builder::new()
        .name("trace".into())
        .spawn(export)
        .map_err(no_thread)?;
    Ok(Some(Tracing {
        ended,
        warn: service.warn,
    }))
}

impl Drop for Tracing {
    fn drop(&mut self) {
        let Some(tracer) = tracer() else { return };
        tracer.queue.stop();
        if self.ended.recv_timeout(FLUSH_MAX) == Err(mpsc::RecvTimeoutError::Timeout) {
            (self.warn)(&format!(
                "the last spans were not exported within {FLUSH_MAX:?}: check the collector"
            ));
        }
    }
}

#[inline]
pub(crate) fn tracer() -> Option<&'static Tracer> {
    TRACER.get()
}

/// Whether this process records spans.
#[inline]
pub fn is_on() -> bool {
    tracer().is_some()
}

/// Adds the metrics of tracing, if it is on.
pub fn register(registry: &mut Registry) {
    if let Some(tracer) = tracer() {
        tracer.queue.register(registry);
        tracer.contexts.register(registry);
    }
}
