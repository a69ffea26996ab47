//! Passes the queued spans to the OTLP exporter of the library, counts what becomes of them, and warns of losses.

use std::sync::Arc;
use std::time::{Duration, Instant};

use opentelemetry_otlp::{RetryPolicy, SpanExporter};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use raftlog_text::one_line;
use tracing::Dispatch;
use tracing::instrument::WithSubscriber as _;

use crate::collector::OtlpCollectorClient;
use crate::queue::SpanQueue;
use crate::rejections::{SpanRejection, SpanRejectionSubscriber};
use crate::settings::SpanExportConfig;

/// With waits that double from 100 ms, these retries outlast a restart of the collector of about 20 seconds.
const RETRIES_MAX: usize = 9;
const RETRY_WAIT_MAX: Duration = Duration::from_secs(5);
/// Minimum time between warnings.
const WARNING_INTERVAL: Duration = Duration::from_mins(5);
const REASON_CHARS_MAX: usize = 500;

pub(crate) struct SpanExportTask {
    queue: Arc<SpanQueue>,
    collector: OtlpCollectorClient,
    /// `None` before the first export, and after a failure.
    otlp: Option<SpanExporter>,
    resource: Resource,
    delay: Duration,
    warn: fn(&str),
    /// The subscriber of the process, to which `warn` may write. The export runs under another, which discards events.
    log: Dispatch,
    warned_at: Option<Instant>,
}

impl SpanExportTask {
    pub(crate) fn new(
        export: SpanExportConfig,
        queue: Arc<SpanQueue>,
        warn: fn(&str),
    ) -> anyhow::Result<Self> {
        Ok(Self {
            collector: OtlpCollectorClient::new(export.destination, queue.metrics.failures.clone())?,
            queue,
            otlp: None,
            resource: export.resource,
            delay: export.delay,
            warn,
            log: tracing::dispatcher::get_default(Dispatch::clone),
            warned_at: None,
        })
    }

    /// Runs until the queue is stopped and empty.
    pub(crate) async fn run(mut self) {
        let retries = RetryPolicy::recommended()
            .with_max_retries(RETRIES_MAX)
            .with_max_delay(RETRY_WAIT_MAX);
        let rejections = Arc::new(SpanRejectionSubscriber::default());
        let run = async {
            loop {
                let _ = tokio::time::timeout(self.delay, self.queue.due.notified()).await;
                if self.queue.is_stopping() {
                    break;
                }
                self.export_batch(&retries, &rejections).await;
            }
            // A process that exits does not wait for a collector to come back.
            self.otlp = None;
            while self.export_batch(&RetryPolicy::disabled(), &rejections).await {}
        };
        run.with_subscriber(Dispatch::new(Arc::clone(&rejections))).await;
    }

    /// Returns whether there were any spans.
    async fn export_batch(&mut self, retries: &RetryPolicy, rejections: &SpanRejectionSubscriber) -> bool {
        let spans = self.queue.take();
        let count = u64::try_from(spans.len()).unwrap_or(u64::MAX);
        if count == 0 {
            return false;
        }
        let lost = match self.send(spans, retries).await {
            Ok(()) => rejections.take(),
            Err(why) => {
                self.collector.reload_certificates();
                SpanRejection {
                    spans: count,
                    why: format!("{why:#}"),
                }
            }
        };
        if lost.spans > 0 {
            self.report(&lost.why);
        }
        self.queue.metrics.dropped.inc_by(lost.spans.min(count));
        self.queue
            .metrics
            .exported
            .inc_by(count.saturating_sub(lost.spans));
        true
    }

    async fn send(&mut self, spans: Vec<SpanData>, retries: &RetryPolicy) -> anyhow::Result<()> {
        let otlp = match self.otlp.take() {
            Some(otlp) => otlp,
            None => self.collector.exporter(&self.resource, retries.clone())?,
        };
        self.collector.conclude(otlp.export(spans).await)?;
        // A failure drops the connection, because the collector may have moved.
        self.otlp = Some(otlp);
        Ok(())
    }

    fn report(&mut self, why: &str) {
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let collector = &self.collector;
            let why = one_line(&collector.without_secrets(why), REASON_CHARS_MAX);
            let line = format!(
                "cannot export spans to {collector}: {why}; check the collector, its port and OTEL_EXPORTER_OTLP_PROTOCOL"
            );
            tracing::dispatcher::with_default(&self.log, || (self.warn)(&line));
        }
    }
}
