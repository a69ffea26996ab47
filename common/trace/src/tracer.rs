//! The tracer of this process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use prometheus_client::registry::Registry;

use crate::collector::Collector;
use crate::exporter::Exporter;
use crate::operations::Contexts;
use crate::queue::SpanQueue;
use crate::sampler::Sampler;
use crate::settings::{OtlpEndpoint, Settings};

/// Maximum time that the end of a program waits for the export of its last spans.
const FLUSH_MAX: Duration = Duration::from_secs(1);

static TRACER: OnceLock<Tracer> = OnceLock::new();

pub(crate) struct Tracer {
    pub(crate) sampler: Sampler,
    pub(crate) queue: SpanQueue,
    pub(crate) contexts: Contexts,
    pub(crate) is_stopping: AtomicBool,
}

/// The program that records spans.
#[derive(Debug, Clone, Copy)]
pub struct Service {
    /// Its name, unless `OTEL_SERVICE_NAME` is set.
    pub name: &'static str,
    /// The number of its node.
    pub node: Option<u32>,
    /// Reports a problem in one line.
    pub warn: fn(&str),
}

/// Keeps the export running. Dropping it exports the remaining spans, and blocks for a second at most.
#[derive(Debug)]
pub struct Tracing {
    ended: mpsc::Receiver<()>,
    warn: fn(&str),
}

/// Turns tracing on if `endpoint` or the `OTEL_` variables name a collector. Variables are often set for many programs at once, so
/// values that cannot be used only cause a warning, and leave tracing off.
#[must_use]
pub fn start(service: Service, endpoint: Option<&OtlpEndpoint>) -> Option<Tracing> {
    try_start(service, endpoint).unwrap_or_else(|why| {
        (service.warn)(&format!("tracing is off: {why}"));
        None
    })
}

fn try_start(service: Service, endpoint: Option<&OtlpEndpoint>) -> Result<Option<Tracing>, String> {
    let Some(settings) = Settings::read(service, endpoint, &|name| std::env::var(name).ok())? else {
        return Ok(None);
    };
    let exporter = Exporter {
        collector: Collector::new(settings.destination)?,
        resource: settings.resource,
        delay: settings.delay,
        warn: service.warn,
        warned_at: None,
    };
    let no_thread = |error| format!("cannot start a thread: {error}; see ulimit -u");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(no_thread)?;
    let tracer = Tracer {
        sampler: settings.sampler,
        queue: SpanQueue::new(settings.queued_spans_max),
        contexts: Contexts::default(),
        is_stopping: AtomicBool::new(false),
    };
    TRACER.set(tracer).map_err(|_| "it can be started only once")?;
    let (running, ended) = mpsc::channel();
    // On a thread of its own, encoding does not delay operations.
    let export = move || {
        runtime.block_on(exporter.run(TRACER.wait()));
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
        tracer.is_stopping.store(true, Ordering::SeqCst);
        tracer.queue.due.notify_one();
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
