//! Sends the queued spans to the collector in batches.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::collector::Collector;
use crate::otlp;
use crate::tracer::Tracer;

/// The waits before the retries of a request.
const RETRY_WAITS: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_millis(400),
    Duration::from_millis(800),
];
/// Minimum time between warnings.
const WARNING_INTERVAL: Duration = Duration::from_mins(5);

pub(crate) struct Exporter {
    pub(crate) collector: Collector,
    pub(crate) resource: otlp::Resource,
    /// Maximum time that a span waits for others.
    pub(crate) delay: Duration,
    pub(crate) warn: fn(&str),
    pub(crate) warned_at: Option<Instant>,
}

impl Exporter {
    /// Runs until the tracer stops and its queue is empty.
    pub(crate) async fn run(mut self, tracer: &Tracer) {
        loop {
            let is_stopping = tracer.is_stopping.load(Ordering::SeqCst);
            if !is_stopping {
                let _ = tokio::time::timeout(self.delay, tracer.queue.due.notified()).await;
            }
            let spans = tracer.queue.take();
            let count = u64::try_from(spans.len()).unwrap_or(u64::MAX);
            if count > 0 {
                let lost = self.export(tracer, spans).await.unwrap_or(count).min(count);
                tracer.queue.metrics.dropped.inc_by(lost);
                tracer.queue.metrics.exported.inc_by(count - lost);
            } else if is_stopping {
                return;
            }
        }
    }

    /// Returns the number of spans that the collector has rejected; `None` if the whole request failed.
    async fn export(&mut self, tracer: &Tracer, spans: Vec<otlp::Span>) -> Option<u64> {
        let scope = Some(otlp::InstrumentationScope {
            name: "raftlog".into(),
        });
        let resource_spans = vec![otlp::ResourceSpans {
            resource: Some(self.resource.clone()),
            scope_spans: vec![otlp::ScopeSpans { scope, spans }],
        }];
        let request = otlp::ExportTraceServiceRequest { resource_spans };
        let mut waits = RETRY_WAITS.into_iter();
        loop {
            let failure = match self.collector.export(&request).await {
                Ok(response) => {
                    let partial = response.partial_success.unwrap_or_default();
                    if partial.rejected_spans > 0 {
                        self.report(&partial.error_message);
                    }
                    return Some(u64::try_from(partial.rejected_spans).unwrap_or(0));
                }
                Err(failure) => failure,
            };
            tracer.queue.metrics.failures.inc();
            let may_retry = failure.is_transient && !tracer.is_stopping.load(Ordering::SeqCst);
            let Some(wait) = waits.next().filter(|_| may_retry) else {
                self.report(&failure.why);
                return None;
            };
            tokio::time::sleep(wait).await;
        }
    }

    fn report(&mut self, why: &str) {
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let (collector, why) = (&self.collector, why.replace(char::is_control, " "));
            (self.warn)(&format!(
                "cannot export spans to {collector}: {why:.500}; check the collector, its port and OTEL_EXPORTER_OTLP_PROTOCOL"
            ));
        }
    }
}
